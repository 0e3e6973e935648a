//! Assesses whether the Vltava cluster can take the source's topics.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::ClusterId;
use vltava_model::topic_name::collision_key;
use vltava_proto::v1::{CreatedTopic, NewTopic};

use super::Severity::{Blocker, Warning};
use super::{Report, Severity};
use crate::counted;

/// The topics that a mirror would create. A replication factor of 0 stands for the target's default.
pub fn new_topics(
    existing: &[String],
    mirrored: &BTreeSet<String>,
    replication_factor: u32,
    report: &mut Report,
) -> Vec<NewTopic> {
    let existing: BTreeMap<_, _> = existing.iter().map(|name| (collision_key(name), name)).collect();
    let names: Vec<String> = report.topics.keys().filter(|name| !mirrored.contains(*name)).cloned().collect();
    let mut topics = Vec::new();
    for name in names {
        if let Some(local) = existing.get(&collision_key(&name)) {
            let remedy = "A mirror never adopts an existing topic. Delete it in Vltava, or leave it out with --exclude.";
            report.add(
                Blocker,
                "name_clashes",
                format!("{name} clashes with the target's topic {local}"),
                remedy,
            );
        } else {
            let summary = &report.topics[&name];
            topics.push(NewTopic {
                name,
                configs: summary.configs.clone().into_iter().collect(),
                partition_count: u32::try_from(summary.partitions).unwrap_or(u32::MAX),
                replication_factor,
                ..NewTopic::default()
            });
        }
    }
    topics
}

/// A cluster that was started from the source's configuration has the source's id.
pub fn check_cluster_id(target: Option<ClusterId>, report: &mut Report) {
    let Some(id) = report.cluster_id.clone().filter(|id| Some(ClusterId::of_text(id)) == target) else {
        return;
    };
    let remedy = "Correct bootstrap.servers if it leads to the target. Otherwise create the target again with another cluster id.";
    report.add(
        Blocker,
        "same_cluster_id",
        format!("the source and the target both have the id {id}"),
        remedy,
    );
}

/// For a planned or an existing copy.
pub fn check_replicas(topic: &str, replicas: u32, report: &mut Report) {
    let Some(source) = report.topics.get(topic).map(|summary| summary.replication_factor) else { return };
    if (replicas as usize) < source {
        let detail =
            format!("{topic}: {} here, and {source} at the source", counted(replicas.into(), "replica"));
        let remedy = "A mirror does not copy the replication factor. Create it with --replication-factor, and add replicas \
                      to existing copies with `vltava topics alter --replication-factor`.";
        report.add(Warning, "fewer_replicas", detail, remedy);
    }
}

/// The size of all new replicas. Unknown sizes have a warning of their own, and make this a lower bound.
#[derive(Default)]
pub struct SpaceEstimate {
    pub total_bytes: u64,
    untiered_bytes: u64,
}

impl SpaceEstimate {
    /// `None` if everything fits. Tiered topics may fit anyway, depending on their local retention.
    pub fn shortage(&self, free_bytes: u64) -> Option<Severity> {
        (self.total_bytes > free_bytes).then_some(if self.untiered_bytes > free_bytes {
            Blocker
        } else {
            Warning
        })
    }
}

/// Takes the results of a dry run of [`new_topics`].
pub fn check_creations(results: &[CreatedTopic], report: &mut Report) -> SpaceEstimate {
    let mut space = SpaceEstimate::default();
    for topic in results {
        if let Some(error) = &topic.error {
            let remedy = "The target would refuse to create these topics. Remove the cause, or leave them out with --exclude.";
            report.add(Blocker, "topic_creation", format!("{}: {}", topic.name, error.message), remedy);
            continue;
        }
        check_replicas(&topic.name, topic.replication_factor, report);
        let Some(summary) = report.topics.get(&topic.name) else { continue };
        let bytes = summary.size_bytes.unwrap_or(0).saturating_mul(topic.replication_factor.into());
        space.total_bytes = space.total_bytes.saturating_add(bytes);
        if summary
            .configs
            .get("remote.storage.enable")
            .is_none_or(|value| !value.eq_ignore_ascii_case("true"))
        {
            space.untiered_bytes = space.untiered_bytes.saturating_add(bytes);
        }
    }
    space
}
