//! Transactions as readers see them. Their batches are written into the log of a stopped node, as if it had
//! crashed before a sync, so that several are open at once.

use vltava_kafka::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest as KafkaFetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_model::batch::{Batch, BatchBuilder, Compression, EndMarker, TransactionResult};
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use vltava_proto::status::detail_of;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{FetchRequest, IsolationLevel, RecordFormat};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactions::{part, write};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "transactions";

fn plain(value: &str) -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(1_000, None, Some(value.as_bytes()), &[]).expect("it is small");
    builder.build_batch()
}

fn end(producer: u64, result: TransactionResult) -> Batch {
    let (producer, epoch) = (ProducerId::new(producer), ProducerEpoch::ZERO);
    EndMarker { producer, epoch, result, coordinator_epoch: LeaderEpoch::new(5) }.to_batch(1_000)
}

fn consume(cluster: &Cluster, isolation: &str) -> Vec<String> {
    let flags =
        ["consume", TOPIC, "--from-beginning", "--to-end", "--timeout-ms", "20000", "--isolation", isolation];
    cluster.cli(&flags).ok().lines().map(str::to_owned).collect()
}

/// Fetches from offset 0 by Kafka's protocol.
fn fetch(connection: &mut Connection, isolation_level: i8) -> PartitionData {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic = FetchTopic { topic: TOPIC.to_owned(), partitions: vec![partition], ..FetchTopic::default() };
    let request = KafkaFetchRequest { topics: vec![topic], isolation_level, ..KafkaFetchRequest::default() };
    let mut answer = connection.call(12, &request).expect("it answers");
    answer.responses.remove(0).partitions.remove(0)
}

/// The latest offset according to ListOffsets.
fn latest(connection: &mut Connection, isolation_level: i8) -> i64 {
    let partition = ListOffsetsPartition { timestamp: -1, current_leader_epoch: -1, ..Default::default() };
    let topic = ListOffsetsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
    let request =
        ListOffsetsRequest { replica_id: -1, isolation_level, topics: vec![topic], ..Default::default() };
    connection.call(7, &request).expect("it answers").topics[0].partitions[0].offset
}

#[test]
fn readers_of_committed_records_get_whole_transactions_only() {
    use TransactionResult::{Abort, Commit};
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    cluster.cli_with(&["produce", TOPIC], b"first\n").ok();
    write(
        &mut cluster,
        &[
            part(8, 0, "aborted"),
            part(7, 0, "committed"),
            part(8, 1, "aborted, too"),
            end(8, Abort),
            part(7, 1, "committed, too"),
            end(7, Commit),
            part(8, 2, "open"),
            plain("last"),
        ],
    );
    let committed = ["first", "committed", "committed, too"];
    let all = ["first", "aborted", "committed", "aborted, too", "committed, too", "open", "last"];
    assert_eq!(consume(&cluster, "read_committed"), committed);
    assert_eq!(consume(&cluster, "read_uncommitted"), all);

    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    let read = fetch(&mut connection, 1);
    assert_eq!((read.error_code, read.high_watermark, read.last_stable_offset), (0, 9, 7));
    let aborted = read.aborted_transactions.expect("the client has to leave them out itself");
    assert_eq!(aborted.iter().map(|it| (it.producer_id, it.first_offset)).collect::<Vec<_>>(), [(8, 1)]);
    let batches = Batch::split(read.records.expect("there are some"), usize::MAX).expect("they are whole");
    assert_eq!(batches.last().map(|last| last.header().end_offset()), Some(Offset::new(7)));
    let read = fetch(&mut connection, 0);
    assert_eq!((read.last_stable_offset, read.aborted_transactions), (7, None));
    assert_eq!((latest(&mut connection, 1), latest(&mut connection, 0)), (7, 9));
    let topic = TopicRequest { name: TOPIC.to_owned(), partition_indexes: vec![0] };
    let producers =
        connection.call(0, &DescribeProducersRequest { topics: vec![topic] }).expect("it answers");
    let active = producers.topics[0].partitions[0].active_producers.iter();
    // The producer of `vltava produce` has had no transactions.
    let active = active.filter(|it| it.coordinator_epoch >= 0);
    let active = active.map(|it| (it.producer_id, it.coordinator_epoch, it.current_txn_start_offset));
    assert_eq!(active.collect::<Vec<_>>(), [(7, 5, -1), (8, 5, 7)]);

    let api = Api::new(cluster.node(1).grpc);
    for format in [RecordFormat::Plain, RecordFormat::Batches] {
        let request = FetchRequest {
            topic: TOPIC.to_owned(),
            format: format.into(),
            isolation_level: IsolationLevel::ReadCommitted.into(),
            ..FetchRequest::default()
        };
        let read = api.fetch(request).expect("it is read");
        assert_eq!((read.next_offset, read.high_watermark), (7, 7));
        let batches = Batch::split(read.batches, usize::MAX).expect("they are whole");
        let unpacked = batches.iter().flat_map(|batch| batch.records().expect("they are whole").flatten());
        let values = read.records.into_iter().map(|record| record.value);
        let values: Vec<_> = values.chain(unpacked.map(|record| record.value)).flatten().collect();
        assert_eq!(values, committed, "{format:?}");
    }

    let beyond = FetchRequest {
        topic: TOPIC.to_owned(),
        offset: 100,
        isolation_level: IsolationLevel::ReadCommitted.into(),
        ..FetchRequest::default()
    };
    let refused = api.run(LogClient::new(api.channel()).fetch(beyond)).expect_err("nothing is there");
    let detail = detail_of(&refused);
    assert_eq!((detail.log_start_offset, detail.high_watermark), (Some(0), Some(7)), "{refused}");

    write(&mut cluster, &[end(8, Commit)]);
    assert_eq!(consume(&cluster, "read_committed"), ["first", "committed", "committed, too", "open", "last"]);
    cluster.assert_healthy();
}
