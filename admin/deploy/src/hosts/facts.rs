//! What the scripts of `deploy/host/` report, as lines of the form `NAME=VALUE`.

use std::path::{Path, PathBuf};

use super::properties::Properties;
use crate::rollout::ProcessState;

pub fn values<'a>(report: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    report.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='))
}

pub fn value<'a>(report: &'a str, name: &'a str) -> &'a str {
    values(report, name).next().unwrap_or_default()
}

fn file_text(report: &str, name: &str) -> String {
    values(report, name).flat_map(|line| [line, "\n"]).collect()
}

#[derive(Default)]
pub struct HostFacts {
    pub process: ProcessState,
    /// systemd's identifier of the current process.
    pub invocation: String,
    /// The invocations, on any host, that the last rollout meant to restart.
    pub pending_invocations: Vec<String>,
    pub is_unconfirmed: bool,
    pub has_binary: bool,
    /// `None` if the file is missing or malformed.
    pub config: Option<Properties>,
    pub truststore: String,
    /// How many seconds the host's clock is ahead of the operator's.
    pub clock_offset: i64,
    /// The ports on which other processes than the node listen.
    pub busy_ports: Vec<u16>,
    /// The mount points from `/etc/fstab` and the unit that have nothing mounted.
    pub missing_mounts: Vec<PathBuf>,
    /// Those of the installed config and of the new one.
    pub directories: Vec<DirectoryFacts>,
}

#[derive(Default)]
pub struct DirectoryFacts {
    pub path: PathBuf,
    /// The path without symbolic links.
    pub real_path: PathBuf,
    /// Empty on the root file system.
    pub mount_point: PathBuf,
    pub is_failing: bool,
    /// Whether it has files, and only root may write to it.
    pub is_foreign: bool,
    /// `None` if no node has used it.
    pub node_id: Option<u32>,
    pub cluster_id: Option<String>,
}

impl HostFacts {
    pub fn parse(report: &str, local_seconds: i64) -> Self {
        let config = file_text(report, "config");
        Self {
            process: process_state(report),
            invocation: value(report, "InvocationID").to_owned(),
            pending_invocations: values(report, "pending").map(str::to_owned).collect(),
            is_unconfirmed: value(report, "unconfirmed") == "yes",
            has_binary: value(report, "binary") == "yes",
            config: Properties::parse(&config).ok().filter(|_| !config.is_empty()),
            truststore: file_text(report, "truststore"),
            clock_offset: value(report, "time").parse::<i64>().unwrap_or_default() - local_seconds,
            busy_ports: values(report, "port")
                .filter_map(|port| u16::from_str_radix(port, 16).ok())
                .collect(),
            missing_mounts: values(report, "unmounted").map(PathBuf::from).collect(),
            directories: Vec::new(),
        }
    }

    pub fn has_data_in(&self, path: &Path) -> bool {
        self.directories.iter().any(|dir| dir.path == path && dir.node_id.is_some())
    }

    pub fn has_data(&self) -> bool {
        self.directories.iter().any(|dir| dir.node_id.is_some())
    }

    pub fn directories_of(&self, config: &Properties) -> impl Iterator<Item = &DirectoryFacts> {
        let paths = config.data_dirs();
        self.directories.iter().filter(move |dir| paths.contains(&dir.path))
    }

    pub fn missing_mount_of(&self, dir: &DirectoryFacts) -> Option<&PathBuf> {
        self.missing_mounts.iter().find(|point| dir.real_path.starts_with(point))
    }

    /// Why a directory cannot be used now.
    pub fn fault_of(&self, dir: &DirectoryFacts) -> Option<String> {
        match self.missing_mount_of(dir) {
            _ if dir.is_failing => Some(format!("{} cannot be read", dir.path.display())),
            point => point.map(|point| format!("nothing is mounted at {}", point.display())),
        }
    }
}

impl DirectoryFacts {
    /// A blank line ends each directory.
    pub fn parse_all(report: &str) -> Vec<Self> {
        let directories = report.split_terminator("\n\n").map(|report| Self {
            path: value(report, "path").into(),
            real_path: value(report, "real").into(),
            mount_point: value(report, "mount").into(),
            is_failing: value(report, "failing") == "yes",
            is_foreign: value(report, "foreign") == "yes",
            node_id: value(report, "node.id").parse().ok(),
            cluster_id: values(report, "cluster.id").next().map(str::to_owned),
        });
        directories.collect()
    }
}

/// Reads the output of `systemctl show`.
pub fn process_state(report: &str) -> ProcessState {
    match value(report, "ActiveState") {
        "failed" => ProcessState::Crashed,
        "activating" if value(report, "SubState").starts_with("auto-restart") => ProcessState::Crashed,
        "inactive" => ProcessState::Stopped,
        "active" if value(report, "StatusText").starts_with("ready") => ProcessState::Ready,
        _ => ProcessState::NotReady,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_active_service_is_ready_only_if_the_node_says_so() {
        for (report, expected) in [
            ("ActiveState=active\nStatusText=ready", ProcessState::Ready),
            ("ActiveState=active\nStatusText=waiting for the cluster", ProcessState::NotReady),
            ("ActiveState=activating\nSubState=start\nStatusText=ready", ProcessState::NotReady),
            ("ActiveState=activating\nSubState=auto-restart", ProcessState::Crashed),
            ("ActiveState=inactive\nStatusText=ready", ProcessState::Stopped),
        ] {
            assert_eq!(process_state(report), expected, "{report}");
        }
    }
}
