//! The exact responses of leaders and followers, including the known bugs of other brokers.

use std::thread;

use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_model::ErrorCode;
use vltava_model::batch::Batch;
use vltava_proto::v1 as grpc;
use vltava_proto::v1::ConsumeRequest;
use vltava_proto::v1::log_client::LogClient;
use vltava_tests::Cluster;
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::follower_reads::{
    FAR, LEADER, NEAR, RACK, TOPIC, create, grpc_request, produce, reassign, sent_bytes, start,
    wait_for_redirect,
};
use vltava_tests::fixtures::support::PATIENT;
use vltava_tests::kafka::Connection;

const VERSION: i16 = 12;
const NOT_LEADER: Outcome = Outcome::Error(ErrorCode::NotLeaderOrFollower);

#[derive(PartialEq, Eq, Debug)]
enum Outcome {
    RecordsUntil(u64),
    Empty,
    Redirect(u32),
    DivergesAt(i64),
    Error(ErrorCode),
}

impl From<&PartitionData> for Outcome {
    fn from(data: &PartitionData) -> Self {
        let batches =
            Batch::split(data.records.clone().unwrap_or_default(), usize::MAX).expect("they are whole");
        if data.error_code != 0 {
            Self::Error(ErrorCode::from_number(data.error_code).expect("it is a known code"))
        } else if let Ok(node) = u32::try_from(data.preferred_read_replica) {
            assert!(batches.is_empty(), "a redirect has no records");
            Self::Redirect(node)
        } else if data.diverging_epoch.end_offset >= 0 {
            Self::DivergesAt(data.diverging_epoch.end_offset)
        } else {
            batches.last().map_or(Self::Empty, |last| Self::RecordsUntil(last.header().end_offset().get()))
        }
    }
}

fn at(fetch_offset: i64) -> FetchPartition {
    FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() }
}

/// It may wait for longer than the connection's timeout, so a response that waits in vain fails the test.
fn request(rack: &str, partition: FetchPartition) -> FetchRequest {
    let topic = FetchTopic { topic: TOPIC.into(), partitions: vec![partition], ..FetchTopic::default() };
    FetchRequest {
        topics: vec![topic],
        rack_id: rack.into(),
        min_bytes: 1,
        max_wait_ms: 300_000,
        ..FetchRequest::default()
    }
}

fn connect(cluster: &Cluster, node: u32) -> Connection {
    Connection::open(cluster.node(node).kafka[0]).expect("it listens")
}

#[track_caller]
fn send(connection: &mut Connection, version: i16, request: &FetchRequest) -> Outcome {
    Outcome::from(&connection.call(version, request).expect("it responds").responses[0].partitions[0])
}

/// On a new connection.
#[track_caller]
fn fetch(cluster: &Cluster, node: u32, rack: &str, partition: FetchPartition) -> Outcome {
    send(&mut connect(cluster, node), VERSION, &request(rack, partition))
}

/// Fetches from the follower while `event` happens.
fn fetch_during(cluster: &Cluster, offset: i64, event: impl FnOnce()) -> Outcome {
    let mut connection = connect(cluster, NEAR);
    let fetching = thread::spawn(move || send(&mut connection, VERSION, &request(RACK, at(offset))));
    event();
    fetching.join().expect("the event ends the wait")
}

fn wait_for_outcome(cluster: &Cluster, node: u32, expected: &Outcome) {
    cluster.eventually(&format!("{expected:?} from node {node}"), || {
        match fetch(cluster, node, RACK, at(0)) {
            outcome if outcome == *expected => Ok(()),
            outcome => Err(format!("{outcome:?}")),
        }
    });
}

fn with_ten_records(adjust: impl FnOnce(&mut Cluster)) -> Cluster {
    let cluster = start(PATIENT, adjust);
    create(&cluster, TOPIC, &[]);
    produce(&cluster, 0..10);
    wait_for_redirect(&cluster, TOPIC, 10);
    cluster
}

#[test]
fn a_leader_redirects_at_once_and_never_in_a_loop() {
    let mut cluster = with_ten_records(|cluster| {
        cluster.configure(FAR, "broker.rack = 'c'\nreplica.selector.class = 'LeaderSelector'");
    });
    // KAFKA-13767: a redirect waited for fetch.max.wait.ms.
    assert_eq!(fetch(&cluster, LEADER, RACK, at(10)), Outcome::Redirect(NEAR));
    for rack in ["", "a", "c", "no-such-rack"] {
        assert_eq!(fetch(&cluster, LEADER, rack, at(0)), Outcome::RecordsUntil(10), "{rack}");
    }
    assert_eq!(fetch(&cluster, FAR, "c", at(0)), NOT_LEADER);
    let log_bytes = sent_bytes(&cluster, LEADER, "replication", RACK);
    assert!(log_bytes > 0);
    let fetched = ["unknown", "a", "c", "other", RACK, "no-such-rack"]
        .map(|rack| sent_bytes(&cluster, LEADER, "fetch", rack));
    assert_eq!(fetched, [log_bytes, log_bytes, log_bytes, log_bytes, 0, 0]);

    assert_eq!(fetch(&cluster, LEADER, RACK, at(11)), Outcome::Error(ErrorCode::OffsetOutOfRange));

    // Redpanda 11748: the redirect was missing in an incremental response, in which no offset had changed.
    let mut connection = connect(&cluster, LEADER);
    let first = FetchRequest { session_epoch: 0, max_wait_ms: 0, ..request("", at(10)) };
    let session_id = connection.call(VERSION, &first).unwrap().session_id;
    let incremental =
        FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..request(RACK, at(10)) };
    assert_eq!(send(&mut connection, VERSION, &incremental), Outcome::Redirect(NEAR));

    // A client that can't reach the follower comes back with the same offset.
    assert_eq!(send(&mut connection, VERSION, &request(RACK, at(0))), Outcome::Redirect(NEAR));
    assert_eq!(send(&mut connection, VERSION, &request(RACK, at(0))), Outcome::RecordsUntil(10));

    let api = Api::new(cluster.node(LEADER).grpc);
    let leader_only = grpc::FetchRequest { is_leader_only: true, ..grpc_request(TOPIC, 4) };
    assert_eq!(api.fetch(leader_only).unwrap().records.len(), 6);
    let open = ConsumeRequest { start: Some(grpc_request(TOPIC, 4)), grant_bytes: 1 << 20 };
    let mut stream = api.call(LogClient::new(api.channel()).consume(tokio_stream::once(open))).unwrap();
    let redirect =
        grpc::FetchResponse { preferred_read_replica: Some(NEAR), next_offset: 4, ..Default::default() };
    assert_eq!(api.run(stream.message()).unwrap(), Some(redirect));
    assert_eq!(api.run(stream.message()).unwrap(), None);

    // KAFKA-14372, KAFKA-14379: the follower has left the ISR and is offline.
    assert_eq!(cluster.terminate(NEAR), Some(0));
    wait_for_outcome(&cluster, LEADER, &Outcome::RecordsUntil(10));
    cluster.spawn(NEAR);
    wait_for_redirect(&cluster, TOPIC, 10);
    cluster.assert_healthy();
}

#[test]
fn a_follower_serves_what_it_has_and_sends_the_rest_to_the_leader() {
    let mut cluster = with_ten_records(|_| ());
    let leader_epoch =
        || cluster.describe(TOPIC).unwrap()["partitions"][0]["leader_epoch"].as_i64().unwrap() as i32;
    let first_epoch = leader_epoch();
    assert_eq!(fetch(&cluster, NEAR, RACK, at(0)), Outcome::RecordsUntil(10));
    assert_eq!(fetch(&cluster, NEAR, RACK, at(11)), Outcome::Redirect(LEADER));
    // KAFKA-9004: clients that do not know follower reads were served.
    assert_eq!(send(&mut connect(&cluster, NEAR), 10, &request(RACK, at(0))), NOT_LEADER);
    assert_eq!(fetch(&cluster, NEAR, "", at(0)), NOT_LEADER);
    // KAFKA-13778: a follower redirected to another follower.
    let in_epoch = |current_leader_epoch| FetchPartition { current_leader_epoch, ..at(0) };
    assert_eq!(fetch(&cluster, NEAR, "c", in_epoch(first_epoch)), Outcome::Redirect(LEADER));
    assert_eq!(fetch(&cluster, NEAR, "c", at(0)), NOT_LEADER);

    // KAFKA-13837: the replica is removed.
    let removed = fetch_during(&cluster, 10, || reassign(&cluster, "2,4"));
    assert!([Outcome::Redirect(LEADER), NOT_LEADER].contains(&removed), "{removed:?}");
    wait_for_outcome(&cluster, NEAR, &NOT_LEADER);
    wait_for_outcome(&cluster, LEADER, &Outcome::RecordsUntil(10));
    reassign(&cluster, "2,3,4");
    wait_for_redirect(&cluster, TOPIC, 10);

    assert!(sent_bytes(&cluster, LEADER, "move", RACK) > 0);

    // Redpanda 31580: a fetch at the end failed instead of waiting.
    assert_eq!(fetch_during(&cluster, 10, || produce(&cluster, 10..11)), Outcome::RecordsUntil(11));

    let epoch = leader_epoch();
    assert_eq!(
        fetch(&cluster, NEAR, RACK, in_epoch(first_epoch)),
        Outcome::Error(ErrorCode::FencedLeaderEpoch)
    );
    assert_eq!(
        fetch(&cluster, NEAR, RACK, in_epoch(epoch + 1)),
        Outcome::Error(ErrorCode::UnknownLeaderEpoch)
    );
    let after = |last_fetched_epoch, offset| FetchPartition { last_fetched_epoch, ..at(offset) };
    assert_eq!(fetch(&cluster, NEAR, RACK, after(first_epoch, 10)), Outcome::RecordsUntil(11));
    assert_eq!(fetch(&cluster, NEAR, RACK, after(epoch + 1, 10)), Outcome::Redirect(LEADER));
    assert_eq!(fetch(&cluster, NEAR, RACK, after(first_epoch, 11)), Outcome::Redirect(LEADER));
    assert_eq!(fetch(&cluster, LEADER, RACK, after(first_epoch, 11)), Outcome::DivergesAt(10));

    // librdkafka 4616: only the leader may report an offset as out of range.
    cluster.cli(&["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "5"]).ok();
    assert_eq!(fetch(&cluster, NEAR, RACK, at(4)), Outcome::Redirect(LEADER));
    assert_eq!(fetch(&cluster, LEADER, RACK, at(4)), Outcome::Error(ErrorCode::OffsetOutOfRange));

    // The follower loses contact with its leader, and no metadata change tells it so.
    assert_eq!(fetch_during(&cluster, 11, || cluster.pause(LEADER)), Outcome::Redirect(LEADER));
    cluster.resume(LEADER);
    wait_for_redirect(&cluster, TOPIC, 11);

    // KAFKA-15218: the topic is deleted during a fetch.
    let deleted =
        fetch_during(&cluster, 11, || drop(cluster.cli(&["topics", "delete", TOPIC, "--yes"]).ok()));
    let unknown = Outcome::Error(ErrorCode::UnknownTopicOrPartition);
    assert!(deleted == NOT_LEADER || deleted == unknown, "{deleted:?}");
    wait_for_outcome(&cluster, NEAR, &unknown);
    cluster.assert_healthy();
}
