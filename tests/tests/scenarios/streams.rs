//! Records and streams that could exhaust memory: large when decompressed, read slowly, or sent without
//! waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio_stream::Stream;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::transport::Endpoint;
use vltava_client::{Client, Consumer, ConsumerOptions, Producer, ProducerOptions, StartAt};
use vltava_model::ErrorCode;
use vltava_model::batch::MAX_BATCH_BYTES;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{
    Compression, ConsumeRequest, FetchRequest, MetadataRequest, PlainRecords, ProduceRequest, Record,
    RecordFormat, produce_request,
};
use vltava_tests::cluster::http_get;
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::support::{PATIENT, RECOVERY, create, three, wait_in_sync};
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "streams";

fn single() -> Cluster {
    Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() })
}

/// Records of repetitive text, which compress into one small batch.
fn repetitive(records: usize, bytes: usize) -> ProduceRequest {
    let text = "all work and no play ".repeat(bytes / 21);
    let record = Record { value: Some(text.into()), ..Record::default() };
    let mut records: PlainRecords = std::iter::repeat_n(record, records).collect();
    records.compression = Compression::Zstd.into();
    ProduceRequest { payload: Some(produce_request::Payload::Records(records)), ..append(TOPIC, 0, b"") }
}

/// `count` requests of one small record each, sent separately and without waiting for responses.
fn small(count: u64, sent: Arc<AtomicU64>) -> impl Stream<Item = ProduceRequest> {
    let (sender, requests) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        for correlation_id in 0..count {
            let request =
                ProduceRequest { correlation_id, timeout_ms: 120_000, ..append(TOPIC, 0, b"small") };
            if sender.send(request).await.is_err() {
                return;
            }
            sent.fetch_add(1, Ordering::Relaxed);
        }
    });
    ReceiverStream::new(requests)
}

#[test]
fn a_pipelining_producer_gets_backpressure_without_blocking_other_calls() {
    // The windows, buffers and requests in flight hold at most about 64,000.
    const RECORDS: u64 = 100_000;
    // The producer must make no progress during this many calls on the same connection, and for this long.
    const CALLS: u32 = 200;
    const STALL: Duration = Duration::from_secs(1);
    // This budget gives a stream the smallest window.
    let mut cluster =
        vltava_tests::fixtures::scheduled_delivery::single("queued.max.request.bytes = \"128MiB\"");
    create(&cluster, TOPIC, 1, 1, &[]);
    let port = cluster.node(1).grpc;
    let sent = Arc::new(AtomicU64::new(0));
    Api::new(port).run(async {
        // Unread responses keep requests in flight for as long as the test needs. A paused follower would do so
        // only until its keepalive expires.
        let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap();
        let endpoint =
            endpoint.initial_stream_window_size(64 << 10).initial_connection_window_size(512 << 20);
        let mut log = LogClient::new(endpoint.connect_lazy());
        let mut responses = log.produce(small(RECORDS, sent.clone())).await.expect("it opens").into_inner();
        let mut before = 0;
        let mut calls = 0;
        let mut progressed_at = Instant::now();
        while calls < CALLS || progressed_at.elapsed() < STALL {
            let asked = tokio::time::timeout(RECOVERY, log.metadata(MetadataRequest::default())).await;
            asked.expect("an answer in time").expect("the connection is alive");
            let now = sent.load(Ordering::Relaxed);
            calls += 1;
            if now != before {
                calls = 0;
                progressed_at = Instant::now();
            }
            before = now;
        }
        eprintln!("the producer stalled after {before} requests");
        assert!(before < RECORDS, "nothing slowed it down");
        for offset in 0..RECORDS {
            let response = responses.message().await.expect("it is alive").expect("there is a response");
            assert_eq!((response.correlation_id, response.error), (offset, None));
            assert_eq!(response.base_offset, Some(offset));
        }
        assert!(
            responses.message().await.expect("it ends in order").is_none(),
            "more responses than requests"
        );
    });
    cluster.assert_healthy();
}

#[test]
fn the_largest_batch_that_is_taken_is_replicated_and_read() {
    let mut cluster =
        three(&format!("socket.request.max.bytes = 419430400\nmessage.max.bytes = 104857600\n{PATIENT}"));
    create(&cluster, TOPIC, 1, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let api = Api::new(cluster.node(cluster.leader(TOPIC, 0)).grpc);
    let of_size = |bytes: usize| {
        let around = encoded(&vec![b'x'; bytes - 100]).len() - (bytes - 100);
        let batch = encoded(&vec![b'x'; bytes - around]);
        assert_eq!(batch.len(), bytes);
        let payload = Some(produce_request::Payload::Batch(batch));
        ProduceRequest { payload, timeout_ms: 120_000, ..append(TOPIC, 0, b"") }
    };
    let refused = api.append(of_size(MAX_BATCH_BYTES + 1)).expect_err("it is too large");
    assert_eq!(refused.code(), ErrorCode::MessageTooLarge);
    assert!(refused.to_string().contains(&MAX_BATCH_BYTES.to_string()), "{refused}");
    // Acknowledged by all replicas.
    api.append(of_size(MAX_BATCH_BYTES)).expect("it is replicated");
    let servers = cluster.servers();
    let read = api.run(async {
        let client = Client::connect(&servers).expect("the addresses are right");
        let mut consumer = Consumer::new(client, ConsumerOptions::default());
        consumer.assign_topic(TOPIC, StartAt::Earliest).await.expect("the topic is there");
        consumer.poll(RECOVERY).await.expect("it can be read")
    });
    let lengths: Vec<_> = read.iter().map(|record| record.value.as_ref().map(Bytes::len)).collect();
    assert!(matches!(lengths[..], [Some(length)] if length > MAX_BATCH_BYTES - 100), "{lengths:?}");
    cluster.assert_healthy();
}

#[test]
fn a_fetch_that_waits_for_many_bytes_reads_them_once() {
    const APPENDS: usize = 30;
    const RECORD: usize = 1000;
    let mut cluster = single();
    create(&cluster, TOPIC, 1, 1, &[]);
    let (node, api) = (cluster.node(1), Api::new(cluster.node(1).grpc));
    let fetched = || {
        let page = http_get(node.http, "/metrics").expect("the node answers");
        let of_topic = format!("vltava_topic_fetched_bytes_total{{topic=\"{TOPIC}\"}} ");
        ["vltava_broker_fetched_bytes_total ", &of_topic].map(|name| {
            let line = page.lines().find_map(|line| line.strip_prefix(name));
            line.expect("it is counted").parse::<f64>().expect("a number") as u64
        })
    };
    let before = fetched();
    let answer = api.run(async {
        let mut log = LogClient::new(api.channel());
        let mut reader = log.clone();
        let request = FetchRequest {
            topic: TOPIC.to_owned(),
            min_bytes: (APPENDS * RECORD) as u32,
            max_wait_ms: 60_000,
            format: RecordFormat::Batches.into(),
            ..FetchRequest::default()
        };
        let waiting = tokio::spawn(async move { reader.fetch(request).await });
        while !waiting.is_finished() {
            log.append(append(TOPIC, 0, &[b'x'; RECORD])).await.expect("it is written");
        }
        waiting.await.expect("it ends").expect("it is answered").into_inner()
    });
    assert!(answer.bytes >= (APPENDS * RECORD) as u64, "{} bytes", answer.bytes);
    let after = fetched();
    assert_eq!([0, 1].map(|i| after[i] - before[i]), [answer.bytes; 2]);
    cluster.assert_healthy();
}

#[test]
fn responses_are_bounded_whatever_records_decompress_to() {
    const BATCHES: usize = 3;
    const RECORDS: usize = 10;
    const RECORD: usize = 3_000_000;
    let mut cluster = single();
    create(&cluster, TOPIC, 1, 1, &[]);
    let api = Api::new(cluster.node(1).grpc);
    for _ in 0..BATCHES {
        api.append(repetitive(RECORDS, RECORD)).expect("the batch is small");
    }
    let (mut offset, total) = (0, (BATCHES * RECORDS) as u64);
    while offset < total {
        let request = FetchRequest { topic: TOPIC.to_owned(), offset, ..FetchRequest::default() };
        let answer = api.fetch(request).expect("a client's usual limit is enough");
        assert_eq!(answer.records.iter().map(|record| record.offset).collect::<Vec<_>>(), [offset]);
        assert_eq!(answer.next_offset, offset + 1);
        offset = answer.next_offset;
    }
    let larger = FetchRequest { max_bytes: 7_000_000, topic: TOPIC.to_owned(), ..FetchRequest::default() };
    let answer = api.call(LogClient::new(api.channel()).max_decoding_message_size(8 << 20).fetch(larger));
    assert_eq!(answer.map(|answer| answer.records.len()), Ok(2));
    // A stream whose client grants as many bytes as it has read.
    let read = api.run(async {
        let (grants, requests) = tokio::sync::mpsc::unbounded_channel();
        let start = FetchRequest { topic: TOPIC.to_owned(), ..FetchRequest::default() };
        let open = ConsumeRequest { start: Some(start), grant_bytes: 1_000_000 };
        grants.send(open).expect("the stream is open");
        let requests = UnboundedReceiverStream::new(requests);
        let opened = LogClient::new(api.channel()).consume(requests).await.expect("it can be read");
        let (mut answers, mut read) = (opened.into_inner(), 0);
        while read < total {
            let answer = answers.message().await.expect("a usual limit is enough").expect("there is more");
            assert_eq!(answer.records.len(), 1);
            read = answer.next_offset;
            let more = ConsumeRequest { start: None, grant_bytes: answer.bytes };
            grants.send(more).expect("the stream is open");
        }
        read
    });
    assert_eq!(read, total);
    // The Rust client decompresses by itself.
    let servers = cluster.servers();
    let most = api.run(async {
        let client = Client::connect(&servers).expect("the server is there");
        let mut consumer = Consumer::new(client, ConsumerOptions::default());
        consumer.assign_topic(TOPIC, StartAt::Earliest).await.expect("the topic is there");
        let (mut read, mut most) = (0, 0);
        while read < total {
            let records = consumer.poll(RECOVERY).await.expect("it can be read");
            assert!(!records.is_empty(), "{read} were read");
            assert_eq!(records[0].offset.get(), read);
            read += records.len() as u64;
            most = most.max(records.len());
        }
        most
    });
    assert_eq!(most, 2, "records of one poll: as many as may be read ahead");
    cluster.assert_healthy();
}

/// More streams than one connection allows: each partition is written and read over its own.
#[test]
fn one_client_writes_and_reads_thousands_of_partitions() {
    const PARTITIONS: u32 = 5_000;
    let mut cluster = single();
    create(&cluster, TOPIC, PARTITIONS, 1, &[]);
    // The command does not wait for a busy broker to open so many logs.
    vltava_tests::fixtures::scheduled_delivery::eventually(&cluster, "the topic", || {
        let topics = cluster.cli(&["topics", "list"]).out;
        if topics.contains(TOPIC) { Ok(()) } else { Err(topics) }
    });
    let servers = cluster.servers();
    Api::new(cluster.node(1).grpc).run(async {
        let client = Client::connect(&servers).expect("the server is there");
        let producer = Producer::new(client.clone(), ProducerOptions::default());
        let mut sent = Vec::new();
        for partition in 0..PARTITIONS {
            let record = vltava_client::Record::new(TOPIC).partition(partition).value("v");
            sent.push(producer.send(record).await.expect("there is room"));
        }
        for delivery in sent {
            delivery.await.expect("it is written");
        }
        let mut consumer = Consumer::new(client, ConsumerOptions::default());
        consumer.assign_topic(TOPIC, StartAt::Earliest).await.expect("the topic is there");
        let mut read = 0;
        while read < PARTITIONS as usize {
            let records = consumer.poll(RECOVERY).await.expect("it can be read");
            assert!(!records.is_empty(), "{read} were read");
            read += records.len();
        }
        assert_eq!(read, PARTITIONS as usize);
    });
    cluster.assert_healthy();
}
