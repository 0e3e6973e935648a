//! Gives `deploy/cluster` the operations of `vltava security`.

use std::path::Path;

use vltava_deploy::hosts::Issuer;
use vltava_deploy::{DeployError, DeployResult};

use super::{config_files, init, renew};
use crate::exit::CliError;

pub struct LocalIssuer;

impl Issuer for LocalIssuer {
    fn issue(&self, dir: &Path, nodes: &[Vec<String>]) -> DeployResult {
        init::create_missing(dir, nodes).map_err(refusal)
    }

    fn renew(&self, dir: &Path) -> DeployResult {
        renew::renew_all(dir).map_err(refusal)
    }

    fn reissue(&self, from: &Path, to: &Path) -> DeployResult {
        renew::reissue_all(from, to).map_err(refusal)
    }

    fn node_settings(&self, keystore: &str) -> String {
        config_files::node(keystore)
    }
}

fn refusal(error: CliError) -> DeployError {
    DeployError::Refused(vec![error.to_string()])
}
