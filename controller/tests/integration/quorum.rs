//! Controllers as a quorum: forming, failing over, restarting, replaced disks, changed voters, snapshots.

use std::time::{Duration, Instant};

use vltava_controller::{ConfiguredVoter, ControllerSettings};
use vltava_model::ClusterId;
use vltava_proto::v1::*;

use crate::harness::{Cluster, FakeBroker, Proxy, WithConfigs, settings, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_forms_fails_over_and_restarts_without_loss() {
    let mut cluster = Cluster::start(3, settings()).await;
    let broker = FakeBroker::start(10, 1, cluster.addresses());
    let epoch = broker.active().await.epoch;
    let first = cluster.create_topic("first", 3).await;
    assert_eq!(first.partition_count, 3);
    cluster.wait_until_settled().await;

    let active = cluster.active().await;
    cluster.kill(active).await;
    cluster.create_topic("second", 1).await;
    assert_ne!(cluster.active().await, active);
    let again = broker.until("the broker has both topics", |view| view.image.topic_count() == 2).await;
    assert_eq!(again.epoch, epoch, "the same process keeps its epoch");
    assert_eq!(again.snapshots, 0, "it lagged a little only");

    cluster.run(active).await.unwrap();
    cluster.wait_until_settled().await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        cluster.run(id).await.unwrap();
    }
    cluster.create_topic("third", 1).await;
    cluster.wait_until_settled().await;
    for id in 1..=3 {
        assert_eq!(cluster.handle(id).unwrap().published().image().topic_count(), 3, "node {id}");
    }
    broker.active().await;
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_controller_alone_is_a_quorum() {
    let mut cluster = Cluster::prepare(1, settings());
    cluster.cluster_id = Some(ClusterId::new(0xc1));
    cluster.run(1).await.unwrap();
    assert_eq!(cluster.active().await, 1);
    assert!(cluster.handle(1).unwrap().is_ready());
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("alone", 1).await;
    cluster.node(1).handle.take().unwrap().shutdown().await;
    cluster.run(1).await.unwrap();
    cluster.active().await;
    let image = cluster.handle(1).unwrap().published().image();
    assert!(image.topic_named("alone").is_some());
    assert_eq!(image.cluster_id(), Some(ClusterId::new(0xc1)));
    cluster.assert_no_fatal_errors();

    cluster.kill(1).await;
    cluster.cluster_id = Some(ClusterId::new(0xc2));
    cluster.run(1).await.unwrap();
    until("it dies of the wrong cluster id", async || {
        let fatal_errors = cluster.fatal_errors.lock().unwrap();
        fatal_errors.iter().any(|why| why.contains("cluster.id")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_forms_until_all_voters_are_there() {
    let mut cluster = Cluster::prepare(3, settings());
    cluster.run(1).await.unwrap();
    cluster.run(2).await.unwrap();
    let waited = Instant::now();
    until("some time passes", async || (waited.elapsed() > Duration::from_secs(2)).then_some(())).await;
    for id in [1, 2] {
        let handle = cluster.handle(id).unwrap();
        assert_eq!(handle.metrics().last_log_index, None, "node {id} formed something");
        assert!(!handle.is_ready());
    }
    cluster.cluster_id = Some(ClusterId::new(0xc3));
    cluster.run(3).await.unwrap();
    cluster.wait_until_settled().await;
    let image = cluster.handle(1).unwrap().published().image();
    assert_eq!(image.cluster_id(), Some(ClusterId::new(0xc3)), "one voter's `cluster.id` is the cluster's");
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_disk_does_not_vote_until_it_is_added_again() {
    let mut cluster = Cluster::start(3, settings().with_configs(&[("self.healing.mode", "advise")])).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("kept", 1).await;
    let active = cluster.active().await;
    let wiped = (1..=3).find(|id| *id != active).unwrap();
    let other = (1..=3).find(|id| *id != active && *id != wiped).unwrap();
    let before = cluster.handle(wiped).unwrap().directory_id();
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    cluster.run(wiped).await.unwrap();
    let after = cluster.handle(wiped).unwrap().directory_id();
    assert_ne!(after, before);

    // If it voted, it and one more would be a quorum of the three.
    cluster.kill(other).await;
    until("the leader notices that it has no quorum", async || {
        (!cluster.handle(active).unwrap().metrics().is_active).then_some(())
    })
    .await;
    assert_eq!(cluster.handle(wiped).unwrap().metrics().last_log_index, None);
    cluster.run(other).await.unwrap();

    let address = cluster.node(wiped).address.to_string();
    let add = AddVoterRequest { node_id: wiped, address: address.clone() };
    let error = cluster.admin().await.add_voter(add.clone()).await.unwrap_err();
    assert!(error.message().starts_with("DUPLICATE_VOTER"), "{error}");
    let directory_id = before.to_wire();
    let remove = RemoveVoterRequest { node_id: wiped, directory_id };
    cluster.admin().await.remove_voter(remove.clone()).await.unwrap();
    let error = cluster.admin().await.remove_voter(remove).await.unwrap_err();
    assert!(error.message().starts_with("VOTER_NOT_FOUND"), "{error}");
    let added = cluster.admin().await.add_voter(add).await.unwrap().into_inner();
    assert_eq!(added.directory_id, after.to_bytes()[..]);
    cluster.wait_until_settled().await;

    let quorum = cluster.admin().await.describe_quorum(DescribeQuorumRequest {}).await.unwrap().into_inner();
    assert_eq!((quorum.voters.len(), quorum.observers.len()), (3, 0), "{quorum:?}");
    let voter = quorum.voters.iter().find(|voter| voter.id == wiped).unwrap();
    assert_eq!((&voter.directory_id[..], &voter.address), (&after.to_bytes()[..], &address));
    // Now its vote counts.
    cluster.kill(other).await;
    cluster.create_topic("with-the-new-disk", 1).await;
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_are_added_and_removed_the_active_one_too() {
    let mut cluster = Cluster::start(3, settings()).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("first", 1).await;
    cluster.add_node(4);
    cluster.run(4).await.unwrap();
    let address = cluster.node(4).address.to_string();
    let wrong = AddVoterRequest { node_id: 5, address: address.clone() };
    let error = cluster.admin().await.add_voter(wrong).await.unwrap_err();
    assert!(error.message().contains("node 4 answers"), "{error}");
    cluster.admin().await.add_voter(AddVoterRequest { node_id: 4, address }).await.unwrap();

    let active = cluster.active().await;
    let remove = RemoveVoterRequest { node_id: active, ..RemoveVoterRequest::default() };
    cluster.admin().await.remove_voter(remove.clone()).await.unwrap();
    let next = until("another is active", async || {
        let next = cluster.active().await;
        (next != active).then_some(next)
    })
    .await;
    cluster.create_topic("second", 1).await;
    // It has no vote, but continues as an observer: it is ready, also after a restart.
    wait_until_following(&cluster, active, 2).await;
    cluster.kill(active).await;
    cluster.create_topic("third", 1).await;
    cluster.run(active).await.unwrap();
    wait_until_following(&cluster, active, 3).await;
    let quorum = cluster.admin().await.describe_quorum(DescribeQuorumRequest {}).await.unwrap().into_inner();
    assert_eq!(quorum.observers.iter().map(|observer| observer.id).collect::<Vec<_>>(), [active]);
    cluster.kill(active).await;
    cluster.admin().await.remove_voter(remove.clone()).await.unwrap();
    let error = cluster.admin().await.remove_voter(remove).await.unwrap_err();
    assert!(error.message().starts_with("VOTER_NOT_FOUND"), "{error}");
    let quorum = cluster.admin().await.describe_quorum(DescribeQuorumRequest {}).await.unwrap().into_inner();
    let mut voters: Vec<u32> = quorum.voters.iter().map(|voter| voter.id).collect();
    voters.sort_unstable();
    let expected: Vec<u32> = (1..=4).filter(|id| *id != active).collect();
    assert_eq!(voters, expected);
    assert_eq!((quorum.leader_id, quorum.observers.len()), (Some(next), 0));
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_leader_does_not_add_itself_before_it_steps_down() {
    let cluster = Cluster::start(3, settings()).await;
    cluster.wait_until_settled().await;
    let removed = cluster.active().await;
    let mut admin = cluster.admin_of(removed);
    let address = cluster.addresses()[removed as usize - 1].to_string();
    admin
        .remove_voter(RemoveVoterRequest { node_id: removed, ..RemoveVoterRequest::default() })
        .await
        .unwrap();
    let error = admin.add_voter(AddVoterRequest { node_id: removed, address }).await.unwrap_err();
    assert!(error.message().starts_with("NOT_CONTROLLER"), "{error}");
    until("another is active", async || (cluster.active().await != removed).then_some(())).await;
    cluster.assert_no_fatal_errors();
}

async fn wait_until_following(cluster: &Cluster, id: u32, topics: usize) {
    until("the observer follows", async || {
        let handle = cluster.handle(id).unwrap();
        (handle.is_ready() && handle.published().image().topic_count() == topics).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_joiner_gets_a_snapshot() {
    let small =
        ControllerSettings { records_between_snapshots: 20, entries_kept: 5, feed_bytes: 1, ..settings() };
    let mut cluster = Cluster::start(3, small).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    for i in 0..60 {
        cluster.create_topic(&format!("t{i}"), 1).await;
    }
    let late = FakeBroker::start(11, 2, cluster.addresses());
    let view = late.until("the late broker has it all", |view| view.image.topic_count() == 60).await;
    assert!(view.snapshots > 0, "the feed does not keep so many records");

    cluster.add_node(4);
    cluster.run(4).await.unwrap();
    let address = cluster.node(4).address.to_string();
    cluster.admin().await.add_voter(AddVoterRequest { node_id: 4, address }).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(cluster.handle(4).unwrap().published().image().topic_count(), 60);
    cluster.kill(4).await;
    cluster.run(4).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(cluster.handle(4).unwrap().published().image().topic_count(), 60);
    let logs = std::fs::read_dir(cluster.node(4).directory.path().join("metadata/snapshots")).unwrap();
    assert!(logs.count() > 0);
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; see .ci/test-tiers"]
async fn a_snapshot_arrives_over_a_link_that_keeps_breaking() {
    // A little more than one chunk.
    const BYTE_LIMIT: u64 = 1_200_000;
    let small = ControllerSettings { records_between_snapshots: 20, entries_kept: 0, ..settings() };
    let mut cluster = Cluster::start(1, small).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    // Each topic triggers a snapshot, which purges the log up to the previous one.
    for i in 0..4 {
        cluster.create_topic(&format!("t{i}"), 10_000).await;
    }
    let folder = cluster.node(1).directory.path().join("metadata/snapshots");
    until("the snapshot is more than one connection carries", async || {
        let mut sizes =
            std::fs::read_dir(&folder).ok()?.flat_map(|file| file?.metadata()).map(|file| file.len());
        sizes.any(|size| size > BYTE_LIMIT).then_some(())
    })
    .await;
    cluster.add_node(2);
    let proxy = Proxy::start(cluster.node(2).address).await;
    proxy.byte_limit.send_replace(BYTE_LIMIT);
    let address = proxy.address.to_string();
    cluster.node(2).proxy = Some(proxy);
    cluster.run(2).await.unwrap();
    cluster.admin().await.add_voter(AddVoterRequest { node_id: 2, address }).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(cluster.handle(2).unwrap().published().image().partition_count(), 40_000);
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_snapshot_is_sent_in_parts() {
    let cluster = Cluster::start(1, ControllerSettings { feed_bytes: 1, ..settings() }).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("large", 4_500).await;
    let late = FakeBroker::start(11, 2, cluster.addresses());
    let view = late.active().await;
    assert_eq!((view.snapshot_parts, view.image.partition_count()), (3, 4_500));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_due_after_many_records_in_few_entries() {
    let mut cluster =
        Cluster::start(1, ControllerSettings { records_between_snapshots: 500, ..settings() }).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    let folder = cluster.node(1).directory.path().join("metadata/snapshots");
    let has_snapshot = || std::fs::read_dir(&folder).is_ok_and(|mut files| files.next().is_some());
    cluster.create_topic("small", 1).await;
    assert!(!has_snapshot());
    cluster.create_topic("large", 600).await;
    until("a snapshot is written", async || has_snapshot().then_some(())).await;
    assert!(cluster.handle(1).unwrap().metrics().last_log_index.unwrap() < 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_serves_nobody() {
    let mut cluster = Cluster::start(3, settings()).await;
    let broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("before", 1).await;
    broker.active().await;
    let active = cluster.active().await;
    let others: Vec<u32> = (1..=3).filter(|id| *id != active).collect();
    for id in &others {
        cluster.kill(*id).await;
    }
    until("it is no longer active", async || {
        (!cluster.handle(active).unwrap().metrics().is_active).then_some(())
    })
    .await;
    assert!(!cluster.handle(active).unwrap().is_ready());
    broker.until("the session ended", |view| view.last_error.contains("NOT_CONTROLLER")).await;
    let error = cluster.admin_of(active).describe_cluster(DescribeClusterRequest {}).await.unwrap_err();
    let detail = vltava_proto::status::detail_of(&error);
    assert_eq!((detail.name.as_str(), detail.leader_id), ("NOT_CONTROLLER", None));
    let sessions = broker.view.borrow().sessions;

    cluster.run(others[0]).await.unwrap();
    cluster.create_topic("after", 1).await;
    broker
        .until("the broker is back", |view| view.sessions > sessions && view.image.topic_count() == 2)
        .await;
    broker.active().await;
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_voter_does_not_depose_the_leader() {
    let mut cluster = Cluster::start_behind_proxies(3, settings()).await;
    cluster.wait_until_settled().await;
    let active = cluster.active().await;
    let cut = (1..=3).find(|id| *id != active).unwrap();
    let term = cluster.handle(active).unwrap().metrics().term;
    cluster.node(cut).proxy.as_ref().unwrap().cut.send_replace(true);
    until("it hears of no leader", async || (!cluster.handle(cut).unwrap().is_ready()).then_some(())).await;
    // It can still reach the others: if it started an election, it would depose the leader.
    let waited = Instant::now();
    until("several election timeouts", async || {
        assert!(cluster.handle(active).unwrap().metrics().is_active);
        (waited.elapsed() > settings().election_timeout * 4).then_some(())
    })
    .await;
    let _broker = FakeBroker::start(10, 1, vec![cluster.node(active).address]);
    cluster.node(cut).proxy.as_ref().unwrap().cut.send_replace(false);
    until("it follows again", async || cluster.handle(cut).unwrap().is_ready().then_some(())).await;
    cluster.wait_until_settled().await;
    for id in 1..=3 {
        assert_eq!(cluster.handle(id).unwrap().metrics().term, term, "node {id}");
    }
    cluster.assert_no_fatal_errors();
}

/// Pre-vote responses describe the past. Here they take so long that another leader is elected meanwhile. An
/// election based on them would depose that leader, which would do the same in turn, and nothing would ever
/// be committed.
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_pre_vote_does_not_depose_a_new_leader() {
    const KILLS: u64 = 3;
    let slow = ControllerSettings {
        heartbeat_interval: Duration::from_millis(250),
        election_timeout: Duration::from_millis(1_000),
        ..settings()
    };
    let latency = slow.heartbeat_interval * 3 / 5;
    let election_timeout = slow.election_timeout;
    let mut cluster = Cluster::start_behind_proxies(5, slow).await;
    cluster.wait_until_settled().await;
    for node in &cluster.nodes {
        node.proxy.as_ref().unwrap().delay.send_replace(latency);
    }
    let mut terms = Vec::new();
    for _ in 0..KILLS {
        cluster.wait_until_settled().await;
        let active = cluster.active().await;
        let before = cluster.handle(active).unwrap().metrics().term;
        cluster.kill(active).await;
        let next = cluster.active().await;
        // It stays the leader: a competing candidate would have deposed it by now.
        let waited = Instant::now();
        until("several election timeouts", async || (waited.elapsed() > election_timeout * 2).then_some(()))
            .await;
        let after = cluster.active().await;
        let term = cluster.handle(after).unwrap().metrics().term;
        println!(
            "{active} was killed in term {before}: {next} was active next, {after} in term {term} stayed"
        );
        terms.push(term - before);
        cluster.run(active).await.unwrap();
    }
    // One term for each election, and a few more for split votes. Each deposed leader costs another term.
    let is_stable = terms.iter().sum::<u64>() <= 2 * KILLS || terms.contains(&1);
    assert!(is_stable, "terms for each election: {terms:?}");
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn querying_the_log_end_starts_no_election() {
    let mut cluster = Cluster::start(3, settings()).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("a", 1).await;
    cluster.wait_until_settled().await;
    let active = cluster.active().await;
    let behind = (1..=3).find(|id| *id != active).unwrap();
    let term = cluster.handle(active).unwrap().metrics().term;
    let before = cluster.log_end_of(behind).await;
    assert!(before.term == term && before.index > 0, "{before:?}");
    cluster.kill(behind).await;
    cluster.create_topic("b", 1).await;
    let after = cluster.log_end_of(active).await;
    assert!(after.term == term && after.index > before.index, "{after:?} after {before:?}");
    cluster.run(behind).await.unwrap();
    cluster.wait_until_settled().await;
    until("it has caught up", async || (cluster.log_end_of(behind).await == after).then_some(())).await;
    assert_eq!(cluster.handle(active).unwrap().metrics().term, term);
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn five_controllers_lose_two_and_keep_everything() {
    let mut cluster = Cluster::start(5, settings()).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    for round in 0..3 {
        cluster.create_topic(&format!("a{round}"), 1).await;
        let first = cluster.active().await;
        cluster.kill(first).await;
        let second = cluster.active().await;
        cluster.kill(second).await;
        cluster.create_topic(&format!("b{round}"), 1).await;
        cluster.run(first).await.unwrap();
        cluster.run(second).await.unwrap();
    }
    cluster.wait_until_settled().await;
    for id in 1..=5 {
        assert_eq!(cluster.handle(id).unwrap().published().image().topic_count(), 6, "node {id}");
    }
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_whose_log_is_gone_does_not_start() {
    let mut cluster = Cluster::start(1, settings()).await;
    cluster.active().await;
    cluster.kill(1).await;
    let directory = cluster.node(1).directory.path().join("metadata");
    let aside = cluster.node(1).directory.path().join("aside");
    // All but the identity.
    std::fs::rename(&directory, &aside).unwrap();
    std::fs::create_dir(&directory).unwrap();
    std::fs::copy(aside.join("identity"), directory.join("identity")).unwrap();
    let error = cluster.run(1).await.unwrap_err().to_string();
    assert!(error.contains("its Raft log is gone") && error.contains("vltava quorum remove"), "{error}");
    // All but the log.
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::rename(&aside, &directory).unwrap();
    std::fs::remove_file(directory.join("identity")).unwrap();
    let error = cluster.run(1).await.unwrap_err().to_string();
    assert!(error.contains("its identity file is gone"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_works_repeatedly_with_default_settings() {
    let mut cluster = Cluster::start(3, ControllerSettings::default()).await;
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("before", 1).await;
    let mut took = Vec::new();
    for round in 0..5 {
        cluster.wait_until_settled().await;
        let active = cluster.active().await;
        let killed = Instant::now();
        cluster.kill(active).await;
        cluster.create_topic(&format!("t{round}"), 1).await;
        took.push(killed.elapsed());
        cluster.run(active).await.unwrap();
    }
    println!("failovers took {took:?}");
    cluster.assert_no_fatal_errors();
}

/// Waits until the membership has every running node at its address.
async fn wait_for_corrected_addresses(cluster: &Cluster) {
    until("the membership has the right addresses", async || {
        let quorum = cluster.admin().await.describe_quorum(DescribeQuorumRequest {}).await.ok()?.into_inner();
        let is_right = |voter: &QuorumReplica| {
            cluster.nodes.iter().any(|node| node.id == voter.id && node.address.to_string() == voter.address)
        };
        quorum.voters.iter().all(is_right).then_some(())
    })
    .await;
}

/// Node 4 was added later: no config file names it. Meanwhile, another cluster's controller with the same
/// node id listens at an old address.
#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_comes_back_when_all_addresses_changed_at_once() {
    let mut cluster = Cluster::start(3, settings()).await;
    cluster.add_node(4);
    cluster.run(4).await.unwrap();
    let address = cluster.node(4).address.to_string();
    cluster.admin().await.add_voter(AddVoterRequest { node_id: 4, address }).await.unwrap();
    cluster.wait_until_settled().await;
    for id in 1..=4 {
        cluster.kill(id).await;
    }
    let mut other_cluster = Cluster::prepare(1, settings());
    other_cluster.node(1).address = cluster.node(1).address;
    other_cluster.voters[0].address = cluster.node(1).address.to_string();
    other_cluster.run(1).await.unwrap();
    let other_term = async |other_cluster: &Cluster| {
        other_cluster.active().await;
        other_cluster.handle(1).unwrap().metrics().term
    };
    let before = other_term(&other_cluster).await;

    for id in 1..=4 {
        cluster.move_node(id);
    }
    for id in 1..=4 {
        cluster.run(id).await.unwrap();
    }
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("after", 1).await;
    cluster.wait_until_settled().await;
    wait_for_corrected_addresses(&cluster).await;
    assert_eq!(other_term(&other_cluster).await, before, "the other cluster was disturbed");
    cluster.assert_no_fatal_errors();
    other_cluster.assert_no_fatal_errors();
}

/// All config files have all new addresses from the beginning, and running nodes still use the old ones.
#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_survives_a_rolling_change_of_addresses() {
    let mut cluster = Cluster::start(3, settings()).await;
    let old: Vec<_> = cluster.addresses();
    for id in 1..=3 {
        cluster.kill(id).await;
        cluster.move_node(id);
    }
    let new = cluster.addresses();
    // The old cluster again, with the new config files beside it.
    let voters = std::mem::take(&mut cluster.voters);
    cluster.voters = voters
        .iter()
        .zip(&old)
        .map(|(voter, old)| ConfiguredVoter { address: old.to_string(), ..voter.clone() })
        .collect();
    for id in 1..=3 {
        cluster.node(id).address = old[id as usize - 1];
        cluster.run(id).await.unwrap();
    }
    cluster.wait_until_settled().await;
    cluster.voters = voters;
    for id in 1..=3 {
        cluster.kill(id).await;
        cluster.node(id).address = new[id as usize - 1];
        cluster.run(id).await.unwrap();
        until("it hears the leader", async || cluster.handle(id).unwrap().is_ready().then_some(())).await;
        wait_for_corrected_addresses(&cluster).await;
        cluster.wait_until_settled().await;
    }
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("after", 1).await;
    cluster.assert_no_fatal_errors();
}

/// With the default settings, each response takes longer than the heartbeat interval.
#[tokio::test(flavor = "multi_thread")]
async fn controllers_that_are_far_apart_form_a_quorum() {
    let settings = ControllerSettings::default();
    let latency = Duration::from_millis(240);
    assert!(latency > settings.heartbeat_interval);
    let election_timeout = settings.election_timeout;
    let mut cluster = Cluster::prepare(3, settings);
    cluster.add_proxies().await;
    for node in &cluster.nodes {
        node.proxy.as_ref().unwrap().delay.send_replace(latency);
    }
    for id in 1..=3 {
        cluster.run(id).await.unwrap();
    }
    let _broker = FakeBroker::start(10, 1, cluster.addresses());
    cluster.create_topic("far", 1).await;
    cluster.wait_until_settled().await;
    let active = cluster.active().await;
    let term = cluster.handle(active).unwrap().metrics().term;
    let waited = Instant::now();
    until("several election timeouts", async || (waited.elapsed() > election_timeout * 4).then_some(()))
        .await;
    assert_eq!(cluster.handle(active).unwrap().metrics().term, term, "the leader stays");
    cluster.create_topic("again", 1).await;
    cluster.assert_no_fatal_errors();
}
