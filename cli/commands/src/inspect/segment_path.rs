//! Derives the partition and segment of a file from its path, and whether the segment is the last one of its
//! log.

use std::path::Path;

use vltava_commitlog::log::SegmentId;
use vltava_model::{Offset, PartitionIndex, TopicPartition};

use crate::exit::{CliError, CliResult};

/// Explains incomplete data after the last batch of a log, which is no damage.
pub const TORN_END: &str =
    "being written, or left by a crash: a start takes it away, or restores it from the journal";

/// Parses `<topic id>-<partition>/<base>.<suffix>`.
pub fn segment_of(path: &Path) -> Option<SegmentId> {
    Some(SegmentId { partition: partition(path)?, base: base(path)? })
}

/// Parses the name of the file's directory, `<topic id>-<partition>`.
fn partition(path: &Path) -> Option<TopicPartition> {
    let path = std::path::absolute(path).ok()?;
    let dir = path.parent()?.file_name()?.to_str()?;
    // A replica that is being deleted, is damaged or was set aside has suffixes, such as `.unknown`.
    let (topic, partition) = dir.split('.').next()?.rsplit_once('-')?;
    Some(TopicPartition::new(topic.parse().ok()?, PartitionIndex::new(partition.parse().ok()?)))
}

/// For files whose checksums depend on the segment.
pub fn segment_or_error(path: &Path) -> CliResult<SegmentId> {
    segment_of(path).ok_or_else(|| misplaced(path))
}

/// For files whose checksums depend on the partition.
pub fn partition_or_error(path: &Path) -> CliResult<TopicPartition> {
    partition(path).ok_or_else(|| misplaced(path))
}

fn misplaced(path: &Path) -> CliError {
    CliError::usage(format!(
        "{} is not in a partition's directory, TOPIC_ID-PARTITION, under the name that a broker gave it: \
         its checksum depends on both",
        path.display()
    ))
}

fn base(path: &Path) -> Option<Offset> {
    path.file_name()?.to_str()?.get(..20)?.parse().ok().map(Offset::new)
}

/// Whether the directory has no later segment. Only the last segment is written to.
pub fn is_last(path: &Path) -> bool {
    let Some((base_offset, dir)) = base(path).zip(std::path::absolute(path).ok()) else { return true };
    let later =
        |name: &Path| name.extension().is_some_and(|it| it == "log") && base(name) > Some(base_offset);
    let mut entries =
        dir.parent().and_then(|dir| std::fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    !entries.any(|entry| later(&entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segments_names_say_whose_it_is() {
        let topic = "0123456789abcdef0123456789abcdef";
        let found = segment_of(Path::new(&format!("/data/{topic}-3/00000000000000000042.log"))).unwrap();
        assert_eq!(found.base, Offset::new(42));
        assert_eq!(found.partition.to_string(), format!("{topic}-3"));
        assert_eq!(
            segment_of(Path::new(&format!("/data/{topic}-3.deleted/00000000000000000042.log"))),
            Some(found)
        );
        assert_eq!(segment_of(Path::new("/data/orders-3/00000000000000000042.log")), None);
        assert_eq!(segment_of(Path::new(&format!("/data/{topic}-3/log-state"))), None);
    }

    #[test]
    fn the_last_segment_has_no_later_one_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, "").unwrap();
            path
        };
        let first = file("00000000000000000000.log");
        file("00000000000000000009.snapshot");
        assert!(is_last(&first));
        let second = file("00000000000000000007.log");
        assert!(
            !is_last(&first) && is_last(&second) && is_last(&dir.path().join("00000000000000000007.check"))
        );
    }
}
