//! Clusters as they are asked about, and what is said of them.

mod bottlenecks;
mod clocks;
mod gray_failures;
mod healing;
mod machines;
mod racks;

use std::sync::Arc;

use vltava_proto::status;
use vltava_proto::v1::{
    AbandonedGroup, AwaitedReplica, BrokerCondition, BrokerLogDirs, BrokerMetadata, BrokerState,
    CertificateExpiry, ControllerCondition, DamagedReplica, DescribeClusterResponse, DescribeQuorumResponse,
    ErrorDetail, FillingDirectory, LevelRange, LogDir, NamedPartition, OverdueTransaction,
    PartitionDescription, PartitionMetadata, QuorumReplica, Reassignment, ReplicaObstacle, ThrottledClient,
    TopicDescription,
};

use super::snapshot::ConfigValues;
use super::stop::{PausePolicy, StopCheck};
use super::*;
use crate::moves::Moves;

const DAY_MS: i64 = 86_400_000;

fn partition(partition: u32, leader: Option<u32>, isr: &[u32]) -> PartitionDescription {
    let (replicas, isr) = (vec![1, 2, 3], isr.to_vec());
    let metadata = PartitionMetadata { partition, leader, replicas, isr, ..PartitionMetadata::default() };
    PartitionDescription { metadata: Some(metadata), ..PartitionDescription::default() }
}

fn condition(broker_id: u32) -> BrokerCondition {
    let levels = Some(LevelRange { lowest: 1, highest: 2 });
    BrokerCondition { broker_id, levels, ..BrokerCondition::default() }
}

/// A cluster of three nodes where all is well.
fn well() -> ClusterSnapshot {
    let voter = |id| QuorumReplica {
        id,
        address: format!("h:{id}"),
        directory_id: vec![id as u8; 16].into(),
        ..QuorumReplica::default()
    };
    let broker =
        |node_id| BrokerMetadata { node_id, state: BrokerState::Active.into(), ..BrokerMetadata::default() };
    let directory = LogDir { free_bytes: 10, min_free_bytes: 10, path: "/d".into(), ..LogDir::default() };
    ClusterSnapshot {
        quorum: Ok(DescribeQuorumResponse {
            leader_id: Some(1),
            voters: (1..=3).map(voter).collect(),
            ..DescribeQuorumResponse::default()
        }),
        cluster: Ok(DescribeClusterResponse {
            brokers: (1..=3).map(broker).collect(),
            features: [("metadata.version".to_owned(), 2)].into(),
            ..DescribeClusterResponse::default()
        }),
        topics: Ok(Arc::new(vec![TopicDescription {
            name: "t".into(),
            min_insync_replicas: Some(2),
            partitions: vec![partition(0, Some(1), &[1, 2, 3])],
            ..TopicDescription::default()
        }])),
        disks: Ok(vec![BrokerLogDirs { broker_id: 1, log_dirs: vec![directory], error: None }]),
        moves: Moves::default(),
        conditions: Ok((1..=3).map(condition).collect()),
        config: ConfigValues { voters: [1, 2, 3].into(), ..ConfigValues::default() },
        healing: None,
        now_ms: 1_000 * DAY_MS,
    }
}

impl ClusterSnapshot {
    fn conditions_mut(&mut self) -> &mut Vec<BrokerCondition> {
        self.conditions.as_mut().unwrap()
    }
}

fn snapshot_with(change: impl FnOnce(&mut ClusterSnapshot)) -> ClusterSnapshot {
    let mut snapshot = well();
    change(&mut snapshot);
    snapshot
}

fn topic(snapshot: &mut ClusterSnapshot) -> &mut TopicDescription {
    &mut Arc::make_mut(snapshot.topics.as_mut().unwrap())[0]
}

/// Node 3 is down, and everybody has noticed.
fn without_node_3(snapshot: &mut ClusterSnapshot) {
    snapshot.quorum.as_mut().unwrap().voters[2].silence = Some("Connection refused".into());
    snapshot.cluster.as_mut().unwrap().brokers[2].state = BrokerState::Fenced.into();
    topic(snapshot).partitions = vec![partition(0, Some(1), &[1, 2])];
}

/// The disk of node 2 was replaced, and nobody gave its vote to the new one.
fn new_disk(snapshot: &mut ClusterSnapshot) {
    snapshot.quorum.as_mut().unwrap().voters[1].answering_directory_id = vec![9; 16].into();
}

fn kinds(problems: &[Problem]) -> String {
    problems.iter().map(|problem| problem.kind).collect::<Vec<_>>().join(" ")
}

#[test]
fn all_is_well() {
    let health = Health::of(&well());
    assert!(health.healthy && health.warnings.is_empty(), "{health:?}");
    assert_eq!((health.active_controller, health.brokers), (Some(1), Some(Count { all: 3, healthy: 3 })));
    assert_eq!((health.state, health.nodes_that_may_fail), (State::Healthy, Some(1)));
    assert_eq!(health.clients, "clients can work: the partition accepts reads and writes");
    assert_eq!(health.redundancy, "one more node may fail, whichever it is");
}

#[test]
fn with_one_broker_down_it_says_that_clients_can_work_and_then_why_no_other_may_fail() {
    let health = Health::of(&snapshot_with(without_node_3));
    assert_eq!((health.state, health.healthy), (State::ReducedRedundancy, false));
    assert_eq!(
        (health.writable_partitions, health.partitions),
        (Some(1), Some(Count { all: 1, healthy: 0 }))
    );
    assert!(health.clients.starts_with("clients can work"), "{}", health.clients);
    assert_eq!(health.nodes_that_may_fail, Some(0));
    assert!(
        health.redundancy.starts_with("no other node may fail: 2 of 3 controllers"),
        "{}",
        health.redundancy
    );
    assert_eq!(kinds(&health.problems), "controller broker under-replicated", "the causes come first");
    let last = health.problems.last().unwrap();
    assert_eq!(last.what, "partitions have replicas that are not in sync, since broker 3 is away: t-0");
    assert_eq!(last.remedy, "to resolve this, start broker 3");
    // Three brokers can't give three replicas to two.
    assert!(!health.problems[1].remedy.contains("decommission"), "{health:?}");
    let spare = Health::of(&snapshot_with(|snapshot| {
        without_node_3(snapshot);
        let brokers = &mut snapshot.cluster.as_mut().unwrap().brokers;
        brokers.push(BrokerMetadata { node_id: 4, ..brokers[0].clone() });
    }));
    assert!(spare.problems[1].remedy.contains("`vltava brokers decommission 3`"), "{spare:?}");
}

#[test]
fn a_controller_whose_disk_was_replaced_has_no_vote_until_it_is_given_one() {
    let health = Health::of(&snapshot_with(new_disk));
    assert_eq!((health.state, health.nodes_that_may_fail), (State::ReducedRedundancy, Some(0)));
    assert_eq!(health.controllers, Some(Count { all: 3, healthy: 2 }));
    let remedy = &health.problems[0].remedy;
    let old = "02".repeat(16);
    assert!(remedy.contains(&format!("`vltava quorum remove 2 --directory-id {old}`")), "{remedy}");
    assert!(remedy.contains("`vltava quorum add 2@h:2`"), "{remedy}");
    // One that lacks much is no voter to rely on either.
    let behind = |lag| {
        let snapshot = snapshot_with(|snapshot| snapshot.quorum.as_mut().unwrap().voters[1].lag = Some(lag));
        Health::of(&snapshot).nodes_that_may_fail
    };
    assert_eq!((behind(1_000), behind(1_001)), (Some(1), Some(0)));
}

#[test]
fn a_node_may_stop_as_long_as_clients_do_not_notice() {
    let stop = |node, change: fn(&mut ClusterSnapshot), pauses| {
        let stop = StopCheck::of(&snapshot_with(change), &BTreeSet::from([node]), pauses).unwrap();
        assert_eq!(stop.may_stop, stop.obstacles.is_empty());
        let obstacles: Vec<_> = stop.obstacles.iter().map(|it| it.problem.clone()).collect();
        (kinds(&obstacles), stop.may_pass())
    };
    let (refused, none) = (PausePolicy::Refuse, || (String::new(), true));
    assert_eq!(stop(2, |_| {}, refused), none());
    assert_eq!(
        stop(1, new_disk, refused),
        ("quorum".into(), true),
        "two votes are left, and both are needed"
    );
    assert_eq!(stop(2, new_disk, refused), none(), "it has no vote that could be missed");
    assert_eq!(stop(1, without_node_3, refused), ("quorum under-min-isr".into(), true));
    assert_eq!(stop(3, without_node_3, refused), none());
    // No waiting helps where a topic has no replica to spare.
    let tight = |snapshot: &mut ClusterSnapshot| topic(snapshot).min_insync_replicas = Some(3);
    assert_eq!(stop(1, tight, refused), ("min-insync".into(), false));
    assert_eq!(stop(1, tight, PausePolicy::Accept), none());
    let single = |snapshot: &mut ClusterSnapshot| {
        snapshot.quorum.as_mut().unwrap().voters.truncate(1);
        topic(snapshot).partitions.clear();
    };
    assert_eq!(stop(1, single, refused), ("quorum".into(), false));
    assert_eq!(stop(1, single, PausePolicy::Accept), none());
    let stopping = |snapshot: &mut ClusterSnapshot| {
        snapshot.cluster.as_mut().unwrap().brokers[1].state = BrokerState::ShuttingDown.into();
    };
    assert_eq!((stop(1, stopping, refused), stop(2, stopping, refused)), (("broker".into(), true), none()));
    let lost = |snapshot: &mut ClusterSnapshot| snapshot.quorum.as_mut().unwrap().leader_id = None;
    assert_eq!(stop(1, lost, PausePolicy::Accept), ("quorum".into(), true));
    let secret = |snapshot: &mut ClusterSnapshot| {
        snapshot.topics = Err(ClientError::new(ErrorCode::ClusterAuthorizationFailed, "no"));
    };
    for pauses in [refused, PausePolicy::Accept] {
        assert_eq!(stop(1, secret, pauses), (FORBIDDEN.into(), false));
    }
    assert!(StopCheck::of(&well(), &[4].into(), refused).is_err());
}

#[test]
fn each_early_warning_has_its_command() {
    let warned = |change: fn(&mut ClusterSnapshot)| {
        let health = Health::of(&snapshot_with(change));
        assert!(health.healthy, "a warning is no problem: {health:?}");
        let [warning] = &health.warnings[..] else { panic!("{:?}", health.warnings) };
        assert!(!warning.refuses_requests && warning.remedy.contains('`'), "{warning:?}");
        format!("{}: {}", warning.kind, warning.what)
    };
    let fills = |snapshot: &mut ClusterSnapshot| {
        let filling = FillingDirectory { path: "/d".into(), full_in_seconds: 3 * 3_600 + 5 };
        snapshot.conditions_mut()[0].filling_directories.push(filling);
    };
    assert_eq!(
        warned(fills),
        "filling-disk: log directory /d of broker 1 will be full in 3 hours at the present rate"
    );
    let nearly_full = |snapshot: &mut ClusterSnapshot| {
        let directory = &mut snapshot.disks.as_mut().unwrap()[0].log_dirs[0];
        (directory.free_bytes, directory.total_bytes) = (10 + (32 << 20), 1 << 30);
    };
    assert_eq!(warned(nearly_full), "filling-disk: log directory /d of broker 1 has room for 32.00MiB more");
    let expires = |snapshot: &mut ClusterSnapshot| {
        let expiry = |listener: &str, days| CertificateExpiry {
            listener: listener.into(),
            expires_ms: snapshot.now_ms + days * DAY_MS + 1,
        };
        snapshot.conditions_mut()[1].certificates = vec![expiry("KAFKA", 29), expiry("HTTP", 31)];
    };
    assert_eq!(warned(expires), "certificate: the certificate of node 2 expires in 29 days: KAFKA");
    assert_eq!(
        warned(|snapshot| snapshot.conditions_mut()[2].clock_error_ms = -3 * 3_600_000),
        "clock: the clock of broker 3's machine is 3 hours behind the others'"
    );
    assert!(
        warned(|snapshot| snapshot.conditions_mut()[2].retention_hold = Some("it jumped".into()))
            .contains("it jumped")
    );
    let upgraded = |snapshot: &mut ClusterSnapshot| {
        snapshot
            .conditions_mut()
            .iter_mut()
            .for_each(|it| it.levels = Some(LevelRange { lowest: 1, highest: 3 }));
    };
    assert!(warned(upgraded).starts_with("upgrade: an upgrade is not finalized"));
    let half = |snapshot: &mut ClusterSnapshot| {
        snapshot.conditions_mut()[0].levels = Some(LevelRange { lowest: 1, highest: 3 })
    };
    assert!(warned(half).contains("brokers 2 and 3 can't support feature level 3"));
    assert!(warned(|snapshot| topic(snapshot).min_insync_replicas = Some(3)).starts_with("min-insync: "));
    let observer = |snapshot: &mut ClusterSnapshot| {
        let quorum = snapshot.quorum.as_mut().unwrap();
        quorum.observers.extend(quorum.voters.pop());
    };
    assert!(warned(observer).starts_with("no-vote: controller 3 has no vote"));
    assert!(
        warned(|snapshot| snapshot.cluster.as_mut().unwrap().brokers[1].is_drained = true)
            .starts_with("drained: broker 2 is")
    );
    let abandoned = |snapshot: &mut ClusterSnapshot| {
        let group = AbandonedGroup { group_id: "billing".into(), lag: 7, lag_ms: 900_000 };
        snapshot.conditions_mut()[0].abandoned_groups.push(group);
    };
    assert!(warned(abandoned).ends_with("by up to 15 minutes: billing"));
    let overdue = |snapshot: &mut ClusterSnapshot| {
        let open = OverdueTransaction { transactional_id: "pay".into(), open_ms: 90_000, timeout_ms: 60_000 };
        snapshot.conditions_mut()[0].overdue_transactions.push(open);
    };
    assert!(warned(overdue).starts_with("overdue-transaction: "));
    let throttled = |snapshot: &mut ClusterSnapshot| {
        let client = ThrottledClient { user: "alice".into(), client_id: "app".into(), wait_ms: 5 };
        snapshot.conditions_mut()[0].throttled_clients.push(client);
    };
    assert!(warned(throttled).ends_with("app of alice"));
}

#[test]
fn topics_without_a_replica_to_spare_are_named_where_that_can_be_changed() {
    let warned = |brokers: usize, replicas: &[u32], least: u32| {
        let health = Health::of(&snapshot_with(|snapshot| {
            snapshot.cluster.as_mut().unwrap().brokers.truncate(brokers);
            let topic = topic(snapshot);
            topic.min_insync_replicas = Some(least);
            topic.partitions = vec![partition(0, Some(1), replicas)];
            topic.partitions[0].metadata.as_mut().unwrap().replicas = replicas.to_vec();
        }));
        health.warnings.into_iter().map(|warning| warning.remedy).collect::<Vec<_>>().join(" ")
    };
    assert_eq!((warned(1, &[1], 1), warned(3, &[1, 2, 3], 2)), (String::new(), String::new()));
    assert!(warned(3, &[1], 1).contains("vltava topics alter t --replication-factor 3"));
    assert!(warned(3, &[1, 2], 2).contains("vltava topics alter t --replication-factor 3"));
    assert!(warned(2, &[1, 2], 2).contains("--topic t --add-config min.insync.replicas=1"));
}

#[test]
fn the_clusters_own_topics_are_to_have_as_many_replicas_as_set() {
    let with = |groups_replicas: usize, brokers: usize, replicas: &[u32]| {
        let snapshot = snapshot_with(|snapshot| {
            snapshot.config.groups_replicas = groups_replicas;
            snapshot.cluster.as_mut().unwrap().brokers.truncate(brokers);
            let mut partition = partition(0, Some(1), replicas);
            partition.metadata.as_mut().unwrap().replicas = replicas.to_vec();
            let (name, internal, partitions) = ("__consumer_offsets".into(), true, vec![partition]);
            let topic = TopicDescription { name, internal, partitions, ..Default::default() };
            Arc::make_mut(snapshot.topics.as_mut().unwrap()).push(topic);
        });
        let health = Health::of(&snapshot);
        assert!(health.healthy, "it does its work: {health:?}");
        assert!(health.warnings.iter().all(|warning| warning.what.starts_with("__consumer_offsets has")));
        health.warnings.len()
    };
    assert_eq!((with(3, 1, &[1]), with(3, 3, &[1, 2, 3]), with(1, 3, &[1])), (0, 0, 0));
    assert_eq!((with(3, 2, &[1]), with(3, 3, &[1, 2])), (1, 1));
}

#[test]
fn a_partition_on_its_way_is_well_as_long_as_it_has_as_many_replicas_in_sync_as_before() {
    let moving = |replicas: &[u32], isr: &[u32], obstacle: ReplicaObstacle| {
        let health = Health::of(&snapshot_with(|snapshot| {
            let at = topic(snapshot).partitions[0].metadata.as_mut().unwrap();
            (at.replicas, at.isr) = (replicas.to_vec(), isr.to_vec());
            snapshot.moves = Moves::from(vec![Reassignment {
                repair: vltava_proto::v1::RepairKind::Unspecified.into(),
                partition: Some(NamedPartition { topic: "t".into(), partition: 0 }),
                replicas: replicas.to_vec(),
                adding_replicas: vec![4, 5],
                removing_replicas: vec![1],
                awaited_replicas: vec![AwaitedReplica { broker_id: 4, obstacle: obstacle.into() }],
            }]);
        }));
        assert_eq!(health.moving_partitions, 1);
        let said: Vec<_> = health.problems.iter().chain(&health.warnings).cloned().collect();
        (health.healthy, kinds(&said))
    };
    let copying = ReplicaObstacle::Copying;
    assert_eq!(moving(&[2, 3, 4, 5, 1], &[1, 2, 3], copying), (true, String::new()));
    assert_eq!(moving(&[2, 3, 4, 5, 1], &[1, 2], copying), (false, "under-replicated".into()));
    assert_eq!(moving(&[4, 5, 1], &[1], copying), (true, String::new()), "min.insync.replicas is for later");
    let held_up = moving(&[2, 3, 4, 5, 1], &[1, 2, 3], ReplicaObstacle::BrokerDown);
    assert_eq!(held_up, (true, "held-up-move".into()));
}

#[test]
fn each_trouble_is_named_and_says_whether_requests_are_refused() {
    let said = |change: &dyn Fn(&mut ClusterSnapshot)| {
        let health = Health::of(&snapshot_with(change));
        assert!(!health.healthy);
        (kinds(&health.problems), health.state)
    };
    let with = |partition: PartitionDescription| {
        said(&move |snapshot| topic(snapshot).partitions.push(partition.clone()))
    };
    let (refused, reduced) = (State::RequestsRefused, State::ReducedRedundancy);
    assert_eq!(with(partition(1, None, &[])), ("leaderless".into(), refused));
    assert_eq!(with(partition(1, Some(1), &[1])), ("under-min-isr".into(), refused));
    assert_eq!(with(partition(1, Some(1), &[1, 2])), ("under-replicated".into(), reduced));
    let damaged_replicas = vec![DamagedReplica::default()];
    let damaged = PartitionDescription { damaged_replicas, ..partition(1, Some(1), &[1, 2, 3]) };
    assert_eq!(with(damaged), ("damaged".into(), reduced));
    let directory = |change: fn(&mut LogDir)| {
        said(&move |snapshot| change(&mut snapshot.disks.as_mut().unwrap()[0].log_dirs[0]))
    };
    assert_eq!(directory(|directory| directory.free_bytes = 9), ("full-disk".into(), refused), "it leads");
    assert_eq!(directory(|directory| directory.has_failed = true), ("failed-directory".into(), reduced));
    let away = || ClientError::from(status::detail(ErrorCode::BrokerNotAvailable, "no session"));
    let lost = |snapshot: &mut ClusterSnapshot| {
        without_node_3(snapshot);
        snapshot.quorum.as_mut().unwrap().leader_id = None;
        (snapshot.cluster, snapshot.topics) = (Err(away()), Err(away()));
    };
    assert_eq!(said(&lost), ("controller quorum".into(), refused), "what follows from it is not said again");
    assert_eq!(said(&|snapshot| snapshot.topics = Err(away())), ("unknown".into(), State::Unknown));
    assert_eq!(said(&|snapshot| snapshot.conditions = Err(away())), ("unknown".into(), State::Unknown));
    let secret = || ClientError::new(ErrorCode::ClusterAuthorizationFailed, "no");
    assert_eq!(said(&|snapshot| snapshot.cluster = Err(secret())), (FORBIDDEN.into(), State::Unknown));
}

#[test]
fn an_expired_certificate_is_to_be_renewed_and_no_vote_taken() {
    let health = Health::of(&snapshot_with(|snapshot| {
        without_node_3(snapshot);
        let why = "invalid peer certificate: certificate expired: verification time 1797 (UNIX)";
        snapshot.quorum.as_mut().unwrap().voters[2].silence = Some(why.into());
    }));
    for problem in &health.problems[..2] {
        assert!(problem.remedy.contains("`vltava security renew`"), "{problem:?}");
    }
}

#[test]
fn a_broker_with_an_expired_certificate_is_not_to_be_replaced() {
    let health = Health::of(&snapshot_with(|snapshot| {
        snapshot.cluster.as_mut().unwrap().brokers[2].state = BrokerState::Fenced.into();
        let message = "broker 3 does not answer: invalid peer certificate: certificate expired".into();
        snapshot.conditions_mut()[2].error = Some(ErrorDetail { message, ..ErrorDetail::default() });
    }));
    assert!(health.problems[0].remedy.contains("`vltava security renew`"), "{health:?}");
}

#[test]
fn a_node_that_is_only_a_controller_is_warned_of_too() {
    let mut snapshot = well();
    snapshot.quorum.as_mut().unwrap().voters[2].condition = Some(ControllerCondition {
        certificates: vec![CertificateExpiry { listener: "CONTROLLER".into(), expires_ms: 1_002 * DAY_MS }],
        clock_error_ms: -60_000,
        total_bytes: 100 << 20,
        free_bytes: 1 << 20,
        ..ControllerCondition::default()
    });
    assert_eq!(kinds(&Health::of(&snapshot).warnings), "", "its broker reports for it");
    snapshot.conditions_mut().pop();
    assert_eq!(kinds(&Health::of(&snapshot).warnings), "filling-disk certificate clock");
}

#[test]
fn times_are_for_people() {
    assert_eq!(
        [1, 119, 120, 7_200, 172_800].map(warnings::duration_text),
        ["1 second", "119 seconds", "2 minutes", "2 hours", "2 days"]
    );
}

#[test]
fn long_lists_are_cut() {
    let names: Vec<String> = (0..7).map(|n| format!("t-{n}")).collect();
    assert_eq!(some_of(&names), "t-0, t-1, t-2, t-3, t-4 and 2 more");
    assert_eq!(some_of(&names[..1]), "t-0");
}

#[test]
fn a_name_in_a_remedy_stays_one_word_of_one_command() {
    let health = Health::of(&snapshot_with(|snapshot| {
        let group = AbandonedGroup { group_id: "-a`; b".into(), lag: 7, lag_ms: 900_000 };
        snapshot.conditions_mut()[0].abandoned_groups.push(group);
    }));
    let commands: Vec<&str> = health.warnings[0].remedy.split('`').skip(1).step_by(2).collect();
    assert_eq!(commands, [r"vltava groups delete -- $'-a\140; b'"]);
}

#[test]
fn topics_that_the_user_may_not_describe_are_not_taken_for_healthy() {
    let snapshot = snapshot_with(|it| it.conditions_mut()[0].hidden_topics = 2);
    let health = Health::of(&snapshot);
    assert_eq!(kinds(&health.warnings), "hidden-topics");
    assert!(health.clients.contains("that this user may describe"), "{}", health.clients);
    assert!(!StopCheck::of(&snapshot, &[3].into(), PausePolicy::Accept).unwrap().may_stop);
}

#[test]
fn no_node_may_stop_while_it_is_unknown_whether_topics_are_hidden() {
    let check = |snapshot| StopCheck::of(&snapshot, &[3].into(), PausePolicy::Accept).unwrap();
    assert!(check(well()).may_stop);
    let lost = ClientError::new(ErrorCode::BrokerNotAvailable, "no session");
    let unknown = check(snapshot_with(|it| it.conditions = Err(lost)));
    assert!(!unknown.may_stop && unknown.may_pass());
}

#[test]
fn a_controllers_address_is_named_as_the_cause_and_not_waited_for() {
    let snapshot =
        snapshot_with(|it| it.conditions = Err(ClientError::new(ErrorCode::UnsupportedVersion, "")));
    let check = StopCheck::of(&snapshot, &[3].into(), PausePolicy::Accept).unwrap();
    assert!(!check.may_stop && !check.may_pass());
    let problem = &check.obstacles[0].problem;
    assert!(problem.what.contains("this address") && problem.remedy.contains("a broker's"), "{problem:?}");
}
