//! Raises stored metadata from below [`Level::LOWEST`], before a controller becomes active. Nothing else has to be
//! migrated, because every older file stays readable.
//!
//! The raise is final, and stops every node of a release before 0.6.0. So it needs the operator's consent, unless no
//! such node can be running.

use vltava_metadata::{Image, record};
use vltava_model::{Level, NodeId};
use vltava_proto::v1::MetadataRecord;

use super::finalize_upgrade::ControllerLevels;

/// What a node's command line and environment say about the raise.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct DataUpgrade {
    /// `--upgrade-data`.
    pub has_consent: bool,
    /// Whether this process runs all nodes of the cluster.
    pub has_all_nodes: bool,
    /// The properties that environment variables set so that they delete data which the defaults keep.
    pub deleting_variables: Vec<&'static str>,
}

/// Returns the record of the raise, or the reason why `me` must stop instead. `controllers` includes `me`.
pub fn decide(
    image: &Image,
    upgrade: &DataUpgrade,
    me: NodeId,
    controllers: &[ControllerLevels],
) -> Result<MetadataRecord, String> {
    let (level, lowest) = (image.level(), Level::LOWEST);
    let refusal = |remedy: &str| {
        Err(format!(
            "the cluster's data is at feature level {level}, and this release needs level {lowest}. {remedy}. See \
             docs/operating/upgrade.md"
        ))
    };
    if !upgrade.has_consent {
        let mut nodes = image.brokers().map(|it| it.node_id).chain(controllers.iter().map(|it| it.node));
        let is_alone = upgrade.has_all_nodes || nodes.all(|node| node == me);
        let mut remedies = Vec::new();
        if !is_alone {
            remedies.push(
                "Either run release 0.6.0 on every node and then `vltava upgrade finalize`, or stop all nodes and start \
                 the controllers once with `vltava server --upgrade-data`. Neither can be undone"
                    .to_owned(),
            );
        }
        if level < Level::RETENTION_VARIABLES && !upgrade.deleting_variables.is_empty() {
            remedies.push(format!(
                "The environment variables for {} were ignored so far, and would begin to delete data: remove them, or \
                 accept that with `vltava server --upgrade-data`",
                upgrade.deleting_variables.join(", ")
            ));
        }
        if !remedies.is_empty() {
            return refusal(&remedies.join(". "));
        }
    }
    for controller in controllers {
        if let Some(problem) = controller.levels.and_then(|levels| levels.incompatibility(lowest)) {
            return refusal(&format!("Controller {} is still running, and {problem}", controller.node));
        }
    }
    Ok(record::level(lowest))
}
