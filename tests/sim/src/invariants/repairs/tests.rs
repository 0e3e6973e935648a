//! Each rule reports a history that differs from a legal one in one step.

use vltava_controller::QuorumView;
use vltava_metadata::{BrokerImage, record};
use vltava_model::{BrokerEpoch, IncarnationId, Level, PartitionEpoch, PartitionIndex, TopicId};
use vltava_proto::v1::MetadataRecord;

use super::*;
use crate::host::HostId;
use crate::invariants::cancellations::CancellationRules;

const PARTITION: TopicPartition =
    TopicPartition { topic: TopicId::new(7), partition: PartitionIndex::new(0) };
const DELAY: Millis = 1_000;

/// Brokers 1 to 6 in three racks, and a partition on 1 to 3 whose replica on 3 is out of sync.
struct RepairHistory {
    rules: RepairRules,
    image: Image,
    now: Millis,
}

type HistoryStep = fn(&mut RepairHistory);

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

fn directory(node: u32, index: u32) -> DirectoryId {
    DirectoryId::new(u128::from(1_000 * node + index))
}

fn broker(node: u32, state: BrokerState) -> BrokerImage {
    BrokerImage {
        node_id: NodeId::new(node),
        broker_epoch: BrokerEpoch::new(node.into()),
        incarnation: IncarnationId::new(node.into()),
        endpoints: Vec::new(),
        rack: Some((node % 3).to_string()),
        directories: vec![directory(node, 0), directory(node, 1)],
        state,
        stored_epochs: Default::default(),
        reverted_directories: Vec::new(),
    }
}

fn placed_on(ids: &[u32]) -> PartitionImage {
    PartitionImage {
        replicas: nodes(ids),
        isr: nodes(&[1, 2]),
        leader: Some(NodeId::new(1)),
        directories: ids.iter().map(|node| Some(directory(*node, 0))).collect(),
        ..PartitionImage::default()
    }
}

impl RepairHistory {
    fn new() -> Self {
        let rules = RepairRules { broker_delay: DELAY, directory_delay: DELAY, ..RepairRules::default() };
        let mut history = Self { rules, image: Image::empty(), now: 0 };
        let other = TopicPartition { partition: PartitionIndex::new(1), ..PARTITION };
        let mut records = vec![record::level(Level::HIGHEST)];
        records.extend((1..=6).map(|node| record::broker(&broker(node, BrokerState::Active))));
        records.extend([
            record::partition(PARTITION, &placed_on(&[1, 2, 3])),
            record::partition(other, &placed_on(&[1, 2, 4, 5, 6])),
            record::topic(PARTITION.topic, "t"),
            record::config(&ConfigTarget::Cluster, "self.healing.mode", Some("on")),
        ]);
        history.apply(&records).unwrap();
        history
    }

    fn apply(&mut self, records: &[MetadataRecord]) -> CheckResult {
        let delta = self.image.apply(self.image.offset(), records).unwrap();
        self.rules.check_delta(&delta, self.now)
    }

    fn configure(&mut self, target: &ConfigTarget, name: &str, value: &str) {
        self.apply(&[record::config(target, name, Some(value))]).unwrap();
    }

    fn set_state(&mut self, ids: &[u32], state: BrokerState) {
        self.apply(&ids.iter().map(|id| record::broker(&broker(*id, state))).collect::<Vec<_>>()).unwrap();
    }

    fn change(&mut self, change: impl FnOnce(&mut PartitionImage)) -> CheckResult {
        let before = self.image.partition(PARTITION).unwrap().clone();
        let mut after = (*before).clone();
        change(&mut after);
        after.partition_epoch = PartitionEpoch::new(before.partition_epoch.get() + 1);
        after.leader_epoch = before.leader_epoch.next();
        self.apply(&[record::partition(PARTITION, &after)])
    }

    fn lose_leader(&mut self) {
        self.change(|state| state.leader = None).unwrap();
    }

    fn start_move(&mut self, from: u32, to: u32, repair: Option<RepairKind>) -> CheckResult {
        self.change(|state| {
            *state = PartitionImage {
                adding: nodes(&[to]),
                emptied: nodes(&[to]),
                removing: nodes(&[from]),
                leader: state.leader,
                repair,
                ..placed_on(&[1, 2, from, to])
            }
        })
    }

    fn complete_move(&mut self, to: u32) {
        let arrived = PartitionImage { isr: nodes(&[1, 2, to]), ..placed_on(&[1, 2, to]) };
        self.change(|state| *state = arrived).unwrap();
    }
}

#[track_caller]
fn assert_broken(result: CheckResult, rule: &str) {
    assert!(result.as_ref().is_err_and(|violation| violation.contains(rule)), "{rule}: {result:?}");
}

#[test]
fn each_forbidden_start_of_a_move_is_reported() {
    let repair_after = |step: HistoryStep| {
        let mut history = RepairHistory::new();
        history.set_state(&[3], BrokerState::Fenced);
        history.now += DELAY;
        step(&mut history);
        history.start_move(3, 4, Some(RepairKind::LostBroker))
    };
    repair_after(|_| {}).unwrap();
    repair_after(|it| it.set_state(&[5], BrokerState::Fenced)).unwrap();
    let cases: [(&str, HistoryStep); 11] = [
        ("not on", |it| it.configure(&ConfigTarget::Cluster, "self.healing.mode", "advise")),
        ("overrides", |it| it.start_move(3, 5, None).unwrap()),
        ("without a leader", RepairHistory::lose_leader),
        ("outage", |it| it.set_state(&[6], BrokerState::Fenced)),
        ("outage", |it| it.set_state(&[4, 5], BrokerState::Fenced)),
        ("drained", |it| it.configure(&ConfigTarget::Broker(NodeId::new(3)), "drained", "true")),
        ("ineligible", |it| it.configure(&ConfigTarget::Broker(NodeId::new(4)), "drained", "true")),
        ("min.insync.racks", |it| it.configure(&ConfigTarget::Topic("t".into()), "min.insync.racks", "3")),
        ("replication factor", |it| it.change(|state| *state = placed_on(&[1, 2, 3, 5])).unwrap()),
        ("shortens", |it| it.now -= 2 * STEP_MAX),
        ("shortens", |it| {
            it.set_state(&[3], BrokerState::Active);
            it.set_state(&[3], BrokerState::Fenced);
        }),
    ];
    for (rule, step) in cases {
        assert_broken(repair_after(step), rule);
    }
    assert_broken(RepairHistory::new().start_move(3, 6, Some(RepairKind::RackSpread)), "shortens");
}

#[test]
fn each_forbidden_end_of_a_move_is_reported() {
    let end_with = |step: HistoryStep, end: PartitionImage| {
        let mut history = RepairHistory::new();
        history.start_move(3, 4, Some(RepairKind::FullDisk)).unwrap();
        step(&mut history);
        history.change(|state| *state = end)
    };
    let moved = || placed_on(&[1, 2, 4]);
    end_with(|_| {}, placed_on(&[1, 2, 3])).unwrap();
    assert_broken(end_with(|_| {}, PartitionImage { emptied: nodes(&[4]), ..moved() }), "its replacement");
    assert_broken(end_with(|_| {}, placed_on(&[1, 2])), "its replacement");
    let leaderless = PartitionImage { leader: None, ..moved() };
    assert_broken(end_with(RepairHistory::lose_leader, leaderless), "without a leader");
    let unclean = PartitionImage { leader: Some(NodeId::new(4)), isr: nodes(&[4]), ..moved() };
    assert_broken(end_with(RepairHistory::lose_leader, unclean), "unclean");
}

#[test]
fn each_forbidden_rebuild_in_another_directory_is_reported() {
    let rebuild_after = |step: HistoryStep| {
        let mut history = RepairHistory::new();
        let failed = BrokerImage { directories: vec![directory(3, 1)], ..broker(3, BrokerState::Active) };
        history.apply(&[record::broker(&failed)]).unwrap();
        history.now += DELAY;
        step(&mut history);
        history.change(|state| {
            state.directories[2] = Some(directory(3, 1));
            state.emptied = nodes(&[3]);
            state.elr.clear();
        })
    };
    rebuild_after(|_| {}).unwrap();
    assert_broken(
        rebuild_after(|it| it.configure(&ConfigTarget::Cluster, "self.healing.mode", "off")),
        "not on",
    );
    assert_broken(rebuild_after(|it| it.change(|state| state.elr = nodes(&[3])).unwrap()), "in the ELR");
    assert_broken(rebuild_after(RepairHistory::lose_leader), "without a leader");
    assert_broken(rebuild_after(|it| it.now /= 2), "shortens");
}

#[test]
fn a_replica_may_return_only_after_a_disturbance() {
    let return_after = |step: HistoryStep| {
        let mut history = RepairHistory::new();
        history.start_move(3, 4, Some(RepairKind::FullDisk)).unwrap();
        history.complete_move(4);
        step(&mut history);
        history.now += DELAY;
        history.start_move(4, 3, Some(RepairKind::RackSpread))
    };
    return_after(|it| it.rules.note_disturbance()).unwrap();
    assert_broken(return_after(|_| {}), "back and forth");

    let mut history = RepairHistory::new();
    history.change(|state| state.directories[0] = Some(directory(1, 1))).unwrap();
    assert_broken(history.change(|state| state.directories[0] = Some(directory(1, 0))), "back and forth");
}

#[test]
fn a_replica_may_return_to_a_disk_that_was_freed_just_before_it_left() {
    let return_after = |freed: u32, pause: Millis| {
        let mut history = RepairHistory::new();
        history.rules.note_freed_disk(NodeId::new(freed), history.now);
        history.now += pause;
        history.start_move(3, 4, Some(RepairKind::FullDisk)).unwrap();
        history.complete_move(4);
        history.now += DELAY;
        history.start_move(4, 3, Some(RepairKind::EmptyBroker))
    };
    return_after(3, REPORT_AGE).unwrap();
    assert_broken(return_after(3, REPORT_AGE + 1), "back and forth");
    assert_broken(return_after(2, REPORT_AGE), "back and forth");
}

#[test]
fn only_an_immediate_return_to_the_same_directory_counts_as_a_cancellation() {
    let is_moved_back = |pause: Millis, index: u32| {
        let mut history = RepairHistory::new();
        history.rules.has_manual_directory_moves = true;
        history.change(|state| state.directories[0] = Some(directory(1, 1))).unwrap();
        history.now += pause;
        history.change(|state| state.directories[0] = Some(directory(1, index))).unwrap();
        history.rules.was_moved_back(PARTITION, NodeId::new(1))
    };
    assert!(is_moved_back(REPORT_AGE, 0));
    assert!(!is_moved_back(REPORT_AGE + 1, 0));
    assert!(!is_moved_back(REPORT_AGE, 2));
}

#[test]
fn a_missing_cancellation_is_reported() {
    let idle_after = |step: HistoryStep| {
        let mut history = RepairHistory::new();
        history.set_state(&[3], BrokerState::Fenced);
        history.now += DELAY;
        history.start_move(3, 4, Some(RepairKind::LostBroker)).unwrap();
        step(&mut history);
        let view = QuorumView { term: 1, is_leader: true, last_index: None, applied: None };
        let mut rules = CancellationRules::default();
        (0..50).try_for_each(|tick| rules.check(HostId(1), view, &history.image, 100 * tick))
    };
    idle_after(|_| {}).unwrap();
    assert_broken(
        idle_after(|it| it.change(|state| state.isr = nodes(&[1, 2, 3])).unwrap()),
        "not cancelled",
    );
    assert_broken(
        idle_after(|it| it.configure(&ConfigTarget::Cluster, "self.healing.mode", "off")),
        "not cancelled",
    );
}

#[test]
fn an_unregistration_without_an_operator_is_reported() {
    let removal = record::broker_removed(NodeId::new(3), BrokerEpoch::new(3));
    assert_broken(RepairHistory::new().apply(&[removal]), "unregisters");
}
