//! Records what self-healing has planned. The plan was made off the writer, on an image that may be outdated.

use vltava_healing::{RepairAction, RepairStep};
use vltava_metadata::{ConfigTarget, Image, PartitionImage, record};
use vltava_proto::v1::{BrokerAbsence, EndedRepair, HealingRecord};

use super::assign_directories::with_directory;
use super::reassign_partitions::with_replicas;
use super::topic_rules::TopicRules;
use super::{Decision, View, rack_rules};
use crate::reassignment;

/// How many ended repairs are remembered.
const RECENT_MAX: usize = 20;

/// Takes the steps that are still valid. The next round plans the others again.
pub fn take_steps(view: &View, basis: &Image, steps: &[RepairStep]) -> Decision<()> {
    if !has_same_premises(view.image, basis) {
        return Decision::unchanged(());
    }
    let records = steps.iter().filter_map(|step| Some(record::partition(step.of, &take_step(view, step)?)));
    Decision { records: records.collect(), response: () }
}

/// Checkpoints the absences, unless a broker has returned or has been approved in the meantime.
pub fn store_absences(view: &View, basis: &Image, absences: Vec<BrokerAbsence>) -> Decision<()> {
    let stored = view.image.healing();
    if !has_same_premises(view.image, basis) || stored.absences != basis.healing().absences {
        return Decision::unchanged(());
    }
    Decision { records: vec![record::healing(HealingRecord { absences, ..stored.clone() })], response: () }
}

/// Adds a repair to the recent ones.
pub fn store_ended(view: &View, ended: EndedRepair) -> Decision<()> {
    let mut healing = view.image.healing().clone();
    healing.recent.insert(0, EndedRepair { time_ms: view.wall_ms, ..ended });
    healing.recent.truncate(RECENT_MAX);
    Decision { records: vec![record::healing(healing)], response: () }
}

/// Whether no broker has failed, returned, or been drained or cordoned, and the mode is the same.
fn has_same_premises(image: &Image, basis: &Image) -> bool {
    let mut targets =
        image.brokers().map(|it| ConfigTarget::Broker(it.node_id)).chain([ConfigTarget::Cluster]);
    image.brokers().eq(basis.brokers())
        && targets.all(|target| image.configs().of(&target).eq(basis.configs().of(&target)))
}

fn take_step(view: &View, step: &RepairStep) -> Option<PartitionImage> {
    let topic = view.image.topic(step.of.topic)?;
    let before =
        topic.partition(step.of.partition).filter(|it| it.partition_epoch == step.partition_epoch)?;
    let rules = TopicRules::of(view, topic).elections();
    let reassigned = match &step.action {
        RepairAction::RebuildInPlace { node, directory } => {
            // The broker epoch stays, so only a new leader epoch makes the leader forget the old log's progress.
            let after = with_directory(view, *node, step.of, *directory)?;
            return Some(PartitionImage { leader_epoch: before.leader_epoch.next(), ..after });
        }
        RepairAction::Cancel => {
            reassignment::towards(before, &before.original().collect::<Vec<_>>(), |_| None)
        }
        RepairAction::Reassign { kind, target, directories } => {
            rack_rules::check_reassignment(view, rules, before, target).ok()?;
            let mut after = reassignment::towards(before, target, |node| directories.get(&node).copied());
            after.repair = after.is_reassigning().then_some(*kind);
            after
        }
    };
    with_replicas(view, before, rules, reassigned)
}
