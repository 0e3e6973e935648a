//! Log compaction: every replica shrinks to the last record of each key, and every client can read the
//! result.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest as KafkaFetchRequest, FetchTopic};
use vltava_model::batch::Batch;
use vltava_proto::v1::{FetchRequest, RecordFormat};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

use crate::api::Api;
use crate::support::{RECOVERY, assert_replicas_agree, create, wait_in_sync};

const TOPIC: &str = "compacted";
const KEYS: usize = 100;
const CONFIGS: &[&str] = &[
    "cleanup.policy=compact",
    "segment.bytes=65536",
    "min.cleanable.dirty.ratio=0.01",
    "delete.retention.ms=1000",
];

/// The last value of each key.
type Values = BTreeMap<String, Option<String>>;

/// A controller and three brokers whose cleaners run every 200 ms.
fn cluster() -> Cluster {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let extra = "log.cleaner.backoff.ms = 200".to_owned();
    Cluster::with(ClusterOptions { nodes, extra, ..ClusterOptions::default() })
}

/// Writes records; the value `null` is a tombstone.
fn write(cluster: &Cluster, records: impl IntoIterator<Item = (String, String)>) {
    let lines: String = records.into_iter().map(|(key, value)| format!("{key}:{value}\n")).collect();
    let args = ["produce", TOPIC, "--key-separator", ":", "--null-marker", "null", "--batch-size", "4000"];
    cluster.cli_with(&args, lines.as_bytes()).ok();
}

/// One record for each key in each round.
fn rounds(rounds: std::ops::Range<usize>) -> impl Iterator<Item = (String, String)> {
    rounds.flat_map(|round| (0..KEYS).map(move |key| (format!("key-{key}"), format!("{round:0>100}"))))
}

fn replica(cluster: &Cluster, node: u32) -> PathBuf {
    let topic_id = cluster.describe(TOPIC).expect("the topic is there")["topic_id"].clone();
    let name = format!("{}-0", topic_id.as_str().expect("it has an id"));
    cluster.log_dirs(node)[0].join(name)
}

/// The bytes of a node's segments, and their number.
fn stored(cluster: &Cluster, node: u32) -> (u64, usize) {
    let listed = fs::read_dir(replica(cluster, node)).expect("the node has a replica");
    // Segments may be created and deleted meanwhile.
    let lengths = listed.flatten().filter(|entry| entry.file_name().to_string_lossy().ends_with(".log"));
    let lengths: Vec<u64> = lengths.filter_map(|entry| Some(entry.metadata().ok()?.len())).collect();
    (lengths.iter().sum(), lengths.len())
}

/// Waits until the replicas on these nodes have at most `most` bytes.
fn wait_small(cluster: &Cluster, nodes: impl IntoIterator<Item = u32>, most: u64) {
    for node in nodes {
        let shrunk = wait::until("the log to shrink", RECOVERY, || match stored(cluster, node) {
            (bytes, _) if bytes <= most => Ok(()),
            (bytes, segments) => Err(format!("node {node} has {bytes} bytes in {segments} segments")),
        });
        shrunk.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    }
}

fn take(batches: Bytes, from: u64, values: &mut Values) {
    for batch in Batch::split(batches, usize::MAX).expect("they are whole") {
        for record in batch.records().expect("they can be read").map(Result::unwrap) {
            if record.offset.get() >= from {
                let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).expect("it was text");
                values.insert(text(&record.key.expect("each has one")), record.value.as_ref().map(text));
            }
        }
    }
}

/// Reads everything by gRPC, up to a lag of 0.
fn read_by_grpc(cluster: &Cluster) -> Values {
    let connect = || Api::new(cluster.node(cluster.leader(TOPIC, 0)).grpc);
    let mut api = connect();
    let (mut values, mut offset) = (Values::new(), 0);
    loop {
        let format = RecordFormat::Batches.into();
        let request = FetchRequest { topic: TOPIC.to_owned(), offset, format, ..FetchRequest::default() };
        let read = wait::until("the leader", RECOVERY, || match api.fetch(request.clone()) {
            // A preferred leader that has restarted takes over at any moment.
            Err(error) if error.code() == vltava_model::ErrorCode::NotLeaderOrFollower => {
                api = connect();
                Err(error.to_string())
            }
            read => Ok(read.expect("the leader answers")),
        });
        let read = read.expect("there is a leader");
        take(read.batches, offset, &mut values);
        if read.next_offset == read.high_watermark {
            return values;
        }
        assert!(read.next_offset > offset, "it goes on at {offset}");
        offset = read.next_offset;
    }
}

/// Reads everything as Kafka's clients do: each fetch starts after the last batch received.
fn read_by_kafka(cluster: &Cluster) -> Values {
    let leader = cluster.node(cluster.leader(TOPIC, 0));
    let mut connection = Connection::open(leader.kafka[0]).expect("it listens");
    let (mut values, mut offset) = (Values::new(), 0);
    loop {
        let partition = FetchPartition {
            fetch_offset: offset,
            current_leader_epoch: -1,
            partition_max_bytes: 20_000,
            ..FetchPartition::default()
        };
        let topic = FetchTopic { topic: TOPIC.into(), partitions: vec![partition], ..FetchTopic::default() };
        let request = KafkaFetchRequest {
            replica_id: -1,
            max_bytes: 20_000,
            session_epoch: -1,
            topics: vec![topic],
            ..KafkaFetchRequest::default()
        };
        let answer = connection.call(12, &request).expect("it answers");
        let read = &answer.responses[0].partitions[0];
        assert_eq!(read.error_code, 0);
        let batches = read.records.clone().unwrap_or_default();
        let last = Batch::split(batches.clone(), usize::MAX).expect("they are whole").pop();
        let last =
            last.unwrap_or_else(|| panic!("nothing comes at {offset}, before {}", read.high_watermark));
        take(batches, offset as u64, &mut values);
        offset = last.header().end_offset().to_wire();
        if offset == read.high_watermark {
            return values;
        }
    }
}

/// Checks the last value of each key by gRPC, by Kafka's protocol and by the command line.
fn assert_values(cluster: &Cluster, expected: &Values) {
    let present =
        |values: Values| values.into_iter().filter(|(_, value)| value.is_some()).collect::<Values>();
    assert_eq!(&present(read_by_grpc(cluster)), expected);
    assert_eq!(&present(read_by_kafka(cluster)), expected);
    let args = ["consume", TOPIC, "--from-beginning", "--to-end", "--print-key", "--null-marker", "null"];
    let lines = cluster.cli(&args).ok();
    let pairs = lines.lines().map(|line| line.split_once('\t').expect("a key and a value"));
    let value = |value: &str| (value != "null").then(|| value.to_owned());
    let read: Values = pairs.map(|(key, text)| (key.to_owned(), value(text))).collect();
    assert_eq!(&present(read), expected);
}

#[test]
fn a_log_shrinks_to_the_last_record_of_each_key() {
    let mut cluster = cluster();
    create(&cluster, TOPIC, 1, 3, CONFIGS);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let refused = cluster.cli_with(&["produce", TOPIC], b"without a key\n");
    assert!(refused.err.contains("has no key"), "{refused:?}");

    write(&cluster, rounds(0..100));
    // A hundred times as much was written: 1.2 MB. The active segment is not compacted.
    wait_small(&cluster, 2..=4, 100_000);
    let mut expected: Values = rounds(99..100).map(|(key, value)| (key, Some(value))).collect();
    assert_values(&cluster, &expected);

    // Deleted keys are gone, and then their tombstones, too.
    let deleted: Vec<String> = (0..20).map(|key| format!("key-{key}")).collect();
    write(&cluster, deleted.iter().map(|key| (key.clone(), "null".to_owned())));
    expected.retain(|key, _| !deleted.contains(key));
    assert_values(&cluster, &expected);
    let rest =
        |round| rounds(round..round + 1).filter(|(key, _)| expected.contains_key(key)).collect::<Vec<_>>();
    (100..110).for_each(|round| write(&cluster, rest(round)));
    let expected: Values = rest(109).into_iter().map(|(key, value)| (key, Some(value))).collect();
    let gone = wait::until("the tombstones to go", RECOVERY, || {
        let read = read_by_grpc(&cluster);
        if read == expected { Ok(()) } else { Err(format!("there are {} keys", read.len())) }
    });
    gone.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));

    // One follower was away while others compacted, another has lost its disk.
    let leader = cluster.leader(TOPIC, 0);
    let followers: Vec<u32> = (2..=4).filter(|node| *node != leader).collect();
    cluster.kill(followers[0]);
    (110..160).for_each(|round| write(&cluster, rest(round)));
    let expected: Values = rest(159).into_iter().map(|(key, value)| (key, Some(value))).collect();
    cluster.spawn(followers[0]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.kill(followers[1]);
    for dir in cluster.log_dirs(followers[1]) {
        fs::remove_dir_all(dir).expect("the disk can be emptied");
    }
    cluster.spawn(followers[1]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    wait_small(&cluster, 2..=4, 100_000);
    assert_values(&cluster, &expected);
    cluster.assert_healthy();
    // Any replica can take over as leader, and the others can follow it.
    for _ in 0..2 {
        cluster.kill(cluster.leader(TOPIC, 0));
        assert_values(&cluster, &expected);
        let away = (2..=4).find(|node| !cluster.runs(*node)).expect("one was killed");
        cluster.spawn(away);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, 1, 3);
    }
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "compaction", TOPIC, 1);
}

/// While a replica is down, the others compact for longer than `delete.retention.ms`.
#[test]
fn a_key_stays_deleted_where_a_replica_missed_its_tombstone() {
    let mut cluster = cluster();
    create(&cluster, TOPIC, 1, 3, CONFIGS);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    write(&cluster, rounds(0..3));
    let leader = cluster.leader(TOPIC, 0);
    let away = (2..=4).find(|node| *node != leader).expect("there are three");
    cluster.kill(away);

    let is_deleted = |key: &str| key.ends_with('7');
    write(&cluster, rounds(0..1).filter(|(key, _)| is_deleted(key)).map(|(key, _)| (key, "null".to_owned())));
    let others = |round: usize| rounds(round..round + 1).filter(|(key, _)| !is_deleted(key));
    let (began, mut round) = (Instant::now(), 3);
    while began.elapsed() < Duration::from_secs(4) || round < 20 {
        write(&cluster, others(round));
        round += 1;
    }
    wait_small(&cluster, (2..=4).filter(|node| *node != away), 100_000);

    cluster.spawn(away);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let expected = |round| others(round).map(|(key, value)| (key, Some(value))).collect::<Values>();
    assert_values(&cluster, &expected(round - 1));
    let rest: Vec<u32> = (2..=4).filter(|node| *node != away).collect();
    rest.iter().for_each(|node| cluster.kill(*node));
    assert_eq!(cluster.leader(TOPIC, 0), away);
    assert_values(&cluster, &expected(round - 1));

    // Once all replicas are up and have compacted, the tombstones are removed.
    rest.iter().for_each(|node| cluster.spawn(*node));
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    (round..round + 10).for_each(|round| write(&cluster, others(round)));
    let gone = wait::until("the tombstones to go", RECOVERY, || {
        let read = read_by_grpc(&cluster);
        if read == expected(round + 9) { Ok(()) } else { Err(format!("there are {} keys", read.len())) }
    });
    gone.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}
