//! Broker sessions, admin requests and invalid Raft calls against running controllers.

use std::time::Instant;

use bytes::Bytes;
use tonic::Code;
use vltava_controller::ControllerSettings;
use vltava_metadata::{BrokerState as ImageState, PartitionImage};
use vltava_model::{Level, NodeId, PartitionIndex};
use vltava_proto::status::detail_of;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::raft_client::RaftClient;
use vltava_proto::v1::*;

use crate::harness;
use crate::harness::{BrokerView, Cluster, FakeBroker, WithConfigs, channel, settings, until};

/// Outlasts the deadline of every wait, so that only a closed connection can explain a failover.
const LONG_SESSION: (&str, &str) = ("broker.session.timeout.ms", "60000");

/// A cluster of one controller and two brokers with a topic on both, led by broker 10.
async fn two_brokers(settings: ControllerSettings) -> (Cluster, FakeBroker, FakeBroker) {
    let cluster = Cluster::start(1, settings).await;
    let one = FakeBroker::start(10, 1, cluster.addresses());
    let two = FakeBroker::start(11, 2, cluster.addresses());
    one.active().await;
    two.active().await;
    let assignments = vec![ReplicaAssignment { brokers: vec![10, 11] }];
    let topic = NewTopic { name: "t".into(), assignments, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: false, topic_ids: Vec::new() };
    let created = cluster.admin().await.create_topics(request).await.unwrap().into_inner();
    assert_eq!(created.topics[0].error, None);
    assert_eq!(partition(&cluster).leader, Some(NodeId::new(10)));
    (cluster, one, two)
}

fn partition(cluster: &Cluster) -> PartitionImage {
    let image = cluster.handle(1).unwrap().published().image();
    let topic = image.topic_named("t").unwrap().clone();
    PartitionImage::clone(topic.partition(PartitionIndex::new(0)).unwrap())
}

async fn until_partition(
    cluster: &Cluster,
    what: &str,
    condition: impl Fn(&PartitionImage) -> bool,
) -> PartitionImage {
    until(what, async || Some(partition(cluster)).filter(|partition| condition(partition))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_broker_is_fenced_at_once_and_leads_again_when_it_is_back() {
    let never = settings().with_configs(&[("auto.leader.rebalance.enable", "false"), LONG_SESSION]);
    let (cluster, one, two) = two_brokers(never).await;
    let epoch = one.view.borrow().epoch;
    drop(one);
    let moved = until_partition(&cluster, "broker 11 leads", |now| now.leader == Some(NodeId::new(11))).await;
    assert_eq!(moved.isr, [NodeId::new(11)]);

    // The same process: it keeps its epoch, however often it registers.
    let one = FakeBroker::start(10, 1, cluster.addresses());
    assert_eq!(one.active().await.epoch, epoch);
    let address = cluster.addresses()[0];
    // A separate statement: two borrows in one deadlock with a writer that comes between them.
    let epoch_of_two = two.view.borrow().epoch;
    let request = AlterPartitionsRequest {
        broker_id: 11,
        broker_epoch: epoch_of_two,
        partitions: vec![AlterPartition {
            topic_id: topic_id(&cluster),
            leader_epoch: moved.leader_epoch.get(),
            partition_epoch: moved.partition_epoch.get(),
            new_isr: vec![
                IsrMember { broker_id: 11, broker_epoch: epoch_of_two },
                IsrMember { broker_id: 10, broker_epoch: epoch },
            ],
            ..AlterPartition::default()
        }],
    };
    let mut controller = ControllerClient::new(channel(address));
    let changed = controller.alter_partitions(request.clone()).await.unwrap().into_inner();
    assert_eq!(changed.partitions[0].error, None);
    assert!(changed.stamp.is_some());
    assert_eq!(partition(&cluster).leader, Some(NodeId::new(11)));
    // Leadership moves back by itself once that is enabled.
    alter(&cluster, &[("auto.leader.rebalance.enable", "true")]).await.unwrap();
    until_partition(&cluster, "broker 10 leads", |now| now.leader == Some(NodeId::new(10))).await;
    // The same change again fails the compare-and-set.
    let again = controller.alter_partitions(request).await.unwrap().into_inner();
    assert!(again.partitions[0].error.is_some());
    two.until("the other broker has the change", |view| {
        let topic = view.image.topic_named("t").unwrap();
        topic.partition(PartitionIndex::new(0)).unwrap().leader == Some(NodeId::new(10))
    })
    .await;
    cluster.assert_no_fatal_errors();
}

fn topic_id(cluster: &Cluster) -> Bytes {
    let image = cluster.handle(1).unwrap().published().image();
    image.topic_named("t").unwrap().id.to_wire()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_broker_is_fenced_and_comes_back() {
    let short = settings().with_configs(&[("broker.session.timeout.ms", "500")]);
    let (cluster, one, _two) = two_brokers(short).await;
    one.sends_heartbeats.send_replace(false);
    let before = one.view.borrow().clone();
    // On a busy machine broker 11 may lead already, because of an earlier missed heartbeat.
    until("broker 10 is fenced", async || {
        let image = cluster.handle(1)?.published().image();
        image.broker(NodeId::new(10)).filter(|broker| broker.state == ImageState::Fenced).map(drop)
    })
    .await;
    until_partition(&cluster, "broker 11 leads", |now| now.leader == Some(NodeId::new(11))).await;
    one.sends_heartbeats.send_replace(true);
    let is_back =
        |view: &BrokerView| view.answered > before.answered + 1 && view.state == BrokerState::Active as i32;
    let view = one.until("it is active again", is_back).await;
    assert_eq!(view.epoch, before.epoch);
    cluster.assert_no_fatal_errors();
}

pub async fn alter(cluster: &Cluster, configs: &[(&str, &str)]) -> Result<(), String> {
    request_alter(cluster, configs).await.map_err(|status| detail_of(&status).message)
}

pub async fn alter_with_retries(cluster: &Cluster, configs: &[(&str, &str)]) {
    until("a write succeeds", async || harness::unless_retriable(request_alter(cluster, configs).await))
        .await;
}

async fn request_alter(cluster: &Cluster, configs: &[(&str, &str)]) -> Result<(), tonic::Status> {
    let set = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let target = ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() };
    let request = AlterConfigsRequest { target: Some(target), set, ..AlterConfigsRequest::default() };
    cluster.admin().await.alter_configs(request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn open_sessions_follow_config_changes() {
    let (cluster, one, two) =
        two_brokers(settings().with_configs(&[("broker.session.timeout.ms", "60000")])).await;
    let before = one.until("it has the configured timing", |view| view.timing == (50, 60_000)).await;
    let refused = alter(&cluster, &[("broker.heartbeat.interval.ms", "40000")]).await.unwrap_err();
    assert!(refused.contains("at least twice broker.heartbeat.interval.ms (40000)"), "{refused}");
    alter(&cluster, &[("broker.heartbeat.interval.ms", "60"), ("broker.session.timeout.ms", "3000")])
        .await
        .unwrap();
    for broker in [&one, &two] {
        broker.until("it has the new timing", |view| view.timing == (60, 3000)).await;
    }
    assert_eq!(one.view.borrow().sessions, before.sessions, "no broker registers again");
    // The shorter timeout applies from the next heartbeat on.
    let answered = one.view.borrow().answered;
    one.until("it sends another heartbeat", |view| view.answered > answered + 1).await;
    one.sends_heartbeats.send_replace(false);
    // `until` waits for 20 s, so this fails with the old timeout of 60 s.
    until_partition(&cluster, "broker 11 leads", |now| now.leader == Some(NodeId::new(11))).await;
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_with_the_same_node_id_is_refused() {
    let (cluster, one, _two) = two_brokers(settings()).await;
    let BrokerView { epoch, sessions, .. } = one.view.borrow().clone();
    let second = FakeBroker::start(10, 99, cluster.addresses());
    second.until("it is refused", |view| view.last_error.contains("DUPLICATE_BROKER_REGISTRATION")).await;
    assert_eq!(one.view.borrow().sessions, sessions, "the first one is not disturbed");
    drop(one);
    let view = second.active().await;
    assert!(view.epoch > epoch, "another process has another epoch");
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_stops_hands_over_first() {
    let (cluster, one, _two) = two_brokers(settings()).await;
    one.wants_shutdown.send_replace(true);
    one.until("it may stop", |view| view.may_shut_down).await;
    let after = partition(&cluster);
    assert_eq!((after.leader, after.isr), (Some(NodeId::new(11)), vec![NodeId::new(11)]));
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_active_controller_decides_and_the_others_name_it() {
    let cluster = Cluster::start(3, settings()).await;
    cluster.wait_until_settled().await;
    let active = cluster.active().await;
    let other = (1..=3).find(|id| *id != active).unwrap();
    until("the other follows", async || cluster.handle(other).unwrap().is_ready().then_some(())).await;
    let mut admin = cluster.admin_of(other);
    let refusals = [
        admin.create_topics(CreateTopicsRequest::default()).await.unwrap_err(),
        admin.describe_cluster(DescribeClusterRequest {}).await.unwrap_err(),
        admin.add_voter(AddVoterRequest::default()).await.unwrap_err(),
    ];
    for refusal in refusals {
        let detail = detail_of(&refusal);
        assert_eq!((&*detail.name, detail.leader_id), ("NOT_CONTROLLER", Some(active)), "{refusal}");
    }
    let quorum = admin.describe_quorum(DescribeQuorumRequest {}).await.unwrap().into_inner();
    let knows_end_of =
        |id| quorum.voters.iter().any(|voter| voter.id == id && voter.log_end_offset.is_some());
    assert_eq!((quorum.leader_id, quorum.voters.len()), (Some(active), 3));
    assert!(knows_end_of(other) && !knows_end_of(active), "it knows itself: {quorum:?}");
    let address = cluster.nodes.iter().find(|node| node.id == other).unwrap().address;
    let identity = ControllerClient::new(channel(address))
        .identify(IdentifyRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((identity.node_id, identity.leader_id, identity.voters.len()), (other, Some(active), 3));
    let known = cluster.nodes.iter().find(|node| node.id == active).unwrap().address.to_string();
    assert_eq!(identity.leader_address, known);
    let described =
        cluster.admin().await.describe_cluster(DescribeClusterRequest {}).await.unwrap().into_inner();
    assert_eq!(described.controller_id, Some(active));
    assert_eq!(described.features["metadata.version"], Level::HIGHEST.get());
    let quorum = cluster.admin().await.describe_quorum(DescribeQuorumRequest {}).await.unwrap().into_inner();
    assert_eq!(quorum.leader_id, Some(active));
    assert!(quorum.voters.iter().all(|voter| voter.log_end_offset.is_some()), "{quorum:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn misaddressed_raft_calls_are_refused() {
    let cluster = Cluster::start(1, settings()).await;
    cluster.active().await;
    let handle = cluster.handle(1).unwrap();
    let right = RaftRequest {
        cluster_id: handle.published().image().cluster_id().unwrap().to_wire(),
        sender_node_id: 2,
        sender_directory_id: vec![7; 16].into(),
        target_node_id: 1,
        target_directory_id: handle.directory_id().to_wire(),
        body: Bytes::from_static(b"nonsense"),
        ..RaftRequest::default()
    };
    let zero = Bytes::from(vec![0; 16]);
    let wrong = [
        RaftRequest { cluster_id: zero.clone(), ..right.clone() },
        RaftRequest { cluster_id: Bytes::from_static(b"x"), ..right.clone() },
        RaftRequest { sender_node_id: 1, ..right.clone() },
        RaftRequest { sender_directory_id: Bytes::new(), ..right.clone() },
        RaftRequest { target_node_id: 3, ..right.clone() },
        RaftRequest { target_directory_id: zero, ..right.clone() },
        RaftRequest { target_directory_id: Bytes::new(), ..right.clone() },
        // Correctly addressed, with a malformed body.
        right,
    ];
    let mut raft = RaftClient::new(channel(cluster.addresses()[0]));
    let term = handle.metrics().term;
    for request in wrong {
        for error in [
            raft.append_entries(request.clone()).await.unwrap_err(),
            raft.vote(request.clone()).await.unwrap_err(),
            raft.install_snapshot(request.clone()).await.unwrap_err(),
        ] {
            assert_eq!(error.code(), Code::InvalidArgument, "{request:?}: {error}");
        }
    }
    assert_eq!((handle.metrics().term, handle.metrics().is_active), (term, true));
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_wait_together_share_an_entry() {
    let cluster = Cluster::start(1, settings()).await;
    let broker = FakeBroker::start(10, 1, cluster.addresses());
    broker.active().await;
    let handle = cluster.handle(1).unwrap();
    let before = handle.metrics().last_log_index.unwrap();
    let mut requests = tokio::task::JoinSet::new();
    let admin = cluster.admin().await;
    for i in 0..200 {
        let mut admin = admin.clone();
        requests.spawn(async move {
            // Every name twice: a decision has to see those before it in the same entry.
            let name = format!("t{}", i / 2);
            let topic = NewTopic { name, partition_count: 1, replication_factor: 1, ..NewTopic::default() };
            let request =
                CreateTopicsRequest { topics: vec![topic], validate_only: false, topic_ids: Vec::new() };
            let response = admin.create_topics(request).await.unwrap().into_inner();
            let done = response.topics.iter().filter(|topic| topic.error.is_none()).count();
            (done, response.metadata_offset)
        });
    }
    let mut created = 0;
    while let Some(result) = requests.join_next().await {
        let (done, offset) = result.unwrap();
        assert!(handle.published().image().offset().get() >= offset, "answered before it was applied");
        created += done;
    }
    let metrics = handle.metrics();
    let entries = metrics.last_log_index.unwrap() - before;
    assert_eq!((metrics.topics, created), (100, 100));
    assert!(entries < 100, "{entries} entries for 100 topics");
    broker.until("the feed has it all", |view| view.image.topic_count() == created).await;
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_of_very_many_partitions_takes_several_entries() {
    let cluster = Cluster::start(1, settings()).await;
    let broker = FakeBroker::start(10, 1, cluster.addresses());
    broker.active().await;
    let created = cluster.create_topic("wide", 10_000).await;
    assert_eq!(created.partition_count, 10_000);
    broker.until("the feed has it", |view| view.image.partition_count() == 10_000).await;
    drop(broker);
    until("all partitions are leaderless", async || {
        (cluster.handle(1).unwrap().metrics().leaderless_partitions == 10_000).then_some(())
    })
    .await;
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_partitions_of_a_dead_broker_fail_over_before_its_session_expires() {
    const COUNT: usize = 1_000;
    let cluster = Cluster::start(1, settings().with_configs(&[LONG_SESSION])).await;
    let one = FakeBroker::start(10, 1, cluster.addresses());
    let two = FakeBroker::start(11, 2, cluster.addresses());
    one.active().await;
    two.active().await;
    let assignments = vec![ReplicaAssignment { brokers: vec![10, 11] }; COUNT];
    let topic = NewTopic { name: "wide".into(), assignments, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    cluster.admin().await.create_topics(request).await.unwrap();
    let leads = |view: &harness::BrokerView, id| view.image.leader_count(NodeId::new(id)) == COUNT;
    two.until("the feed has them all", |view| leads(view, 10)).await;
    drop(one);
    let died = Instant::now();
    two.until("it leads them all", |view| leads(view, 11)).await;
    let took = died.elapsed();
    println!("{COUNT} partitions of a dead broker are led by another after {took:?}");
    cluster.assert_no_fatal_errors();
}

async fn reassign(cluster: &Cluster, brokers: &[u32]) {
    let reassignment = PartitionReassignment {
        partition: Some(NamedPartition { topic: "t".into(), partition: 0 }),
        target: Some(ReplicaAssignment { brokers: brokers.to_vec() }),
    };
    let request = ReassignPartitionsRequest {
        partitions: vec![reassignment],
        allow_fewer_replicas: true,
        ..ReassignPartitionsRequest::default()
    };
    let response = cluster.admin().await.reassign_partitions(request).await.unwrap().into_inner();
    assert_eq!(response.results[0].error, None);
}

async fn cordon(cluster: &Cluster, id: u32, is_cordoned: bool) {
    let name = "cordoned.log.dirs".to_owned();
    let request = AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Broker.into(), name: id.to_string() }),
        set: is_cordoned.then(|| (name.clone(), "*".to_owned())).into_iter().collect(),
        clear: if is_cordoned { Vec::new() } else { vec![name] },
        validate_only: false,
    };
    cluster.admin().await.alter_configs(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_broker_is_decommissioned_and_rejoins_when_uncordoned() {
    let (cluster, one, two) = two_brokers(settings()).await;
    reassign(&cluster, &[11, 10]).await;
    until_partition(&cluster, "the new preferred replica leads", |now| now.leader == Some(NodeId::new(11)))
        .await;

    cordon(&cluster, 10, true).await;
    reassign(&cluster, &[11]).await;
    let before = one.view.borrow().epoch;
    cluster.admin().await.unregister_broker(UnregisterBrokerRequest { node_id: 10 }).await.unwrap();
    one.until("it is refused", |view| view.last_error.contains("broker 10 was decommissioned")).await;
    two.until("the other brokers forget it", |view| view.image.brokers().count() == 1).await;
    assert_eq!(cluster.handle(1).unwrap().metrics().brokers, 1);

    cordon(&cluster, 10, false).await;
    one.until("it registers by itself", |view| view.epoch > before).await;
    two.until("the other broker sees it", |view| view.image.active_brokers().count() == 2).await;
    cluster.assert_no_fatal_errors();
}
