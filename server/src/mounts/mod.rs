//! Keeps a node from taking an empty mount point for a new disk, where it would form a second cluster or fill the root
//! disk. The mount points are those in `mount.points`, and the ones that the node has learned.

mod fstab;
mod learned;
mod notes;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use vltava_node::config::Config;
use vltava_node::health::Component;
use vltava_node::notify;
use vltava_node::outage::Outage;

use self::learned::LearnedMounts;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The depth of symbolic links that is followed, which ends a loop of them.
const LINKS_MAX: u32 = 8;

/// The data paths of a node whose volumes are not mounted.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct MissingMounts {
    pub log_dirs: Vec<PathBuf>,
    /// A mount point without which the node cannot run.
    pub required: Option<PathBuf>,
    /// What an operator must change if the missing volumes are gone on purpose.
    pub remedy: String,
}

impl MissingMounts {
    /// Checks the mount points on the blocking pool, because a disk may hang.
    pub async fn find(config: &Config, notes_dir: Option<&Path>) -> Self {
        let config = config.clone();
        let notes_dir = notes_dir.map(Path::to_path_buf);
        vltava_threads::joined(vltava_threads::offload_waiting(move || {
            let points = config.storage.mount_points.iter();
            let mut unmounted = Vec::from_iter(points.filter(|point| !is_mounted(point)).cloned());
            let mut remedies = Vec::new();
            if !unmounted.is_empty() {
                remedies.push("remove the path from `mount.points`, which the installer sets in the systemd drop-in mounts.conf".to_owned());
            }
            let learned = LearnedMounts::read(&config, notes_dir.as_deref());
            for point in learned.unmounted() {
                remedies.extend(learned.remedies(&point));
                unmounted.push(point);
            }
            Self { remedy: remedies.join(", and "), ..Self::of(&config, &unmounted) }
        }))
        .await
    }

    fn of(config: &Config, unmounted: &[PathBuf]) -> Self {
        let storage = &config.storage;
        let point_of = |dir: &Path| unmounted.iter().find(|point| locate(dir).starts_with(locate(point)));
        let log_dirs: Vec<_> =
            storage.log_dirs.iter().filter(|dir| point_of(dir).is_some()).cloned().collect();
        let for_metadata = point_of(&storage.metadata_dir).filter(|_| config.roles.controller());
        let is_last = config.roles.broker() && log_dirs.len() == storage.log_dirs.len();
        let for_logs = log_dirs.first().and_then(|dir| point_of(dir)).filter(|_| is_last);
        Self { required: for_metadata.or(for_logs).cloned(), log_dirs, remedy: String::new() }
    }
}

/// Waits until the node has the volumes that it needs, and says so in its log and readiness, to systemd, and in the
/// `state` that `vltava probe` reads.
pub async fn wait(
    config: &Config,
    notes_dir: Option<&Path>,
    readiness: &Component,
    state: &watch::Sender<String>,
) -> MissingMounts {
    let previous = state.borrow().clone();
    let mut outage = Outage::default();
    loop {
        let missing = MissingMounts::find(config, notes_dir).await;
        let Some(point) = &missing.required else {
            state.send_replace(previous);
            return missing;
        };
        let why = format!("waiting for a volume to be mounted at {}", point.display());
        state.send_replace(why.clone());
        readiness.not_ready(&why);
        if outage.record_failure(&why).is_some() {
            // systemd would otherwise end the start after its timeout.
            notify::ready(&why);
            tracing::warn!("{why}: mount it. If the data is no longer on a volume, {}", missing.remedy);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Records the volumes of this start for the next one.
pub async fn update_notes(config: &Config, notes_dir: Option<PathBuf>) {
    let config = config.clone();
    vltava_threads::joined(vltava_threads::offload_waiting(move || {
        LearnedMounts::read(&config, notes_dir.as_deref()).update_notes();
    }))
    .await;
}

/// The absolute path without symbolic links. It stays relative only if the working directory is gone.
fn locate(path: &Path) -> PathBuf {
    resolve(path::absolute(path).as_deref().unwrap_or(path), LINKS_MAX)
}

/// Follows symbolic links. Unlike `canonicalize`, it accepts a target that does not exist, as below an empty mount point.
fn resolve(path: &Path, links_left: u32) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        if part == path::Component::ParentDir {
            resolved.pop();
        } else if let Some(target) = fs::read_link(resolved.join(part)).ok().filter(|_| links_left > 0) {
            resolved = resolve(&resolved.join(target), links_left - 1);
        } else {
            resolved.push(part);
        }
    }
    resolved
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
            MissingMounts { log_dirs: vec!["/ab/logs".into()], ..MissingMounts::default() }
        );
        assert_eq!(missing(both, &["/a"]).required, Some("/a".into()));
        assert_eq!(
            missing(broker, &["/a"]),
            MissingMounts { log_dirs: vec!["/a/logs".into()], ..MissingMounts::default() }
        );
        assert_eq!(missing(broker, &["/a", "/ab"]).required, Some("/a".into()));
    }

    #[test]
    fn a_link_into_an_empty_mount_point_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        std::os::unix::fs::symlink("mnt/data", root.join("link")).unwrap();
        std::os::unix::fs::symlink("loop", root.join("loop")).unwrap();
        assert_eq!(resolve(&root.join("other/../link/logs"), LINKS_MAX), root.join("mnt/data/logs"));
        assert_eq!(resolve(&root.join("loop"), LINKS_MAX), root.join("loop"));
    }

    #[test]
    fn a_directory_of_its_parents_file_system_is_not_a_mount() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_mounted(dir.path()) && !is_mounted(&dir.path().join("missing")));
        assert!(is_mounted(Path::new("/proc")) && is_mounted(Path::new("/")));
    }
}
