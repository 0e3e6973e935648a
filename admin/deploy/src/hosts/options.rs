//! The arguments that all commands of `deploy/cluster` share.

use std::path::PathBuf;

use super::inventory::Node;
use super::security_dir::Issuer;
use super::ssh::Ssh;
use crate::{DeployError, DeployResult, Progress};

pub struct Options<'a> {
    pub inventory: PathBuf,
    /// The `deploy/` directory of a tarball or a clone.
    pub deploy_dir: PathBuf,
    /// The binary for the hosts, which need not run on this machine.
    pub binary: Option<PathBuf>,
    /// Empty for all nodes.
    pub nodes: Vec<u32>,
    pub is_by_rack: bool,
    pub issuer: &'a dyn Issuer,
    pub progress: Progress,
}

impl Options<'_> {
    pub(super) fn selects(&self, node: &Node) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&node.id)
    }

    pub(super) fn ssh<'a>(&'a self, node: &'a Node) -> Ssh<'a> {
        Ssh { node, deploy_dir: &self.deploy_dir }
    }

    pub(super) fn find_binary(&self) -> DeployResult<PathBuf> {
        let defaults = ["../vltava", "../target/release/vltava"].map(|path| self.deploy_dir.join(path));
        self.binary.clone().or_else(|| defaults.into_iter().find(|path| path.is_file())).ok_or_else(|| {
            DeployError::Failed(
                "there is no binary to install: run `cargo build --release -p vltava-cli`, or name one with --binary".into(),
            )
        })
    }
}
