//! The data that each release stored, as `tests/upgrades/record` archived it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::{Cluster, ClusterOptions};

/// The files of one node, unpacked into a temporary directory.
pub struct Fixture {
    /// For example `0.3.0/killed-wal`.
    pub name: String,
    dir: TempDir,
}

impl Fixture {
    /// One node of every release. `variant` is `killed` or `stopped`, a hyphen, and the metadata engine.
    pub fn of_every_release(variant: &str) -> Vec<Self> {
        let versions = fs::read_to_string(folder().join("versions")).expect("the releases are listed");
        let versions = versions.lines().filter_map(|line| line.split_whitespace().next());
        let fixtures: Vec<Self> = versions.map(|version| Self::of(version, variant)).collect();
        assert!(!fixtures.is_empty());
        fixtures
    }

    /// One node of one release.
    pub fn of(version: &str, variant: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let status = Command::new("tar")
            .arg("-xf")
            .arg(folder().join(format!("{version}.tar.xz")))
            .args(["--strip-components=1", variant])
            .current_dir(dir.path())
            .status();
        assert!(status.expect("tar runs").success(), "unpacking the data of {version} needs tar and xz");
        Self { name: format!("{version}/{variant}"), dir }
    }

    /// A cluster with the release's config, of which node 1 is to get its data. No node runs yet.
    pub fn prepare(&self, options: ClusterOptions) -> Cluster {
        eprintln!("opening {}", self.name);
        let extra = self.manifest()["config"].as_str().expect("the config is text").to_owned();
        Cluster::prepare(ClusterOptions { log_dirs: 2, extra, ..options })
    }

    /// Moves the data to node 1, and the remote store beside it.
    pub fn install(&self, cluster: &Cluster) {
        fs::rename(self.path("node"), cluster.data(1)).expect("the data can be moved");
        if self.path("store").exists() {
            fs::rename(self.path("store"), cluster.scratch().join("store")).expect("the store can be moved");
        }
    }

    /// `node` holds `log0`, `log1` and `metadata`. From 0.3.0 on, there are also `store` and `backup`.
    /// From 0.4.0 on, `former-identity.json` is the identity that the store had before it was adopted.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The node's `config` lines, and the `reads` that the release answered, each with its `command` and `output`.
    /// From 0.5.0 on, `is_in_backup` is false for a read whose answer a restore changes.
    pub fn manifest(&self) -> Value {
        let text = fs::read(self.path("manifest.json")).expect("the fixture has a manifest");
        serde_json::from_slice(&text).expect("the manifest is JSON")
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrades")
}
