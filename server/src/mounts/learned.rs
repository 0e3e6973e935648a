//! The mount points that a node finds out by itself: from `/etc/fstab`, and from its notes of earlier starts.
//!
//! Either can be outdated, so such a mount point counts only while none of the node's directories below it has data.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use vltava_node::config::Config;

use super::notes::MountNotes;
use super::{fstab, is_mounted, locate};

const FSTAB: &str = "/etc/fstab";

struct DataDir {
    /// Absolute, and without symbolic links.
    path: PathBuf,
    /// The file that the directory has once the node has used it. Other files prove nothing: loading Kafka's config
    /// writes some before the mounts are checked.
    identity_file: &'static str,
}

pub(super) struct LearnedMounts {
    dirs: Vec<DataDir>,
    fstab_points: Vec<PathBuf>,
    notes: Option<MountNotes>,
}

impl LearnedMounts {
    /// Blocks on the file system, like all methods.
    pub fn read(config: &Config, notes_dir: Option<&Path>) -> Self {
        let table = fs::read(FSTAB).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {FSTAB}: list the data volumes in `mount.points`");
            }
            Vec::new()
        });
        Self::new(config, &String::from_utf8_lossy(&table), notes_dir)
    }

    fn new(config: &Config, table: &str, notes_dir: Option<&Path>) -> Self {
        let mut dirs = Vec::new();
        if config.roles.broker() {
            let log_dirs = config.storage.log_dirs.iter();
            dirs.extend(log_dirs.map(|dir| DataDir { path: locate(dir), identity_file: "vltava.meta" }));
        }
        if config.roles.controller() {
            dirs.push(DataDir { path: locate(&config.storage.metadata_dir), identity_file: "identity" });
        }
        Self {
            dirs,
            // Links in these are not followed, because the table may name a network mount that hangs.
            fstab_points: fstab::volume_points(table),
            notes: notes_dir.map(|dir| MountNotes { dir: locate(dir) }),
        }
    }

    /// The mount points whose volumes are missing.
    pub fn unmounted(&self) -> Vec<PathBuf> {
        let is_missing = |point: &&Path| {
            (self.is_in_fstab(point) || self.is_noted(point))
                && !is_mounted(point)
                // A directory that cannot be inspected has a failed disk, which the node handles when it opens it.
                && self.has_data_below(point).is_ok_and(|has_data| !has_data)
        };
        self.candidates().into_iter().filter(is_missing).map(Path::to_path_buf).collect()
    }

    /// What an operator must change if no volume belongs at this mount point any more.
    pub fn remedies(&self, point: &Path) -> Vec<String> {
        let mut remedies = Vec::new();
        if self.is_in_fstab(point) {
            remedies.push(format!("remove {} from {FSTAB}", point.display()));
        }
        if let Some(notes) = self.notes.as_ref().filter(|notes| notes.contains(point)) {
            remedies.push(format!("delete {}", notes.file_of(point).display()));
        }
        remedies
    }

    /// Notes the volumes that hold the node's directories, and forgets those that the data has moved off.
    pub fn update_notes(&self) {
        let Some(notes) = &self.notes else { return };
        for point in self.candidates() {
            let result = if notes.dir.starts_with(point) {
                // The note would be missing together with the volume.
                Ok(())
            } else if is_mounted(point) {
                notes.add(point)
            } else if notes.contains(point) && self.has_data_below(point).is_ok_and(|has_data| has_data) {
                notes.remove(point)
            } else {
                Ok(())
            };
            // Services and containers often have no writable home, and the node can run without its notes.
            if let Err(error) = result {
                tracing::info!(
                    %error,
                    "cannot update {}: if a volume belongs at {}, list it in `mount.points`",
                    notes.file_of(point).display(),
                    point.display()
                );
            }
        }
    }

    /// The data directories and their ancestors, except the root.
    fn candidates(&self) -> BTreeSet<&Path> {
        self.dirs.iter().flat_map(|dir| dir.path.ancestors()).filter(|path| path.parent().is_some()).collect()
    }

    fn is_in_fstab(&self, point: &Path) -> bool {
        self.fstab_points.iter().any(|listed| listed.as_path() == point)
    }

    fn is_noted(&self, point: &Path) -> bool {
        self.notes.as_ref().is_some_and(|notes| notes.contains(point))
    }

    fn has_data_below(&self, point: &Path) -> io::Result<bool> {
        for dir in self.dirs.iter().filter(|dir| dir.path.starts_with(point)) {
            if dir.path.join(dir.identity_file).try_exists()? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(log_dir: &Path) -> Config {
        let file = format!(
            "node.id = 1\nlog.dirs = [{log_dir:?}]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]"
        );
        Config::parse("f", Path::new("/"), &file).unwrap()
    }

    fn write_data(log_dir: &Path) {
        fs::create_dir_all(log_dir).unwrap();
        fs::write(log_dir.join("vltava.meta"), "").unwrap();
    }

    #[test]
    fn a_volume_in_fstab_is_missing_only_while_the_node_has_no_data_there() {
        let root = tempfile::tempdir().unwrap();
        let point = root.path().canonicalize().unwrap().join("volume");
        let log_dir = point.join("data");
        let table = format!("/dev/sdb {} ext4 nofail\n/dev/sdc /unrelated ext4 nofail", point.display());
        let learned = LearnedMounts::new(&config(&log_dir), &table, None);
        assert_eq!(learned.remedies(&point), [format!("remove {} from /etc/fstab", point.display())]);
        assert_eq!(learned.unmounted(), [point]);
        write_data(&log_dir);
        assert!(learned.unmounted().is_empty());
    }

    #[test]
    fn a_note_is_forgotten_once_the_data_has_moved_off_its_volume() {
        let root = tempfile::tempdir().unwrap();
        let point = root.path().canonicalize().unwrap().join("volume");
        let notes = MountNotes { dir: point.with_file_name("notes") };
        let learned = LearnedMounts::new(&config(&point), "", Some(&notes.dir));
        learned.update_notes();
        assert!(learned.unmounted().is_empty() && !notes.dir.exists());

        notes.add(&point).unwrap();
        learned.update_notes();
        assert_eq!(learned.unmounted(), std::slice::from_ref(&point));
        write_data(&point);
        learned.update_notes();
        fs::remove_dir_all(&point).unwrap();
        assert!(learned.unmounted().is_empty(), "a wiped directory starts afresh");
    }
}
