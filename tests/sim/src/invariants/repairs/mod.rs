//! What self-healing never does to replicas and brokers, judged by the metadata history and the true time.
//!
//! It shares no code with the planner. One entry can hold several decisions, so a repair is wrong only if neither
//! the image before it nor the one after it allows it.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::{BrokerState, Change, ConfigTarget, Delta, Image, PartitionImage};
use vltava_model::configs::HealingConfig;
use vltava_model::{DirectoryId, NodeId, TopicPartition};
use vltava_proto::v1::RepairKind;

use super::{CheckResult, first_broken};
use crate::clock::Millis;
use crate::healing;

/// Observations have the time at which their step began.
const STEP_MAX: Millis = 10;
/// How long the controller plans with a broker's last disk report: the interval of two seconds, and the transit.
const REPORT_AGE: Millis = 2_200;

#[derive(Default)]
pub struct RepairRules {
    broker_delay: Millis,
    directory_delay: Millis,
    has_operator: bool,
    has_manual_directory_moves: bool,
    absent_since: BTreeMap<NodeId, Millis>,
    /// The absent brokers that have had nothing left to rebuild after their delay.
    evacuated: BTreeSet<NodeId>,
    /// The directories that have failed under their broker's current process.
    failed_since: BTreeMap<(NodeId, DirectoryId), Millis>,
    brokers_changed_at: Millis,
    /// The brokers that have had a nearly full disk.
    filled: BTreeSet<NodeId>,
    /// When another program last released the space of each broker's disk.
    freed_at: BTreeMap<NodeId, Millis>,
    /// The replica sets that partitions have had or aimed for since the last disturbance.
    visited_brokers: BTreeSet<(TopicPartition, BTreeSet<NodeId>)>,
    /// The directories that replicas have left since then.
    left_directories: BTreeSet<(TopicPartition, DirectoryId)>,
    /// The most recent move of each replica between the log directories of its broker.
    directory_moves: BTreeMap<(TopicPartition, NodeId), DirectoryMove>,
    /// How many moves of each kind were seen.
    pub counts: BTreeMap<&'static str, u32>,
}

struct DirectoryMove {
    from: DirectoryId,
    at: Millis,
    /// Whether it undid the previous move before the broker could report that as finished.
    is_reversal: bool,
}

struct PartitionChange<'a> {
    partition: TopicPartition,
    before: &'a PartitionImage,
    after: &'a PartitionImage,
    delta: &'a Delta,
    now: Millis,
}

impl PartitionChange<'_> {
    fn holds_throughout(&self, condition: impl Fn(&Image) -> bool) -> bool {
        condition(self.delta.before()) && condition(self.delta.after())
    }

    fn is_leaderless(&self) -> bool {
        self.before.leader.is_none() && self.after.leader.is_none()
    }

    fn is_before(&self, since: Option<&Millis>, delay: Millis) -> bool {
        since.is_none_or(|since| self.now + STEP_MAX < since + delay)
    }
}

impl RepairRules {
    pub fn of_run() -> Self {
        let defaults = HealingConfig::default();
        let has_operator = !healing::is_enabled();
        let [broker_delay, directory_delay] = if has_operator {
            [defaults.broker_delay, defaults.directory_delay].map(|delay| delay.as_millis() as Millis)
        } else {
            [healing::BROKER_DELAY, healing::DIRECTORY_DELAY]
        };
        let has_manual_directory_moves = healing::has_manual_directory_moves();
        Self { broker_delay, directory_delay, has_operator, has_manual_directory_moves, ..Self::default() }
    }

    /// Something other than self-healing has changed the cluster, which may justify moving a replica back.
    fn note_disturbance(&mut self) {
        self.visited_brokers.clear();
        self.left_directories.clear();
    }

    pub fn note_filled_disk(&mut self, node: NodeId) {
        self.filled.insert(node);
        self.note_disturbance();
    }

    pub fn note_freed_disk(&mut self, node: NodeId, now: Millis) {
        self.freed_at.insert(node, now);
        self.note_disturbance();
    }

    /// Whether an administrator has moved the replica straight back to its log directory. Self-healing takes that
    /// for a cancellation, and waits longer than a run lasts before it moves the replica again.
    pub fn was_moved_back(&self, partition: TopicPartition, node: NodeId) -> bool {
        self.directory_moves.get(&(partition, node)).is_some_and(|it| it.is_reversal)
    }

    /// Checks a change to the newest committed image.
    pub fn check_delta(&mut self, delta: &Delta, now: Millis) -> CheckResult {
        for (node, change) in delta.brokers() {
            if change.before().map(|it| it.broker_epoch) != change.after().map(|it| it.broker_epoch) {
                // A new process chooses its replicas' directories itself.
                self.failed_since.retain(|(owner, _), _| owner != node);
            }
        }
        let image = delta.before();
        for (&node, since) in &self.absent_since {
            let is_leaderless = |of| image.partition(of).is_none_or(|known| known.leader.is_none());
            if now + STEP_MAX >= since + self.broker_delay && image.partitions_on(node).all(is_leaderless) {
                self.evacuated.insert(node);
            }
        }
        for (&partition, change) in delta.partitions() {
            let Change::Changed { before, after } = change else { continue };
            let change = PartitionChange { partition, before, after, delta, now };
            self.check_start(&change)
                .and_then(|()| check_progress(&change))
                .and_then(|()| self.check_directories(&change))
                .map_err(|rule| {
                    format!("self-healing {rule} at {now} ms: {partition}: {before:?} became {after:?}")
                })?;
            if after.is_reassigning() && after.repair.is_none() {
                self.note_disturbance();
            }
        }
        if !delta.brokers().is_empty() || !delta.configs().is_empty() {
            self.note_disturbance();
        }
        self.check_brokers(delta, now)
    }

    fn check_brokers(&mut self, delta: &Delta, now: Millis) -> CheckResult {
        for (&node, change) in delta.brokers() {
            if is_absent(delta.after(), node) {
                self.absent_since.entry(node).or_insert(now);
            } else {
                self.absent_since.remove(&node);
                self.evacuated.remove(&node);
            }
            if is_absent(delta.before(), node) != is_absent(delta.after(), node) {
                self.brokers_changed_at = now;
            }
            match (change.before(), change.after()) {
                (Some(_), None) if !self.has_operator => {
                    return Err(format!("self-healing unregisters broker {node}"));
                }
                (Some(before), Some(after)) if before.broker_epoch == after.broker_epoch => {
                    let failed = before.directories.iter().filter(|id| !after.directories.contains(id));
                    self.failed_since.extend(failed.map(|id| ((node, *id), now)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_start(&mut self, change: &PartitionChange<'_>) -> Result<(), &'static str> {
        let &PartitionChange { partition, before, after, .. } = change;
        let added: Vec<NodeId> = after.target().filter(|node| !before.has_replica(*node)).collect();
        let Some(kind) = after.repair.filter(|_| !added.is_empty()) else { return Ok(()) };
        *self.counts.entry(kind.as_str_name()).or_default() += 1;
        let target: BTreeSet<NodeId> = after.target().collect();
        let sources: Vec<NodeId> = before
            .original()
            .filter(|node| !target.contains(node) && !before.removing.contains(node))
            .collect();
        let is_early = |node: &NodeId| {
            let directory = before.directory_of(*node);
            let image = change.delta.before();
            let has_failed = image.broker(*node).is_some_and(|broker| !broker.serves_directory(directory));
            if has_failed {
                let since = directory.and_then(|id| self.failed_since.get(&(*node, id)));
                return since.is_some() && change.is_before(since, self.directory_delay);
            }
            // A running move also replaces a replica that cannot catch up on a full disk, and keeps its kind.
            let is_stalled =
                before.repair.is_some() && self.filled.contains(node) && !before.isr.contains(node);
            let is_rebuild = matches!(kind, RepairKind::LostBroker | RepairKind::FailedDirectory);
            (is_absent(image, *node) || (is_rebuild && !is_stalled))
                && change.is_before(self.absent_since.get(node), self.broker_delay)
        };
        let is_unsettled = matches!(kind, RepairKind::RackSpread | RepairKind::EmptyBroker)
            && change.is_before(Some(&self.brokers_changed_at), self.broker_delay);
        let has_short_delay = is_unsettled || sources.iter().any(is_early);
        let is_in_maintenance =
            |image: &Image| sources.iter().any(|node| is_absent(image, *node) && is_drained(image, *node));
        let has_bad_target = |image: &Image| {
            added
                .iter()
                .any(|&node| is_absent(image, node) || is_drained(image, node) || image.is_cordoned(node))
        };
        let lacks_racks = |image: &Image| {
            let racks: BTreeSet<_> = target.iter().map(|node| image.rack_of(*node)).collect();
            let topic = image.stored_topic(partition.topic);
            let minimum = topic.and_then(|topic| image.own_config(topic, "min.insync.racks")?.parse().ok());
            racks.len() < minimum.unwrap_or(1)
        };
        // Until the next report, the controller cannot know that a disk has room again. A replica that it moves
        // off that disk meanwhile may return.
        let is_outdated = kind == RepairKind::FullDisk
            && sources
                .iter()
                .any(|node| self.freed_at.get(node).is_some_and(|at| change.now <= at + REPORT_AGE));
        if !is_outdated {
            self.visited_brokers.insert((partition, before.original().collect()));
        }
        let is_repeated = !self.visited_brokers.insert((partition, target.clone()));
        first_broken([
            ("acts although it is not on", change.holds_throughout(|image| !is_healing_on(image))),
            ("overrides an administrator", before.is_reassigning() && before.repair.is_none()),
            ("moves a partition without a leader", change.is_leaderless()),
            ("moves during an outage", change.holds_throughout(|image| has_outage(image, &self.evacuated))),
            ("moves off a drained broker that is down", change.holds_throughout(is_in_maintenance)),
            ("moves to an ineligible broker", change.holds_throughout(has_bad_target)),
            ("violates min.insync.racks", change.holds_throughout(lacks_racks)),
            ("changes the replication factor", target.len() != before.original().count()),
            ("shortens a delay", has_short_delay),
            ("moves back and forth", is_repeated),
        ])
    }

    fn check_directories(&mut self, change: &PartitionChange<'_>) -> Result<(), &'static str> {
        let &PartitionChange { partition, before, after, now, .. } = change;
        for &node in &after.replicas {
            let directories = before.directory_of(node).zip(after.directory_of(node));
            let Some((from, to)) = directories.filter(|(from, to)| from != to) else { continue };
            if !after.emptied.contains(&node) {
                *self.counts.entry("moved between directories").or_default() += 1;
                self.left_directories.insert((partition, from));
                if !self.has_manual_directory_moves && self.left_directories.contains(&(partition, to)) {
                    return Err("moves back and forth between directories");
                }
                let previous = self.directory_moves.get(&(partition, node));
                let is_reversal = self.has_manual_directory_moves
                    && previous.is_some_and(|it| it.from == to && now <= it.at + REPORT_AGE);
                self.directory_moves.insert((partition, node), DirectoryMove { from, at: now, is_reversal });
            } else if let Some(since) = self.failed_since.get(&(node, from))
                && !before.emptied.contains(&node)
            {
                *self.counts.entry("rebuilt in another directory").or_default() += 1;
                let is_one_record = after.partition_epoch.get() == before.partition_epoch.get() + 1;
                first_broken([
                    ("acts although it is not on", change.holds_throughout(|image| !is_healing_on(image))),
                    ("rebuilds a replica in the ELR", is_one_record && before.elr.contains(&node)),
                    ("rebuilds a replica without a leader", change.is_leaderless()),
                    ("shortens a delay", change.is_before(Some(since), self.directory_delay)),
                ])?;
            }
        }
        Ok(())
    }
}

/// Checks a change of a partition whose automatic move has begun.
fn check_progress(change: &PartitionChange<'_>) -> Result<(), &'static str> {
    let PartitionChange { before, after, .. } = change;
    if before.repair.is_none() {
        return Ok(());
    }
    let has_dropped = before.original().any(|node| !after.has_replica(node));
    // A new replica is marked as emptied until it has been in sync.
    let lacks_replacement = before.adding.iter().any(|node| after.emptied.contains(node))
        || after.replicas.len() < before.original().count();
    let has_empty_leader = after.leader.is_some_and(|leader| before.emptied.contains(&leader));
    first_broken([
        ("causes an unclean election", before.leader.is_none() && has_empty_leader),
        ("removes a replica without a leader", has_dropped && change.is_leaderless()),
        ("removes a replica before its replacement is in sync", has_dropped && lacks_replacement),
    ])
}

pub fn is_healing_on(image: &Image) -> bool {
    image
        .configs()
        .value(&ConfigTarget::Cluster, "self.healing.mode")
        .map_or(image.healing().is_on_by_default, |mode| mode == "on")
}

fn is_absent(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_none_or(|broker| broker.state == BrokerState::Fenced)
}

fn is_drained(image: &Image, node: NodeId) -> bool {
    image.configs().value(&ConfigTarget::Broker(node), "drained") == Some("true")
}

/// Whether more than a third of the brokers, or a rack of several, are missing, and not all of them are drained.
fn has_outage(image: &Image, evacuated: &BTreeSet<NodeId>) -> bool {
    let nodes = || image.brokers().map(|broker| broker.node_id);
    let is_missing = |node: &NodeId| is_absent(image, *node) && !evacuated.contains(node);
    if nodes().filter(is_missing).all(|node| is_drained(image, node)) {
        return false;
    }
    let is_rack_missing = |rack: &str| {
        let members = || nodes().filter(|node| image.rack_of(*node) == Some(rack));
        members().all(|node| is_absent(image, node)) && members().filter(is_missing).count() > 1
    };
    3 * nodes().filter(is_missing).count() > nodes().count()
        || nodes().filter_map(|node| image.rack_of(node)).any(is_rack_missing)
}

#[cfg(test)]
mod tests;
