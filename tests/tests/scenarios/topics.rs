//! Topics that come and go, and records that are deleted: by hand, by size, by age.

use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::time::Instant;
use vltava_client::{
    Client, ClientError, Consumer, ConsumerOptions, Producer, ProducerOptions, Record, StartAt,
};
use vltava_model::{ErrorCode, Offset, TopicId};
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{DeleteRecordsRequest, FetchRequest, ListOffsetsRequest, OffsetQuery, ProduceRequest};
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::support::{RECOVERY, conclude, create, progress, three, wait_in_sync};
use vltava_tests::fixtures::topics::{TOPIC, partition_dirs};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, cli, machine, wait};

fn id_of(cluster: &Cluster, topic: &str) -> TopicId {
    let described = cluster.describe(topic).expect("it is there");
    described["topic_id"].as_str().and_then(|id| id.parse().ok()).expect("it has an id")
}

async fn send(producer: &Producer, record: Record) -> Result<Offset, ClientError> {
    let written = producer.send(record).await?.await?;
    Ok(written.offset.expect("it is told where"))
}

/// Reads until `count` records have arrived, an error occurs, or the time is up.
async fn read(consumer: &mut Consumer, count: usize) -> Result<Vec<String>, ClientError> {
    let deadline = Instant::now() + RECOVERY;
    let mut read = Vec::new();
    while read.len() < count && Instant::now() < deadline {
        for record in consumer.poll(Duration::from_millis(100)).await? {
            read.push(String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
        }
    }
    Ok(read)
}

/// Clients address topics by name. One that used a deleted topic must not continue in a new one of that name.
#[test]
fn clients_do_not_continue_in_a_recreated_topic() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    let old = id_of(&cluster, TOPIC);
    let runtime = Runtime::new().expect("a runtime starts");
    let servers = cluster.servers();
    let client = || Client::connect(&servers).expect("they are addresses");
    let (producer, mut consumer) = runtime.block_on(async {
        let producer = Producer::new(client(), ProducerOptions::default());
        let mut consumer = Consumer::new(client(), ConsumerOptions::default());
        for number in 0..20 {
            let record = Record::new(TOPIC).partition(0).value(format!("old {number}"));
            send(&producer, record).await.expect("the old topic takes it");
        }
        consumer.assign(TOPIC, 0, StartAt::Earliest).await.expect("it is there");
        assert_eq!(read(&mut consumer, 20).await.expect("it can be read").len(), 20);
        assert_eq!(consumer.topic_id(TOPIC, 0), Some(old));
        (producer, consumer)
    });
    cluster.cli(&["topics", "delete", TOPIC]).ok();
    create(&cluster, TOPIC, 1, 3, &[]);
    let new = id_of(&cluster, TOPIC);
    // Enough records that every offset of the old topic is valid in the new one.
    let lines: String = (0..40).map(|line| format!("new {line}\n")).collect();
    cluster.cli_with(&["produce", TOPIC], lines.as_bytes()).ok();
    runtime.block_on(async {
        let record = || Record::new(TOPIC).partition(0);
        let refused = send(&producer, record().value("for the old one")).await.expect_err("it is gone");
        assert_eq!(refused.code(), ErrorCode::UnknownTopicId, "{refused}");
        assert!(refused.message().contains("deleted and re-created"), "{refused}");
        // From here on the client knows of the new one.
        let refused = send(&producer, record().topic_id(old).value("for the old one")).await;
        assert_eq!(refused.map_err(|error| error.code()), Err(ErrorCode::UnknownTopicId));
        let written = send(&producer, record().value("for the new one")).await;
        assert_eq!(written.expect("the new one takes it"), Offset::new(40));
        producer.flush().await;

        let stopped = read(&mut consumer, 1).await.expect_err("the position is one of the old topic");
        // Or that it was deleted, when that was noticed before the new one was there.
        let gone = [ErrorCode::UnknownTopicId, ErrorCode::UnknownTopicOrPartition];
        assert!(gone.contains(&stopped.code()), "{stopped}");
        assert_eq!(consumer.position(TOPIC, 0), None);
        let kept = consumer.assign_in(TOPIC, old, 0, StartAt::Offset(Offset::new(20))).await;
        assert_eq!(kept.map_err(|error| error.code()), Err(ErrorCode::UnknownTopicId));
        consumer.assign_in(TOPIC, new, 0, StartAt::Earliest).await.expect("it is there");
        let all = read(&mut consumer, 41).await.expect("it can be read");
        assert_eq!((all.len(), all[0].as_str(), all[40].as_str()), (41, "new 0", "for the new one"));
    });
    requests_with_an_id_reach_no_other_topic(&cluster, old, new);
    cluster.assert_healthy();
}

/// The guarantees of the gRPC API itself, for clients in other languages.
fn requests_with_an_id_reach_no_other_topic(cluster: &Cluster, old: TopicId, new: TopicId) {
    let api = Api::new(cluster.node(cluster.leader(TOPIC, 0)).grpc);
    let outcomes = |id: TopicId, name: &str| {
        let (topic_id, topic) = (bytes::Bytes::from(id.to_bytes().to_vec()), name.to_owned());
        let produce = ProduceRequest { topic_id: topic_id.clone(), ..append(name, 0, b"by id") };
        let fetch =
            FetchRequest { topic_id: topic_id.clone(), topic: topic.clone(), ..FetchRequest::default() };
        let partitions = vec![OffsetQuery::default()];
        let list = ListOffsetsRequest {
            topic: topic.clone(),
            partitions,
            topic_id: topic_id.clone(),
            ..Default::default()
        };
        let delete = DeleteRecordsRequest {
            topic,
            topic_id,
            before_offset: Some(0),
            ..DeleteRecordsRequest::default()
        };
        let mut log = LogClient::new(api.channel());
        let listed = api.call(log.list_offsets(list)).expect("it answers").partitions.remove(0);
        let code = |error: ClientError| error.code();
        [
            api.append(produce).map(drop).map_err(code),
            api.fetch(fetch).map(drop).map_err(code),
            listed.error.map_or(Ok(()), |error| Err(code(error.into()))),
            api.call(AdminClient::new(api.channel()).delete_records(delete)).map(drop).map_err(code),
        ]
    };
    assert_eq!(outcomes(old, TOPIC), [Err(ErrorCode::UnknownTopicId); 4]);
    assert_eq!(outcomes(new, "another"), [Err(ErrorCode::InconsistentTopicId); 4]);
    assert_eq!(outcomes(new, TOPIC), [Ok(()); 4]);
    assert_eq!(outcomes(new, ""), [Ok(()); 4]);
}

/// Partitions are added and leaders moved while records flow.
#[test]
fn partitions_are_added_and_leaders_moved_under_load() {
    let mut cluster = three("leader.imbalance.check.interval.seconds = 600");
    create(&cluster, TOPIC, 3, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 3));
    progress(&cluster, &load, 200);
    let leader = cluster.leader(TOPIC, 0);
    cluster.restart(leader);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 3, 3);
    load.longest_gap();
    cluster.cli(&["topics", "elect-leaders"]).ok();
    assert_eq!(cluster.leader(TOPIC, 0), leader, "the preferred replica leads");
    cluster.cli(&["topics", "alter", TOPIC, "--partitions", "6"]).ok();
    progress(&cluster, &load, 200);
    let gap = load.longest_gap();
    eprintln!("leaders were moved and partitions added: longest gap {gap:?}");
    assert!(gap < machine::allow_for_load(Duration::from_secs(5)), "{gap:?}");
    wait_in_sync(&cluster, TOPIC, 6, 3);
    conclude(&mut cluster, load, "moved leaders", TOPIC, 3);
}

/// Deleting partitions that are being written must stop their writers with a clear error, free the space, and
/// not affect another topic's writers.
#[test]
fn topics_are_deleted_while_they_are_written() {
    const DOOMED: [&str; 2] = ["doomed-a", "doomed-b"];
    let mut cluster = three("");
    create(&cluster, TOPIC, 3, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 3));
    progress(&cluster, &load, 200);
    for round in 0..2 {
        for doomed in DOOMED {
            create(&cluster, doomed, 24, 3, &[]);
        }
        std::thread::scope(|scope| {
            let writers = DOOMED.map(|doomed| {
                let args = ["perf", "produce", doomed, "--records", "100000000", "--rate", "1000"];
                let servers = cluster.servers();
                scope.spawn(move || cli::run(&servers, &args, b""))
            });
            for doomed in DOOMED {
                let written = |describe: &serde_json::Value| {
                    let partitions = describe["partitions"].as_array().into_iter().flatten();
                    let ends = partitions.filter_map(|partition| partition["high_watermark"].as_u64());
                    ends.filter(|end| *end > 0).count()
                };
                let busy = wait::until("most of its partitions to be written", RECOVERY, || {
                    match cluster.describe(doomed) {
                        Ok(described) if written(&described) >= 12 => Ok(()),
                        Ok(described) => Err(format!("{} are", written(&described))),
                        Err(error) => Err(error),
                    }
                });
                busy.unwrap_or_else(|error| panic!("round {round}: {error}\n{}", cluster.logs()));
                // On a busy machine the controller can fail over, which leaves the outcome unknown.
                cluster.eventually("the deletion", || {
                    let output = cluster.cli(&["topics", "delete", doomed, "--now", "--if-exists"]);
                    if output.code == Some(5) { Err(output.err) } else { Ok(output.ok()) }
                });
            }
            for writer in writers {
                let ended = writer.join().expect("the command line ran");
                // It exits by itself, long before the delivery timeout.
                assert!(ended.code.is_some_and(|code| code != 0), "{ended:?}");
                assert!(ended.err.contains("doomed"), "which topic is gone? {}", ended.err);
            }
        });
        progress(&cluster, &load, 200);
    }
    let gone =
        wait::until("the deleted partitions' files to go", RECOVERY, || match partition_dirs(&cluster) {
            9 => Ok(()),
            left => Err(format!("{left} are left, 9 were to stay")),
        });
    gone.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    conclude(&mut cluster, load, "deleted under load", TOPIC, 3);
}

/// Users rely on retention and deletion to erase personal data.
#[test]
fn deleted_records_leave_the_disk_of_an_idle_broker() {
    let extra = "log.retention.check.interval.ms = 1000".to_owned();
    let cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &["file.delete.delay.ms=0"]);
    cluster.cli_with(&["produce", TOPIC], b"erase-me\n").ok();
    let copies = || {
        let found =
            std::process::Command::new("grep").args(["-rls", "erase-me"]).arg(cluster.data(1)).output();
        String::from_utf8(found.expect("grep runs").stdout).expect("paths are text")
    };
    cluster.cli(&["configs", "alter", "--topic", TOPIC, "--add-config", "retention.ms=1"]).ok();
    cluster.eventually("only the journal to have the record", || match copies() {
        files if files.contains(".journal") && !files.contains(".log") => Ok(()),
        files => Err(files),
    });
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", "log.journal.max.age.ms=1000"]).ok();
    cluster.eventually("no file to have the record", || match copies() {
        files if files.is_empty() => Ok(()),
        files => Err(files),
    });
}
