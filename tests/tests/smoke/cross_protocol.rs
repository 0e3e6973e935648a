//! Two protocols, one log: records written by gRPC or by Kafka's protocol are read by the other, byte for
//! byte.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest as KafkaFetchRequest, FetchTopic};
use vltava_model::Offset;
use vltava_model::batch::{Batch, BatchBuilder, Compression, Record, RecordHeader};
use vltava_proto::v1::{self, FetchRequest, PlainRecords, ProduceRequest, RecordFormat, produce_request};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::support::{create, number, rng};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "fronts";

const COMPRESSIONS: [(Compression, v1::Compression); 5] = [
    (Compression::None, v1::Compression::None),
    (Compression::Gzip, v1::Compression::Gzip),
    (Compression::Snappy, v1::Compression::Snappy),
    (Compression::Lz4, v1::Compression::Lz4),
    (Compression::Zstd, v1::Compression::Zstd),
];

/// Null, empty, or some bytes.
fn some_bytes(rng: &mut StdRng) -> Option<Bytes> {
    match rng.random_range(0..5) {
        0 => None,
        1 => Some(Bytes::new()),
        2 => Some(vec![b'v'; rng.random_range(1..5_000)].into()),
        _ => Some((0..rng.random_range(1..200)).map(|_| rng.random::<u8>()).collect()),
    }
}

fn some_record(rng: &mut StdRng, offset: u64, now_ms: i64) -> Record {
    let names = ["", "trace", "trace", "Größe", "\u{1F30A}"];
    let header = |rng: &mut StdRng| RecordHeader::new(names[rng.random_range(0..5)], some_bytes(rng));
    Record {
        offset: Offset::new(offset),
        timestamp_ms: now_ms - rng.random_range(0..10 * 365 * 86_400_000_i64),
        key: some_bytes(rng),
        value: some_bytes(rng),
        headers: (0..rng.random_range(0..4)).map(|_| header(rng)).collect(),
    }
}

fn batch_of(compression: Compression, records: &[Record]) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for record in records {
        let appended = builder.append(
            record.timestamp_ms,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
        appended.expect("the records are small");
    }
    builder.build()
}

fn plain(record: &Record) -> v1::Record {
    let header = |header: &RecordHeader| v1::Header { key: header.key.clone(), value: header.value.clone() };
    v1::Record {
        key: record.key.clone(),
        value: record.value.clone(),
        headers: record.headers.iter().map(header).collect(),
        timestamp_ms: Some(record.timestamp_ms),
        offset: record.offset.get(),
    }
}

/// Without the two fields that the leader sets: base offset and leader epoch.
fn as_sent(batch: &[u8]) -> (&[u8], &[u8]) {
    (&batch[8..12], &batch[16..])
}

/// Fetches from an offset by Kafka's protocol.
fn fetch(connection: &mut Connection, offset: u64) -> Bytes {
    let partition = FetchPartition {
        fetch_offset: offset as i64,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let topic = FetchTopic { topic: TOPIC.to_owned(), partitions: vec![partition], ..FetchTopic::default() };
    let request = KafkaFetchRequest { topics: vec![topic], ..KafkaFetchRequest::default() };
    let mut answer = connection.call(12, &request).expect("it answers");
    let mut partition = answer.responses.remove(0).partitions.remove(0);
    assert_eq!(partition.error_code, 0);
    partition.records.take().expect("there are records")
}

#[test]
fn each_protocol_reads_what_the_other_wrote() {
    let mut rng = rng("fronts");
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    let api = Api::new(cluster.node(1).grpc);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
    let now_ms = now.as_millis() as i64;
    let mut next = 0;
    for round in 0..number("VLTAVA_ROUNDS", 150) {
        let (compression, named) = COMPRESSIONS[rng.random_range(0..COMPRESSIONS.len())];
        let count = rng.random_range(1..20);
        let records: Vec<_> =
            (next..next + count).map(|offset| some_record(&mut rng, offset, now_ms)).collect();
        let batch = batch_of(compression, &records);
        let by_grpc = |payload| ProduceRequest {
            topic: TOPIC.to_owned(),
            payload: Some(payload),
            ..ProduceRequest::default()
        };
        let written_at = match round % 3 {
            0 => {
                let request = requests::produce(TOPIC, [0; 16], 0, batch.clone());
                let appended = connection.call(9, &request).expect("it answers");
                let partition = &appended.responses[0].partition_responses[0];
                assert_eq!(partition.error_code, 0, "{partition:?}");
                partition.base_offset as u64
            }
            1 => {
                let request = by_grpc(produce_request::Payload::Batch(batch.clone()));
                api.append(request).expect("it is written").base_offset.expect("it is told where")
            }
            _ => {
                let mut records: PlainRecords = records.iter().map(plain).collect();
                records.compression = named.into();
                let request = by_grpc(produce_request::Payload::Records(records));
                api.append(request).expect("it is written").base_offset.expect("it is told where")
            }
        };
        assert_eq!(written_at, next);

        let stored = fetch(&mut connection, next);
        let read = |format: RecordFormat| {
            let request = FetchRequest {
                topic: TOPIC.to_owned(),
                offset: next,
                format: format.into(),
                ..FetchRequest::default()
            };
            api.fetch(request).expect("it is read")
        };
        assert_eq!(read(RecordFormat::Batches).batches, stored, "round {round}: both fronts read the same");
        let stored = Batch::parse(stored).expect("one batch follows");
        assert_eq!(stored.header().compression, compression);
        if round % 3 != 2 {
            assert_eq!(
                as_sent(stored.bytes()),
                as_sent(&batch),
                "round {round}: it is stored as it was sent"
            );
        }
        let decoded: Result<Vec<_>, _> = stored.records().expect("they can be unpacked").collect();
        assert_eq!(decoded.expect("they are whole"), records, "round {round}");
        let expected: Vec<_> = records.iter().map(plain).collect();
        assert_eq!(read(RecordFormat::Plain).records, expected, "round {round}");
        next += count;
    }
    cluster.assert_healthy();
}
