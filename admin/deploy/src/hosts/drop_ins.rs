//! The systemd settings that follow from a node's data directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::facts::HostFacts;
use super::properties::Properties;

const STATE_DIR: &str = "/var/lib/vltava";

/// Keeps the node from taking an empty mount point for a new disk. It sets a variable, because releases that
/// lack `mount.points` would refuse the property.
pub fn mounts(config: &Properties, facts: &HostFacts) -> String {
    let points =
        facts.directories_of(config).map(|dir| facts.missing_mount_of(dir).unwrap_or(&dir.mount_point));
    let points: BTreeSet<_> = points.map(|point| escape(point)).filter(|point| !point.is_empty()).collect();
    match points.is_empty() || config.text("mount.points").is_some() {
        true => "[Service]\n".to_owned(),
        false => {
            format!("[Service]\nEnvironment=\"KAFKA_MOUNT_POINTS={}\"\n", Vec::from_iter(points).join(","))
        }
    }
}

/// Opens the unit's sandbox for the data directories, and for a remote store that is a directory.
pub fn sandbox(config: &Properties) -> String {
    let mut dirs = config.data_dirs();
    let store = config.text("remote.log.storage.url").unwrap_or_default();
    dirs.extend(
        Some(Path::new(store.trim_start_matches("file://")).to_owned()).filter(|dir| dir.is_absolute()),
    );
    // systemd does not start a service if one of its `ReadWritePaths` returns an I/O error, even with a leading
    // hyphen. The directories are therefore not listed, and only the system's own files stay read-only.
    let mut unit = "[Service]\n".to_owned();
    if !dirs.iter().all(|dir| dir.starts_with(STATE_DIR)) {
        unit += "ProtectSystem=full\n";
    }
    // Each of these settings has that effect for the state directory, so they go if the node can run without it.
    let is_elsewhere = |dir: &PathBuf| !dir.starts_with(STATE_DIR);
    if config.metadata_dir().iter().all(is_elsewhere) && config.data_dirs().iter().any(is_elsewhere) {
        unit += "ReadWritePaths=\nStateDirectory=\nWorkingDirectory=/\n";
    }
    unit
}

fn escape(path: &Path) -> String {
    path.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%")
}

#[cfg(test)]
mod tests {
    use super::super::facts::DirectoryFacts;
    use super::*;

    #[test]
    fn a_volume_stays_recorded_while_it_is_missing_and_configured() {
        let mut facts = HostFacts::parse("unmounted=/b\nunmounted=/old", 0);
        facts.directories = DirectoryFacts::parse_all(
            "path=/a/v\nmount=/a\n\npath=/link\nreal=/b/v\n\npath=/plain\n\npath=/old/v\nreal=/old/v\n\n",
        );
        let config = Properties::parse("log.dirs = '/a/v,/link,/plain'").unwrap();
        assert_eq!(mounts(&config, &facts), "[Service]\nEnvironment=\"KAFKA_MOUNT_POINTS=/a,/b\"\n");
    }

    #[test]
    fn the_sandbox_opens_only_for_other_directories() {
        let is_open = |text| sandbox(&Properties::parse(text).unwrap()).contains("ProtectSystem");
        assert!(!is_open("log.dirs = '/var/lib/vltava/data'\nremote.log.storage.url = 's3://bucket'"));
        assert!(is_open("log.dirs = '/var/lib/vltava/data,/disk2'"));
        assert!(is_open("remote.log.storage.url = '/mnt/store'"));
    }

    #[test]
    fn the_state_directory_is_required_only_if_the_node_needs_it() {
        let is_required =
            |text: &str| !sandbox(&Properties::parse(text).unwrap()).contains("StateDirectory=");
        let disks = "log.dirs = '/var/lib/vltava/data,/disk2'";
        assert!(is_required("process.roles = 'broker'\nlog.dirs = '/var/lib/vltava/data'"));
        assert!(is_required(&format!("{disks}\nprocess.roles = 'broker,controller'")));
        assert!(!is_required(&format!("{disks}\nprocess.roles = 'broker'")));
        assert!(!is_required(&format!("{disks}\nmetadata.log.dir = '/disk2/metadata'")));
    }
}
