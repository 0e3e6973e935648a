//! Keeps a node from taking an empty mount point for a new disk (`mount.points`).

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use vltava_node::config::Config;
use vltava_node::health::Component;
use vltava_node::notify;
use vltava_node::outage::Outage;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The data paths of a node whose volumes are not mounted.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct MissingMounts {
    pub log_dirs: Vec<PathBuf>,
    /// A mount point without which the node cannot run.
    pub required: Option<PathBuf>,
}

impl MissingMounts {
    /// Checks the mount points on the blocking pool, because a disk may hang.
    pub async fn find(config: &Config) -> Self {
        let mut points = config.storage.mount_points.clone();
        let unmounted = vltava_threads::joined(vltava_threads::offload_waiting(move || {
            points.retain(|point| !is_mounted(point));
            points
        }));
        Self::of(config, &unmounted.await)
    }

    fn of(config: &Config, unmounted: &[PathBuf]) -> Self {
        let storage = &config.storage;
        let point_of = |dir: &Path| unmounted.iter().find(|point| dir.starts_with(point));
        let log_dirs: Vec<_> =
            storage.log_dirs.iter().filter(|dir| point_of(dir).is_some()).cloned().collect();
        let for_metadata = point_of(&storage.metadata_dir).filter(|_| config.roles.controller());
        let is_last = config.roles.broker() && log_dirs.len() == storage.log_dirs.len();
        let for_logs = log_dirs.first().and_then(|dir| point_of(dir)).filter(|_| is_last);
        Self { required: for_metadata.or(for_logs).cloned(), log_dirs }
    }
}

/// Waits until the node has the volumes that it needs, and says so in its log, its readiness and to systemd.
pub async fn wait(config: &Config, readiness: &Component) -> MissingMounts {
    let mut outage = Outage::default();
    loop {
        let missing = MissingMounts::find(config).await;
        let Some(point) = &missing.required else { return missing };
        let why = format!("waiting for a volume to be mounted at {}", point.display());
        readiness.not_ready(&why);
        if outage.record_failure(&why).is_some() {
            // systemd would otherwise end the start after its timeout.
            notify::ready(&why);
            tracing::warn!(
                "{why}: mount it, or remove the path from `mount.points` if the data is not on a volume"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether another file system than its parent's is at this path. The mount table would not do, because systemd's
/// sandbox binds the service's directories onto themselves.
fn is_mounted(point: &Path) -> bool {
    let (Ok(own), Ok(parent)) = (fs::metadata(point), fs::metadata(point.join(".."))) else { return false };
    // The root is its own parent.
    own.dev() != parent.dev() || own.ino() == parent.ino()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(roles: &str, unmounted: &[&str]) -> MissingMounts {
        let file = format!(
            "node.id = 1\nprocess.roles = {roles}\nlog.dirs = [\"/a/logs\", \"/ab/logs\"]\n\
             controller.quorum.voters = [\"{}@127.0.0.1:7093\"]",
            if roles.contains("controller") { 1 } else { 2 }
        );
        let config = Config::parse("f", Path::new("/"), &file).unwrap();
        MissingMounts::of(&config, &Vec::from_iter(unmounted.iter().map(PathBuf::from)))
    }

    #[test]
    fn a_node_waits_only_for_its_metadata_or_its_last_log_directory() {
        let both = r#"["broker", "controller"]"#;
        let broker = r#"["broker"]"#;
        assert_eq!(missing(both, &[]), MissingMounts::default());
        assert_eq!(
            missing(both, &["/ab"]),
            MissingMounts { log_dirs: vec!["/ab/logs".into()], required: None }
        );
        assert_eq!(missing(both, &["/a"]).required, Some("/a".into()));
        assert_eq!(
            missing(broker, &["/a"]),
            MissingMounts { log_dirs: vec!["/a/logs".into()], required: None }
        );
        assert_eq!(missing(broker, &["/a", "/ab"]).required, Some("/a".into()));
    }

    #[test]
    fn a_directory_of_its_parents_file_system_is_not_a_mount() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_mounted(dir.path()) && !is_mounted(&dir.path().join("missing")));
        assert!(is_mounted(Path::new("/proc")) && is_mounted(Path::new("/")));
    }
}
