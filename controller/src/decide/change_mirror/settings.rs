//! Creates, alters and deletes a mirror.

use vltava_metadata::{Mirror, record};
use vltava_model::configs::ConfigScope;
use vltava_model::{ClusterId, ErrorCode, topic_name};
use vltava_proto::v1::{MetadataRecord, MirrorRecord};

use super::{forbidden, invalid};
use crate::decide::alter_configs::check_value;
use crate::decide::mirror_rules::{DELETED_TOPICS_MAX, detach, next_version};
use crate::decide::{Refusal, View};

/// Each mirror has its own connections on every broker.
const MIRRORS_MAX: usize = 100;
const PATTERN_BYTES_MAX: usize = 256 * 1024;
const CLUSTER_ID_BYTES_MAX: usize = 255;

pub(super) fn put(view: &View, name: &str, record: &MirrorRecord) -> Result<Vec<MetadataRecord>, Refusal> {
    let mirror = Mirror { name: name.into(), ..Mirror::from_record(record) };
    check(view, &mirror)?;
    let mirrors = view.image.mirrors();
    let before = mirrors.get(name);
    if before.is_some_and(|before| **before == Mirror { version: before.version, ..mirror.clone() }) {
        return Ok(Vec::new());
    }
    match before {
        Some(_) if mirror.version == 0 => {
            Err(forbidden(format!("mirror {name} exists already: change it with `vltava mirror alter`")))
        }
        _ if mirror.version != before.map_or(0, |before| before.version) => {
            let what = format!("mirror {name} was changed by another request: try again");
            Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what))
        }
        Some(before)
            if ClusterId::of_text(&before.source_cluster_id)
                != ClusterId::of_text(&mirror.source_cluster_id) =>
        {
            Err(forbidden(format!(
                "mirror {name} copies from cluster {:?}, not {:?}: create another mirror for that one",
                before.source_cluster_id, mirror.source_cluster_id
            )))
        }
        None if mirrors.iter().count() >= MIRRORS_MAX => {
            Err(forbidden(format!("a cluster can have at most {MIRRORS_MAX} mirrors")))
        }
        _ => Ok(vec![record::mirror(&Mirror { version: next_version(view), ..mirror })]),
    }
}

fn check(view: &View, mirror: &Mirror) -> Result<(), Refusal> {
    // The source names a file, so it must not contain a path separator.
    let names = [&*mirror.name, &*mirror.source].into_iter();
    for name in names.chain(mirror.deleted_topics.iter().map(String::as_str)) {
        if topic_name::validate(name).is_err() {
            return Err(invalid(format!("{name:?} is not a valid name: use 1 to 249 of [a-zA-Z0-9._-]")));
        }
    }
    if !(1..=CLUSTER_ID_BYTES_MAX).contains(&mirror.source_cluster_id.len()) {
        return Err(invalid(format!("the source's cluster id must have 1 to {CLUSTER_ID_BYTES_MAX} bytes")));
    }
    let patterns = [&mirror.topics, &mirror.exclude_topics, &mirror.groups, &mirror.exclude_groups];
    let patterns =
        patterns.into_iter().flatten().chain(mirror.configs.keys().filter(|key| key.contains(':')));
    if patterns.map(|pattern| pattern.len() + 1).sum::<usize>() > PATTERN_BYTES_MAX {
        return Err(invalid(format!("a mirror's patterns can have at most {PATTERN_BYTES_MAX} bytes")));
    }
    if mirror.deleted_topics.len() > DELETED_TOPICS_MAX {
        return Err(invalid(format!("a mirror can exclude at most {DELETED_TOPICS_MAX} deleted topics")));
    }
    if mirror.rate_bytes_per_second == Some(0) {
        return Err(invalid("the rate must be above 0: to stop copying, use `vltava mirror pause`"));
    }
    for (key, value) in &mirror.configs {
        let name = key.rsplit(':').next().unwrap_or(key);
        check_value(view, ConfigScope::Topic, name, value)?;
    }
    Ok(())
}

/// An unknown mirror counts as deleted, so that a retry succeeds.
pub(super) fn delete(view: &View, name: &str) -> Result<Vec<MetadataRecord>, Refusal> {
    let mirrors = view.image.mirrors();
    let mut records = Vec::new();
    for mirrored in mirrors.topics_of(name) {
        if let Some(topic) = view.image.topic(mirrored.id).filter(|_| mirrored.state.is_read_only()) {
            return Err(forbidden(format!(
                "topic {} of mirror {name} is {}: promote or delete the mirror's topics first",
                topic.name, mirrored.state
            )));
        }
        records.push(detach(view, mirrored));
    }
    records.extend(mirrors.get(name).map(|_| record::mirror_removed(name)));
    Ok(records)
}
