//! Each rule accepts legal states and reports a violation, one at a time.

use vltava_model::{PartitionIndex, TopicId};

use super::*;
use crate::host::HostId;

const PARTITION: TopicPartition =
    TopicPartition { topic: TopicId::new(7), partition: PartitionIndex::new(0) };

fn view(role: Role, high_watermark: u64, log_end: u64, durable_end: u64) -> ReplicaState {
    ReplicaState {
        role,
        log_start: Offset::ZERO,
        high_watermark: Offset::new(high_watermark),
        log_end: Offset::new(log_end),
        durable_end: Offset::new(durable_end),
    }
}

fn leads(epoch: u32, start: u64) -> Role {
    Role::Leader { epoch: LeaderEpoch::new(epoch), start: Offset::new(start) }
}

fn image(leader: u32, epoch: u32, isr: &[u32]) -> PartitionImage {
    PartitionImage {
        replicas: [1, 2, 3].map(NodeId::new).to_vec(),
        isr: isr.iter().copied().map(NodeId::new).collect(),
        leader: Some(NodeId::new(leader)),
        leader_epoch: LeaderEpoch::new(epoch),
        ..PartitionImage::default()
    }
}

/// Broker 1 leads in epoch 1 with ten records, all of them committed, and 2 and 3 are in sync.
struct Cluster {
    replicas: Replicas,
    image: PartitionImage,
    starts: u32,
    min_racks: usize,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            replicas: Replicas::new(ClientWatermarks::default()),
            image: image(1, 1, &[1, 2, 3]),
            starts: 1,
            min_racks: 1,
        };
        for node in [2, 3] {
            cluster.check_replica(node, view(Role::Follower, 8, 10, 10)).unwrap();
        }
        cluster.check_replica(1, view(leads(1, 0), 10, 10, 10)).unwrap();
        cluster
    }

    fn check_replica(&mut self, node: u32, view: ReplicaState) -> CheckResult {
        let process = ProcessId { host: HostId(node.into()), start: self.starts };
        let node = NodeId::new(node);
        let image = Some(&self.image);
        self.replicas.check_replica(&Observation {
            process,
            disk_health: DiskHealth::Intact,
            node,
            partition: PARTITION,
            view,
            image,
            min_isr: 2,
            min_racks: self.min_racks,
            rack_of: |node| Some(if node.get() < 3 { "a" } else { "b" }),
        })
    }

    fn elect(&mut self, leader: u32, epoch: u32, isr: &[u32]) {
        self.image = image(leader, epoch, isr);
    }
}

fn assert_violation(result: CheckResult, rule: &str) {
    let violation = result.unwrap_err();
    assert!(violation.starts_with(rule), "{violation}");
}

#[test]
fn a_watermark_above_the_storage_of_a_member_is_reported() {
    let mut cluster = Cluster::new();
    cluster.check_replica(1, view(leads(1, 0), 10, 15, 15)).unwrap();
    cluster.check_replica(2, view(Role::Follower, 8, 15, 12)).unwrap();
    cluster.check_replica(3, view(Role::Follower, 8, 15, 15)).unwrap();
    assert_violation(cluster.check_replica(1, view(leads(1, 0), 13, 15, 15)), "committed on every member");
    cluster.check_replica(1, view(leads(1, 0), 15, 15, 15)).unwrap_err();
    cluster.elect(1, 1, &[1, 3]);
    cluster.check_replica(1, view(leads(1, 0), 15, 16, 15)).unwrap();
}

#[test]
fn a_watermark_above_the_leader_s_own_storage_or_that_of_too_few_is_reported() {
    let mut cluster = Cluster::new();
    cluster.check_replica(1, view(leads(1, 0), 10, 15, 12)).unwrap();
    for node in [2, 3] {
        cluster.check_replica(node, view(Role::Follower, 8, 15, 15)).unwrap();
    }
    assert_violation(cluster.check_replica(1, view(leads(1, 0), 13, 15, 12)), "committed on every member");
    let mut cluster = Cluster::new();
    cluster.elect(1, 1, &[1]);
    assert_violation(cluster.check_replica(1, view(leads(1, 0), 12, 12, 12)), "stable storage");
}

#[test]
fn a_commit_in_too_few_racks_is_reported() {
    let commit_with = |follower| {
        let mut cluster = Cluster { min_racks: 2, ..Cluster::new() };
        cluster.elect(1, 1, &[1, follower]);
        cluster.check_replica(follower, view(Role::Follower, 10, 12, 12)).unwrap();
        cluster.check_replica(1, view(leads(1, 0), 12, 12, 12))
    };
    commit_with(3).unwrap();
    assert_violation(commit_with(2), "racks");
}

#[test]
fn offsets_that_decrease_within_a_process_are_reported() {
    assert_violation(Cluster::new().check_replica(2, view(Role::Follower, 7, 10, 10)), "watermark kept");
    assert_violation(Cluster::new().check_replica(1, view(leads(1, 0), 9, 10, 10)), "watermark kept");
    assert_violation(Cluster::new().check_replica(2, view(Role::Follower, 8, 10, 11)), "watermark");
    let mut cluster = Cluster::new();
    cluster.check_replica(1, view(leads(1, 0), 10, 12, 12)).unwrap();
    assert_violation(cluster.check_replica(1, view(leads(1, 0), 10, 11, 11)), "leader's log end");
    cluster.check_replica(2, view(Role::Follower, 8, 9, 9)).unwrap();
}

#[test]
fn an_empty_follower_goes_back_only_to_the_first_batch_and_outside_the_isr_and_elr() {
    let empty_at = |offset| ReplicaState {
        log_start: Offset::new(offset),
        ..view(Role::Follower, offset, offset, offset)
    };
    let restart = |image, from, to| {
        let mut cluster = Cluster { image, ..Cluster::new() };
        cluster.replicas.first_batches.insert((PARTITION, Offset::new(6)));
        cluster.check_replica(3, from).unwrap();
        cluster.check_replica(3, empty_at(to))
    };
    let outside = || image(1, 1, &[1]);
    restart(outside(), empty_at(8), 6).unwrap();
    assert_violation(restart(outside(), empty_at(8), 7), "watermark kept");
    assert_violation(restart(outside(), view(Role::Follower, 8, 8, 8), 6), "watermark kept");
    assert_violation(restart(image(1, 1, &[1, 3]), empty_at(8), 6), "watermark kept");
    let eligible = PartitionImage { elr: vec![NodeId::new(3)], ..outside() };
    assert_violation(restart(eligible, empty_at(8), 6), "watermark kept");
}

#[test]
fn what_was_durable_and_is_gone_after_a_crash_is_reported() {
    let mut cluster = Cluster::new();
    cluster.starts = 2;
    assert_violation(cluster.check_replica(1, view(Role::Follower, 0, 9, 9)), "stable storage");
    let mut cluster = Cluster::new();
    cluster.starts = 2;
    cluster.check_replica(2, view(Role::Follower, 0, 8, 8)).unwrap();
    assert_violation(cluster.check_replica(3, view(Role::Follower, 0, 7, 7)), "stable storage");
    let mut cluster = Cluster::new();
    cluster.starts = 2;
    cluster.image.emptied = vec![NodeId::new(3)];
    cluster.check_replica(3, view(Role::Follower, 0, 0, 0)).unwrap();
}

#[test]
fn a_leader_without_what_was_committed_or_seen_by_clients_is_reported() {
    let mut cluster = Cluster::new();
    cluster.elect(2, 2, &[2, 3]);
    cluster.check_replica(2, view(leads(2, 10), 8, 10, 10)).unwrap();
    assert_violation(cluster.check_replica(2, view(leads(2, 8), 9, 10, 10)), "watermark");
    let mut cluster = Cluster::new();
    cluster.elect(2, 2, &[2, 3]);
    assert_violation(cluster.check_replica(2, view(leads(2, 9), 8, 9, 9)), "committed records");
    let mut cluster = Cluster::new();
    cluster.replicas.client_watermarks.observe(PARTITION, Offset::new(11));
    cluster.elect(2, 2, &[2, 3]);
    assert_violation(cluster.check_replica(2, view(leads(2, 10), 10, 10, 10)), "committed records");
    let mut zombie = Cluster::new();
    zombie.elect(2, 2, &[2, 3]);
    zombie.replicas.client_watermarks.observe(PARTITION, Offset::new(11));
    zombie.check_replica(1, view(leads(1, 0), 10, 11, 11)).unwrap();
}

#[test]
fn what_was_committed_before_need_not_be_counted_again_and_what_comes_after_is() {
    let mut cluster = Cluster::new();
    cluster.check_replica(2, view(Role::Follower, 10, 10, 10)).unwrap();
    cluster.starts = 2;
    cluster.image.emptied = vec![NodeId::new(1), NodeId::new(3)];
    for discarded in [1, 3] {
        cluster.check_replica(discarded, view(Role::Follower, 0, 0, 0)).unwrap();
    }
    cluster.elect(2, 2, &[2]);
    cluster.check_replica(2, view(leads(2, 10), 10, 12, 12)).unwrap();
    assert_violation(cluster.check_replica(2, view(leads(2, 10), 12, 12, 12)), "stable storage");
}

#[test]
fn a_new_isr_member_with_less_than_is_committed_is_reported() {
    let mut cluster = Cluster::new();
    cluster.check_replica(3, view(Role::Follower, 8, 10, 9)).unwrap();
    let check_isr_joins = |cluster: &Cluster, isr: &[u32]| {
        cluster.replicas.check_isr_joins(PARTITION, &image(1, 1, &[1, 2]), &image(1, 1, isr))
    };
    assert_violation(check_isr_joins(&cluster, &[1, 2, 3]), "new member");
    check_isr_joins(&cluster, &[1, 2]).unwrap();
    cluster.check_replica(3, view(Role::Follower, 8, 10, 10)).unwrap();
    check_isr_joins(&cluster, &[1, 2, 3]).unwrap();
}

#[test]
fn what_a_replica_acknowledged_counts_after_it_was_discarded() {
    let mut cluster = Cluster::new();
    cluster.check_replica(1, view(leads(1, 0), 10, 15, 15)).unwrap();
    cluster.check_replica(2, view(Role::Follower, 10, 15, 15)).unwrap();
    cluster.elect(1, 1, &[1]);
    cluster.starts = 2;
    cluster.image.emptied = vec![NodeId::new(2)];
    cluster.check_replica(2, view(Role::Follower, 0, 0, 0)).unwrap();
    cluster.check_replica(1, view(leads(1, 0), 15, 16, 16)).unwrap();
    assert_violation(cluster.check_replica(1, view(leads(1, 0), 16, 16, 16)), "stable storage");
}
