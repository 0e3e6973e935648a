//! A voter returns with an empty directory, and self-healing gives it the vote or says why it does not.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use vltava_controller::{ControllerHandle, ControllerSettings};
use vltava_model::{DirectoryId, ErrorCode, NodeId};
use vltava_proto::status::refusal_of;
use vltava_proto::v1::*;

use crate::brokers::{alter, alter_with_retries};
use crate::harness::{Cluster, DEADLINE, WithConfigs, settings, until};

/// Longer than a succession takes.
const OBSERVATION: Duration = Duration::from_secs(5);

/// A cluster in which a follower is stopped and has an empty disk.
struct EmptiedVoter {
    cluster: Cluster,
    id: u32,
    old: DirectoryId,
    /// The disk that is not in use.
    spare: TempDir,
}

impl EmptiedVoter {
    async fn of(mut cluster: Cluster) -> Self {
        cluster.wait_until_settled().await;
        let id = cluster.active().await % 3 + 1;
        let old = cluster.handle(id).unwrap().directory_id();
        cluster.kill(id).await;
        let mut voter = Self { cluster, id, old, spare: TempDir::new().unwrap() };
        voter.exchange_disks();
        voter
    }

    fn exchange_disks(&mut self) {
        std::mem::swap(&mut self.cluster.node(self.id).directory, &mut self.spare);
    }

    async fn start(&mut self) -> DirectoryId {
        self.cluster.run(self.id).await.unwrap();
        self.cluster.handle(self.id).unwrap().directory_id()
    }

    /// Also asserts that no controller sees a set of voters with a node missing or repeated.
    async fn wait_for_vote(&self, directory: DirectoryId) {
        let nodes: Vec<_> = self.cluster.voters.iter().map(|voter| voter.node).collect();
        until("all agree on the vote", async || {
            let running = self.cluster.nodes.iter().filter_map(|node| node.handle.as_ref());
            let views: Vec<_> = running.map(ControllerHandle::voter_sets).collect();
            for set in views.iter().flatten().filter(|set| !set.is_empty()) {
                assert_eq!(Vec::from_iter(set.iter().map(|(node, _)| *node)), nodes);
            }
            let voter = (NodeId::new(self.id), directory);
            views.iter().all(|sets| sets.len() == 1 && sets[0].contains(&voter)).then_some(())
        })
        .await;
        self.cluster.assert_no_fatal_errors();
    }

    async fn remove(&self, directory: DirectoryId) -> Result<(), String> {
        let request = RemoveVoterRequest { node_id: self.id, directory_id: directory.to_wire() };
        // With one voter down, a pause of either other one interrupts a write.
        let removed = until("a controller decides", async || {
            match self.cluster.admin().await.remove_voter(request.clone()).await {
                Err(status) if refusal_of(&status).code == ErrorCode::NotController => None,
                decided => Some(decided),
            }
        });
        removed.await.map(drop).map_err(|it| it.message().into())
    }

    async fn add(&self, node_id: u32) -> Result<(), String> {
        let address = self.cluster.addresses()[node_id as usize - 1].to_string();
        let added = self.cluster.admin().await.add_voter(AddVoterRequest { node_id, address }).await;
        added.map(drop).map_err(|it| it.message().into())
    }

    /// Leaves the earlier records only in snapshots, and forgets everything that is in memory.
    async fn restart_from_snapshots(&mut self) {
        for seconds in 1..=40 {
            let value = seconds.to_string();
            let configs = [("leader.imbalance.check.interval.seconds", value.as_str())];
            // With one voter down, a pause of either other one interrupts a write.
            alter_with_retries(&self.cluster, &configs).await;
        }
        let others: Vec<_> = (1..=3).filter(|id| *id != self.id).collect();
        for id in &others {
            let folder = self.cluster.node(*id).directory.path().join("metadata/snapshots");
            until("a snapshot", async || std::fs::read_dir(&folder).ok()?.next().map(drop)).await;
            self.cluster.kill(*id).await;
        }
        for id in others {
            self.cluster.run(id).await.unwrap();
        }
    }
}

fn frequent_snapshots() -> ControllerSettings {
    ControllerSettings { records_between_snapshots: 10, entries_kept: 2, ..settings() }
}

async fn leader(cluster: &Cluster) -> &ControllerHandle {
    cluster.handle(cluster.active().await).unwrap()
}

async fn observers(cluster: &Cluster) -> usize {
    let quorum = cluster.admin().await.describe_quorum(DescribeQuorumRequest {}).await;
    quorum.unwrap().into_inner().observers.len()
}

async fn wait_for_repair(cluster: &Cluster, state: RepairState, text: &str) {
    until(text, async || {
        let repairs = leader(cluster).await.healing()?.repairs;
        repairs.iter().any(|it| it.state() == state && it.description.contains(text)).then_some(())
    })
    .await;
}

async fn assert_gets_no_vote(cluster: &Cluster, directory: DirectoryId) {
    let started = Instant::now();
    until("the observation ends", async || {
        let sets = leader(cluster).await.voter_sets();
        assert!(sets.iter().flatten().all(|(_, id)| *id != directory), "{directory} votes");
        (started.elapsed() > OBSERVATION).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_voter_regains_its_vote_and_the_manual_procedure_still_succeeds() {
    let mut voter = EmptiedVoter::of(Cluster::start(3, settings()).await).await;
    let new = voter.start().await;
    let handle = voter.cluster.handle(voter.id).unwrap();
    until("it is ready", async || handle.is_ready().then_some(())).await;
    assert!(handle.voter_sets()[0].contains(&(NodeId::new(voter.id), new)), "it is ready without a vote");
    voter.wait_for_vote(new).await;
    let ended = until("the repair ends", async || {
        leader(&voter.cluster).await.healing().filter(|it| it.repairs.is_empty())?.recent.pop()
    })
    .await;
    assert_eq!((ended.kind(), ended.node_id), (RepairKind::EmptyVoter, Some(voter.id)));

    voter.remove(voter.old).await.unwrap();
    voter.wait_for_vote(new).await;
    voter.add(voter.id).await.unwrap();
    assert!(voter.remove(DirectoryId::new(7)).await.unwrap_err().starts_with("VOTER_NOT_FOUND"));
    let other = voter.id % 3 + 1;
    assert!(voter.add(other).await.unwrap_err().starts_with("DUPLICATE_VOTER"));
    voter.cluster.kill(other).await;
    // The write needs the new vote.
    alter_with_retries(&voter.cluster, &[("self.healing.mode", "off")]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn only_the_mode_on_admits_the_new_directory() {
    let off = settings().with_configs(&[("self.healing.mode", "off")]);
    let mut voter = EmptiedVoter::of(Cluster::start(3, off).await).await;
    let new = voter.start().await;
    assert_gets_no_vote(&voter.cluster, new).await;
    assert_eq!(until("a status", async || leader(&voter.cluster).await.healing()).await.repairs, []);
    alter(&voter.cluster, &[("self.healing.mode", "advise")]).await.unwrap();
    wait_for_repair(&voter.cluster, RepairState::Advised, &format!("--directory-id {}", voter.old)).await;
    assert_eq!(observers(&voter.cluster).await, 0);
    alter(&voter.cluster, &[("self.healing.mode", "on")]).await.unwrap();
    voter.wait_for_vote(new).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn the_old_disk_votes_again_only_under_a_new_directory_id() {
    let mut voter = EmptiedVoter::of(Cluster::start(3, frequent_snapshots()).await).await;
    voter.restart_from_snapshots().await;
    let new = voter.start().await;
    voter.wait_for_vote(new).await;
    voter.cluster.kill(voter.id).await;
    voter.restart_from_snapshots().await;
    voter.exchange_disks();
    let old = voter.start().await;
    wait_for_repair(&voter.cluster, RepairState::Running, "is back with its former directory").await;
    assert_gets_no_vote(&voter.cluster, old).await;

    let returned = voter.cluster.node(voter.id).handle.take().unwrap();
    tokio::time::timeout(DEADLINE, returned.retirement_due()).await.expect("it is told to start over");
    returned.retire().await.unwrap();
    let renewed = voter.start().await;
    assert_ne!(renewed, old);
    voter.wait_for_vote(renewed).await;
}

/// kafka#20859 and kafka#21025.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn removals_during_a_succession_outlast_snapshots() {
    let patient = frequent_snapshots().with_configs(&[("broker.session.timeout.ms", "60000")]);
    let mut voter = EmptiedVoter::of(Cluster::start(3, patient).await).await;
    let new = voter.start().await;
    wait_for_repair(&voter.cluster, RepairState::Delayed, "silent").await;
    voter.remove(new).await.unwrap();
    alter_with_retries(&voter.cluster, &[("broker.session.timeout.ms", "2000")]).await;
    voter.restart_from_snapshots().await;
    wait_for_repair(&voter.cluster, RepairState::Unsafe, "has lost its vote").await;

    voter.remove(voter.old).await.unwrap();
    voter.restart_from_snapshots().await;
    assert_gets_no_vote(&voter.cluster, new).await;
    voter.cluster.kill(voter.id).await;
    voter.exchange_disks();
    let old = voter.start().await;
    assert_gets_no_vote(&voter.cluster, old).await;
    assert_eq!(Vec::from_iter(leader(&voter.cluster).await.voter_sets().iter().map(BTreeSet::len)), [2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn a_second_process_and_an_unknown_address_are_reported() {
    let mut voter = EmptiedVoter::of(Cluster::start(3, settings()).await).await;
    let mut elsewhere = Cluster::prepare(3, settings());
    elsewhere.voters = voter.cluster.voters.clone();
    elsewhere.move_node(voter.id);
    elsewhere.run(voter.id).await.unwrap();
    wait_for_repair(&voter.cluster, RepairState::Unsafe, "neither the voter's address").await;

    let new = voter.start().await;
    wait_for_repair(&voter.cluster, RepairState::Unsafe, "Two processes").await;
    assert_gets_no_vote(&voter.cluster, new).await;
    elsewhere.kill(voter.id).await;
    voter.wait_for_vote(new).await;

    elsewhere.run(voter.id).await.unwrap();
    wait_for_repair(&voter.cluster, RepairState::Unsafe, &format!("The vote stays with {new}")).await;
}

/// The leader's last action before it dies.
#[derive(Clone, Copy, Debug)]
enum FailoverPoint {
    Nothing,
    Admitted,
    Retired,
    AppendedJoint,
    ReplicatedJoint,
    AppendedFinal,
}

async fn fail_over_at_every_step(count: u32) {
    use FailoverPoint::*;
    // A Raft request times out after one heartbeat interval, most of which the delay below would otherwise use up.
    let patient = || ControllerSettings {
        heartbeat_interval: Duration::from_millis(300),
        election_timeout: Duration::from_millis(1500),
        ..settings()
    };
    for point in [Nothing, Admitted, Retired, AppendedJoint, ReplicatedJoint, AppendedFinal] {
        let mut voter = EmptiedVoter::of(Cluster::start_behind_proxies(count, patient()).await).await;
        // Each step lasts long enough to be seen.
        for node in &voter.cluster.nodes {
            node.proxy.as_ref().unwrap().delay.send_replace(Duration::from_millis(70));
        }
        let new = voter.start().await;
        let identity = (NodeId::new(voter.id), new);
        let knows_swap = |it: &ControllerHandle| it.voter_sets().iter().any(|set| set.contains(&identity));
        until("the step", async || {
            let leader = leader(&voter.cluster).await;
            let is_reached = match point {
                Nothing => true,
                Admitted => observers(&voter.cluster).await == 1,
                Retired => !leader.published().image().healing().retired_voters.is_empty(),
                AppendedJoint => knows_swap(leader),
                ReplicatedJoint => knows_swap(voter.cluster.handle(voter.id).unwrap()),
                AppendedFinal => leader.voter_sets()[0].contains(&identity),
            };
            is_reached.then_some(())
        })
        .await;
        let active = voter.cluster.active().await;
        println!("{point:?}: {} sets of voters", leader(&voter.cluster).await.voter_sets().len());
        voter.cluster.kill(active).await;
        // Three voters have no majority without it.
        if count == 3 {
            voter.cluster.run(active).await.unwrap();
        }
        voter.wait_for_vote(new).await;
        assert_eq!(observers(&voter.cluster).await, 0);
        for handle in voter.cluster.nodes.iter_mut().filter_map(|node| node.handle.take()) {
            handle.kill().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn a_failover_at_any_step_leaves_three_voters() {
    fail_over_at_every_step(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn a_failover_at_any_step_leaves_five_voters() {
    fail_over_at_every_step(5).await;
}
