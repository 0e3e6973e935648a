//! Brokers that clients can reach, but that are isolated, half reachable or slow for the other nodes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::Value;
use tokio_stream::StreamExt;
use tonic::{Code, Status};
use vltava_kafka::messages::list_offsets_request::ListOffsetsRequest;
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_model::ErrorCode;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{Join, SubscribeRequest};
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{self, Acks, FetchRequest, ProduceRequest};
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::health::wait_health;
use vltava_tests::fixtures::pubsub;
use vltava_tests::fixtures::scheduled_delivery::{LATER, ORDERS, TO_ORDERS, records, values};
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, wait_position};
use vltava_tests::fixtures::support::{RECOVERY, conclude, progress};
use vltava_tests::fixtures::transactional_producer::{
    GROUP, Producer, Protocol, TRANSACTION, committed, coordinator,
};
use vltava_tests::fixtures::workers::{Pool, lines};
use vltava_tests::kafka::Connection;
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Network, Role, machine};

use crate::serving::assert_closed;

const TOPIC: &str = "replicated";
const SINGLE: &str = "single";
const NOT_LEADER: Result<(), ErrorCode> = Err(ErrorCode::NotLeaderOrFollower);

/// Longer than a broker takes to find that it is isolated.
const OBSERVATION: Duration = Duration::from_secs(6);

/// Node 1 is the controller. Broker 2 leads [`TOPIC`], which brokers 3 and 4 follow.
fn start(brokers: usize, network: Network, extra: &str) -> Cluster {
    let nodes = [vec![Role::Controller], vec![Role::Broker; brokers]].concat();
    let extra = format!("leader.imbalance.check.interval.seconds = 1\n{extra}");
    let cluster = Cluster::with(ClusterOptions { nodes, extra, network, ..ClusterOptions::default() });
    cluster
        .cli(&[
            "topics",
            "create",
            TOPIC,
            "--replica-assignment",
            "2:3:4",
            "--config",
            "min.insync.replicas=2",
        ])
        .ok();
    cluster.cli(&["topics", "create", SINGLE, "--replica-assignment", "2"]).ok();
    wait_for_leader(&cluster, 2);
    cluster.wait_isr(TOPIC, 0, 3);
    cluster
}

fn wait_for_leader(cluster: &Cluster, node: u32) {
    cluster.wait_partition(TOPIC, 0, "the leader", |it| (it["leader"] == node).then_some(()));
}

fn leader_epoch(cluster: &Cluster) -> u64 {
    cluster.wait_partition(TOPIC, 0, "the leader epoch", |it| it["leader_epoch"].as_u64())
}

fn write(cluster: &Cluster, node: u32, topic: &str, acks: Acks) -> Result<(), ErrorCode> {
    let request = ProduceRequest { acks: acks.into(), timeout_ms: 60_000, ..append(topic, 0, b"v") };
    Api::new(cluster.node(node).grpc_listens).append(request).map(drop).map_err(|error| error.code())
}

fn wait_writable(cluster: &Cluster, node: u32) {
    cluster
        .eventually("a write", || write(cluster, node, TOPIC, Acks::All).map_err(|code| format!("{code:?}")));
}

fn metadata(cluster: &Cluster, node: u32) -> Result<(), ErrorCode> {
    let api = Api::new(cluster.node(node).grpc_listens);
    let response = api.call(LogClient::new(api.channel()).metadata(v1::MetadataRequest::default()));
    response.map(drop).map_err(|error| error.code())
}

fn wait_isolated(cluster: &Cluster, node: u32) {
    cluster.eventually("the broker to refuse Metadata", || match metadata(cluster, node) {
        Err(ErrorCode::BrokerNotAvailable) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// Repeats assertions about something that must not happen.
fn observe(duration: Duration, check: impl Fn()) {
    let began = Instant::now();
    while began.elapsed() < duration {
        check();
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn assert_keeps_serving(cluster: &Cluster, acks: Acks) {
    observe(OBSERVATION, || {
        assert_eq!(write(cluster, 2, TOPIC, acks), Ok(()), "{}", cluster.logs());
        assert_eq!(metadata(cluster, 2), Ok(()), "{}", cluster.logs());
    });
}

/// Whether one of the problems or warnings has this text.
fn mentions(findings: &Value, text: &str) -> bool {
    findings.to_string().contains(text)
}

fn light_load(cluster: &Cluster) -> Load {
    let options = LoadOptions {
        producers: 1,
        window: 1,
        pace: Duration::from_millis(20),
        ..LoadOptions::new(TOPIC, 1)
    };
    let load = Load::start(&cluster.servers(), &options);
    progress(cluster, &load, 5);
    load
}

#[test]
fn an_isolated_zone_sends_its_clients_away_and_keeps_serving_single_replicas() {
    let mut cluster = start(4, Network::Wires, "");
    let mut connection = Connection::open(cluster.node(2).kafka[0]).unwrap();
    connection.call(9, &MetadataRequest::default()).unwrap();
    let port = cluster.node(2).grpc_listens;
    let waiting_fetch = std::thread::spawn(move || {
        let fetch = FetchRequest {
            topic: TOPIC.to_owned(),
            min_bytes: 1,
            max_wait_ms: 60_000,
            ..FetchRequest::default()
        };
        Api::new(port).fetch(fetch).map(drop).map_err(|error| error.code())
    });
    cluster.wires().separate(&[2, 5], &[1, 3, 4]);
    assert_eq!(write(&cluster, 2, TOPIC, Acks::All), NOT_LEADER, "a waiting append fails");
    assert_eq!(waiting_fetch.join().unwrap(), NOT_LEADER);
    assert_eq!(write(&cluster, 2, TOPIC, Acks::Leader), NOT_LEADER);
    assert_eq!(write(&cluster, 2, SINGLE, Acks::All), Ok(()));
    // Broker 5 has no replica, but its metadata would send clients back to broker 2.
    for node in [2, 5] {
        wait_isolated(&cluster, node);
        assert_closed(cluster.node(node).kafka[0]);
        assert!(cluster.page(node, "/metrics").unwrap().contains("\nvltava_broker_isolated 1"));
    }
    connection
        .call(4, &ListOffsetsRequest { replica_id: -1, ..Default::default() })
        .expect("the connection stays open for records");
    assert!(connection.call(9, &MetadataRequest::default()).is_err());
    wait_writable(&cluster, 3);

    cluster.wires().heal();
    cluster.wait_ready();
    wait_writable(&cluster, 2);
    cluster.assert_healthy();
}

#[test]
fn a_broker_on_the_larger_side_describes_no_offsets_of_a_partition_that_may_have_another_leader() {
    let cluster = start(5, Network::Wires, "");
    wait_writable(&cluster, 2);
    let api = Api::new(cluster.node(2).grpc_listens);
    let high_watermarks = || {
        let request =
            v1::DescribeTopicsRequest { names: vec![TOPIC.into(), SINGLE.into()], ..Default::default() };
        let topics = api.call(AdminClient::new(api.channel()).describe_topics(request)).unwrap().topics;
        topics.iter().map(|topic| topic.partitions[0].high_watermark.is_some()).collect::<Vec<_>>()
    };
    assert_eq!(high_watermarks(), [true, true]);
    cluster.wires().separate(&[2, 5, 6], &[1, 3, 4]);
    assert_eq!(write(&cluster, 2, TOPIC, Acks::All), NOT_LEADER);
    assert_eq!(high_watermarks(), [false, true]);
}

#[test]
fn a_broker_that_reaches_only_other_brokers_learns_from_them_that_it_is_fenced() {
    let mut cluster = start(3, Network::Wires, "");
    cluster.wires().separate(&[2], &[1]);
    wait_isolated(&cluster, 2);
    assert_eq!(write(&cluster, 2, TOPIC, Acks::Leader), NOT_LEADER);
    assert_eq!(write(&cluster, 2, SINGLE, Acks::All), Ok(()));
    cluster.wires().heal();
    wait_writable(&cluster, 2);
    cluster.assert_healthy();
}

#[test]
fn brokers_keep_serving_while_no_controller_can_replace_them() {
    // The last write below has no followers.
    let mut cluster = start(3, Network::Direct, "unsafe.leader.acks.enable = true");
    wait_writable(&cluster, 2);
    cluster.pause(1);
    assert_keeps_serving(&cluster, Acks::All);

    // A pause of the broker itself says nothing about the network.
    cluster.pause(2);
    observe(OBSERVATION, || assert_eq!(metadata(&cluster, 3), Ok(()), "it reaches most brokers"));
    cluster.resume(2);
    wait_writable(&cluster, 2);
    assert!(!cluster.log(2).contains("is isolated"), "{}", cluster.log(2));

    // Silence on all sides looks like a cut, until the controller turns out to be down.
    cluster.pause(3);
    cluster.pause(4);
    wait_isolated(&cluster, 2);
    cluster.kill(1);
    cluster.eventually("the isolation to end", || metadata(&cluster, 2).map_err(|code| format!("{code:?}")));
    assert_keeps_serving(&cluster, Acks::Leader);
    cluster.resume(3);
    cluster.resume(4);
    wait_writable(&cluster, 2);
    cluster.assert_healthy();
}

#[test]
fn a_half_reachable_broker_is_named_and_does_not_lead_again() {
    let mut cluster = start(3, Network::Wires, "broker.session.timeout.ms = 20000");
    cluster.cli(&["topics", "create", "idle", "--replica-assignment", "2:3:4"]).ok();
    cluster.cli_with(&["produce", "idle"], b"before the fault\n").ok();
    // No record may be in flight: if only one follower had acknowledged it, the other would leave the ISR first.
    cluster.wires().block_port(cluster.node(2).grpc_listens);
    let load = light_load(&cluster);
    wait_for_leader(&cluster, 3);
    cluster.wait_partition("idle", 0, "another leader", |it| (it["leader"] == 3).then_some(()));
    let epoch = leader_epoch(&cluster);
    cluster.wait_isr(TOPIC, 0, 3);
    wait_health(&cluster, "broker 2 to be named", |health| {
        mentions(
            &health["problems"],
            "broker 2 has a controller session, but brokers 3 and 4 cannot reach it",
        )
    });
    progress(&cluster, &load, 20);
    assert_eq!(leader_epoch(&cluster), epoch, "{}", cluster.logs());

    // A restart ends the backoff, but not the followers' reports.
    cluster.kill(2);
    cluster.wait_isr(TOPIC, 0, 2);
    observe(Duration::from_secs(3), || {
        assert!(cluster.page(3, "/metrics").unwrap().contains("\nvltava_broker_unreachable_brokers 1"));
    });
    cluster.spawn(2);
    cluster.wait_ready();
    cluster.wait_isr(TOPIC, 0, 3);
    observe(Duration::from_secs(3), || assert_ne!(cluster.leader(TOPIC, 0), 2, "{}", cluster.logs()));
    cluster.wires().heal();
    wait_for_leader(&cluster, 2);
    wait_health(&cluster, "a healthy cluster", |health| health["healthy"] == true);
    assert_eq!(cluster.cli(&["consume", "idle", "--from-beginning", "--to-end"]).ok(), "before the fault\n");
    conclude(&mut cluster, load, "half-reachable broker", TOPIC, 1);
}

#[test]
fn a_slow_broker_is_named_and_leaves_the_isr_until_it_is_needed() {
    let mut cluster =
        start(3, Network::Wires, "replica.stall.time.max.ms = 20000\nbroker.session.timeout.ms = 20000");
    cluster.wires().delay(4, Duration::from_millis(300));
    let load = light_load(&cluster);
    wait_health(&cluster, "broker 4 to be named", |health| mentions(&health["warnings"], "broker 4 is slow"));
    assert!(
        cluster.page(2, "/metrics").unwrap().contains("vltava_broker_follower_ack_seconds{follower=\"4\"}")
    );
    cluster.cli(&["brokers", "drain", "4", "--leave-isr"]).ok();
    cluster.wait_isr(TOPIC, 0, 2);
    wait_health(&cluster, "the drain as the cause", |health| mentions(&health["problems"], "drain 4 --undo"));

    // Without the leader, writes need broker 4.
    cluster.kill(2);
    wait_for_leader(&cluster, 3);
    progress(&cluster, &load, 3);
    cluster.spawn(2);
    cluster.wait_partition(TOPIC, 0, "broker 4 to leave again", |it| {
        it["isr"].as_array().filter(|isr| isr.len() == 2 && isr.iter().all(|id| *id != 4)).map(drop)
    });
    cluster.wires().heal();
    cluster.cli(&["brokers", "drain", "4", "--undo"]).ok();
    cluster.wait_isr(TOPIC, 0, 3);
    conclude(&mut cluster, load, "slow broker", TOPIC, 1);
}

#[test]
fn a_distant_broker_keeps_its_leadership_when_its_connections_are_reset() {
    let mut cluster = start(3, Network::Wires, "broker.session.timeout.ms = 20000");
    cluster.wires().delay(2, Duration::from_millis(300));
    // A new session has no measurements from before the delay.
    cluster.restart(2);
    cluster.wait_ready();
    wait_for_leader(&cluster, 2);
    let epoch = leader_epoch(&cluster);
    let assert_same_leader = || assert_eq!(leader_epoch(&cluster), epoch, "{}", cluster.logs());
    observe(machine::allow_for_load(Duration::from_secs(2)), assert_same_leader);
    let sessions = || cluster.log(1).matches("a broker is registered").count();
    let before = sessions();
    cluster.wires().reset_connections(2);
    cluster.eventually("a new session", || (sessions() > before).then_some(()).ok_or_else(String::new));
    wait_writable(&cluster, 2);
    assert_same_leader();
}

#[test]
fn transactions_continue_while_the_link_between_their_coordinator_and_a_leader_is_broken() {
    let unreplicated = "transaction.state.log.replication.factor = 1\ntransaction.state.log.min.isr = 1";
    let cluster = start(3, Network::Wires, unreplicated);
    let mut producer = Producer::begin(&cluster, Protocol::V1, "relayed", "payments");
    let coordinator = coordinator(&cluster, TRANSACTION, "relayed").unwrap();
    let leader = if coordinator == 3 { 4 } else { 3 };
    cluster.cli(&["topics", "create", "payments", "--replica-assignment", &leader.to_string()]).ok();
    producer.write(&cluster, 1, "aborted");
    cluster.wires().separate(&[coordinator], &[leader]);
    producer.end(&cluster, false);
    producer.write(&cluster, 1, "committed");
    producer.end(&cluster, true);
    let read =
        ["consume", "payments", "--from-beginning", "--isolation", "read_committed", "--max-messages", "1"];
    assert_eq!(cluster.cli(&read).ok().trim(), "committed");
    // This delivers the requests that the link has held back.
    producer.write(&cluster, 1, "last");
    cluster.wires().heal();
    producer.end(&cluster, true);
    assert_eq!(committed(&cluster, "payments"), ["committed", "last"]);
}

/// Subscribes at a node until a record arrives, and returns its value.
fn first_delivery(cluster: &Cluster, node: u32) -> Bytes {
    let api = Api::new(cluster.node(node).grpc);
    let join = Join { group: format!("at-{node}"), ..pubsub::join() };
    cluster.eventually("a delivery", || {
        let request = SubscribeRequest { action: Some(Action::Join(join.clone())) };
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let receive = async {
            let mut deliveries = PubSubClient::new(api.channel()).subscribe(requests).await?.into_inner();
            loop {
                let delivery = deliveries.message().await?.expect("the stream is open");
                if let Some(record) = delivery.records.into_iter().next() {
                    return Ok::<_, Status>(record.value.unwrap_or_default());
                }
            }
        };
        let received = api.run(async { tokio::time::timeout(RECOVERY, receive).await });
        received.map_err(|error| error.to_string())?.map_err(|status| {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
            status.to_string()
        })
    })
}

#[test]
fn a_queue_a_schedule_and_pubsub_continue_while_the_link_between_two_brokers_is_broken() {
    let unreplicated = "offsets.topic.replication.factor = 1\noffsets.topic.num.partitions = 1";
    let cluster = start(3, Network::Wires, unreplicated);
    // The near broker coordinates all groups, and each feature needs a leader at the other end of the link.
    let near = cluster.eventually("the coordinator", || coordinator(&cluster, GROUP, WORKERS));
    let far = if near == 3 { 4 } else { 3 };
    let create = |topic: &str, leader: u32, flags: &[&str]| {
        let leader = leader.to_string();
        cluster
            .cli(&[&["topics", "create", topic, "--replica-assignment", leader.as_str()], flags].concat())
            .ok();
    };
    create(JOBS, far, &[]);
    create("dlq.workers", near, &["--config", "errors.deadletterqueue.group.enable=true"]);
    create(ORDERS, far, &[]);
    create(LATER, near, &["--config", TO_ORDERS]);
    cluster.wires().separate(&[near], &[far]);

    let pool = Pool::start(&cluster, &[], "job=$(cat); [ $job = good ] || exit 65; echo $job >> done");
    cluster.cli_with(&["produce", JOBS], b"good\nbad\n").ok();
    let published = pubsub::publish(
        &cluster,
        near,
        &pubsub::with_first_token(&cluster, near, pubsub::request("published")),
    );
    assert_eq!(pubsub::offsets(&published), [Some(0)]);
    // One subscriber's broker cannot reach the leader, and the other's cannot reach the coordinator.
    for node in [near, far] {
        assert_eq!(first_delivery(&cluster, node), "published");
    }
    cluster.cli_with(&["produce", LATER, "--header", "deliver-after=0.1s"], b"scheduled\n").ok();
    assert_eq!(values(&records(&cluster, ORDERS, 2)), ["published", "scheduled"]);
    assert_eq!(lines(&cluster, "done", 1)[0], "good");
    assert_eq!(values(&records(&cluster, "dlq.workers", 1))[0], "bad");
    wait_position(&cluster, WORKERS, (2, 0));
    drop(pool);

    // The requests that the link has held back arrive now, and must store nothing twice.
    cluster.wires().heal();
    pubsub::publish(&cluster, near, &pubsub::request("healed"));
    assert_eq!(values(&records(&cluster, ORDERS, 3)), ["published", "scheduled", "healed"]);
}
