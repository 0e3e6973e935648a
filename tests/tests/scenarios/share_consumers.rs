//! Members of share groups by gRPC, the Rust client and `vltava consume --share-group`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_client::{AcknowledgeType, ClientError, ErrorCode};
use vltava_proto::v1::share_consume_request::Action;
use vltava_proto::v1::share_consume_response::Event;
use vltava_proto::v1::share_group_client::ShareGroupClient;
use vltava_proto::v1::{
    self, AcknowledgeRecords, AcknowledgedRange, FetchShared, OpenShareSession, PartitionAcknowledgements,
    ShareConsumeRequest, ShareHeartbeatRequest, SharedPartition, SharedPartitions,
};
use vltava_tests::fixtures::share_consumers::{Worker, value};
use vltava_tests::fixtures::share_groups::{
    CONFIG, JOBS, WORKERS, configure, produce, single, wait_position,
};
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::{Cluster, wait};

#[test]
fn a_group_that_waits_for_a_key_names_it() {
    let cluster = single("");
    cluster.cli_with(&["produce", JOBS, "--key-separator", ":"], "hot:x\n".repeat(150).as_bytes()).ok();
    configure(&cluster, WORKERS, &["share.key.order=true", "share.partition.max.record.locks=100"]);
    let (mut holder, mut idle) =
        (Worker::join(&cluster, WORKERS, JOBS), Worker::join(&cluster, WORKERS, JOBS));
    assert_eq!(holder.poll().len(), 1);
    wait::until("a full window", RECOVERY, || {
        assert_eq!(idle.runtime.block_on(idle.consumer.poll(Duration::from_millis(50))), Ok(Vec::new()));
        let described = cluster.cli(&["groups", "describe", WORKERS]).ok();
        described.contains("wait for offset 0, with the key 'hot'").then_some(()).ok_or(described)
    })
    .unwrap();
}

#[test]
fn a_stream_sends_plain_records_and_outlasts_wrong_requests() {
    let cluster = single("");
    cluster.cli_with(&["produce", JOBS, "--compression", "zstd"], b"a\nb\nc\n").ok();
    configure(&cluster, WORKERS, &[]);
    let exchange = async {
        let mut service = ShareGroupClient::connect(format!("http://{}", cluster.servers())).await.unwrap();
        let (group_id, topics) = (WORKERS.to_owned(), vec![JOBS.to_owned()]);
        let join = ShareHeartbeatRequest {
            group_id: group_id.clone(),
            member_id: "m".into(),
            topics,
            ..Default::default()
        };
        let nameless =
            service.heartbeat(ShareHeartbeatRequest { member_id: String::new(), ..join.clone() }).await;
        assert_eq!(ClientError::from(nameless.unwrap_err()).code(), ErrorCode::InvalidRequest);
        let mut partitions = loop {
            match service.heartbeat(join.clone()).await.map_err(ClientError::from) {
                Ok(joined) => break joined.into_inner().assignment.unwrap().partitions,
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        };
        let jobs = partitions[0].clone();
        partitions.push(SharedPartition { partition: 9, ..jobs.clone() });

        let (requests, sent) = mpsc::unbounded_channel();
        let send = |action| requests.send(ShareConsumeRequest { action: Some(action) }).unwrap();
        send(Action::Open(OpenShareSession { group_id, ..Default::default() }));
        send(Action::Partitions(SharedPartitions { partitions }));
        send(Action::Fetch(FetchShared { max_records: 1, max_bytes: 0 }));
        let mut responses = service.consume(UnboundedReceiverStream::new(sent)).await.unwrap().into_inner();
        let mut next = async || responses.message().await.map(|response| response.unwrap().event.unwrap());
        let Ok(Event::Failed(unknown)) = next().await else { panic!("partition 9 does not exist") };
        assert_eq!(unknown.error.unwrap().name, "UNKNOWN_TOPIC_OR_PARTITION");
        for (offset, value) in [(0, "a"), (1, "b")] {
            let Ok(Event::Delivered(delivered)) = next().await else { panic!("there are records") };
            let [only] = &delivered.records[..] else { panic!("{delivered:?}") };
            let record = only.record.as_ref().unwrap();
            assert_eq!(
                (record.offset, record.value.as_deref(), only.delivery_count),
                (offset, Some(value.as_bytes()), 1)
            );
            let accept = v1::AcknowledgeType::Accept as i32;
            for (last_offset, r#type, errors) in [(u64::MAX, accept, 1), (offset, 9, 1), (offset, accept, 0)]
            {
                let ranges = vec![AcknowledgedRange {
                    first_offset: offset,
                    last_offset,
                    r#type,
                    ..Default::default()
                }];
                let partitions = vec![PartitionAcknowledgements { partition: Some(jobs.clone()), ranges }];
                send(Action::Acknowledge(AcknowledgeRecords { correlation_id: 7, partitions }));
                let Ok(Event::Acknowledged(result)) = next().await else { panic!("no more was fetched") };
                assert_eq!((result.correlation_id, result.errors.len()), (7, errors), "{result:?}");
            }
            send(Action::Fetch(FetchShared { max_records: 1 - offset as u32, max_bytes: 0 }));
        }
        send(Action::Open(OpenShareSession::default()));
        assert_eq!(ClientError::from(next().await.unwrap_err()).code(), ErrorCode::InvalidRequest);
    };
    Runtime::new().unwrap().block_on(async { tokio::time::timeout(RECOVERY, exchange).await }).unwrap();
    wait_position(&cluster, WORKERS, (2, 1));
}

#[test]
fn the_rust_client_follows_leaders_and_gets_nothing_that_it_has_accepted() {
    let mut cluster = three(CONFIG);
    create(&cluster, JOBS, 3, 3, &[]);
    wait_in_sync(&cluster, JOBS, 3, 3);
    configure(&cluster, WORKERS, &["share.delivery.count.limit=25"]);
    let mut worker = Worker::join(&cluster, WORKERS, JOBS);
    let (mut seen, mut confirmed) = (BTreeSet::new(), BTreeSet::new());
    let produce = |cluster: &Cluster, numbers: Range<usize>| {
        let lines: String = numbers.map(|at| format!("{at}:{at}\n")).collect();
        cluster.cli_with(&["produce", JOBS, "--key-separator", ":"], lines.as_bytes()).ok();
    };
    for (partition, first) in [(1, 0), (2, 300)] {
        produce(&cluster, first..first + 150);
        let victim = cluster.leader(JOBS, partition);
        while seen.len() < first + 300 {
            let records = worker.poll();
            for held in &records {
                assert!(!confirmed.contains(&value(held)), "{held:?} was accepted before");
                seen.insert(value(held));
                worker.consumer.acknowledge(held, AcknowledgeType::Accept);
            }
            if seen.len() > first + 30 && cluster.runs(victim) {
                cluster.kill(victim);
                produce(&cluster, first + 150..first + 300);
            }
            if worker.commit().is_ok() {
                confirmed.extend(records.iter().map(value));
            }
        }
        cluster.restart(victim);
        wait_in_sync(&cluster, JOBS, 3, 3);
    }
    assert!(!confirmed.is_empty());
    cluster.assert_healthy();
}

#[test]
fn a_topic_that_is_recreated_without_members_starts_at_its_first_record() {
    let cluster = single("");
    configure(&cluster, WORKERS, &[]);
    let consume = || cluster.cli(&["consume", JOBS, "--share-group", WORKERS, "--max-messages", "1"]).ok();
    produce(&cluster, "old\n");
    assert_eq!(consume(), "old\n");
    cluster.cli(&["configs", "alter", "--group", WORKERS, "--delete-config", "share.auto.offset.reset"]).ok();
    cluster.cli(&["topics", "delete", JOBS, "--yes"]).ok();
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, "new\n");
    wait_position(&cluster, WORKERS, (0, 1));
    assert_eq!(consume(), "new\n");
}

#[test]
fn a_backoff_outlasts_the_last_member_but_not_a_reset() {
    let cluster = single("");
    configure(&cluster, WORKERS, &["share.release.backoff.mode=fixed", "share.release.backoff.ms=10m"]);
    let release_next = || {
        let mut worker = Worker::join(&cluster, WORKERS, JOBS);
        let seen = worker.work(1, |_| AcknowledgeType::Release);
        worker.close();
        seen
    };
    for job in ["first", "second"] {
        produce(&cluster, &format!("{job}\n"));
        assert_eq!(release_next(), [(job.to_owned(), 1)]);
    }
    produce(&cluster, "third\n");
    cluster.cli(&["groups", "reset-offsets", WORKERS, "--topic", JOBS, "--to-earliest"]).ok();
    assert_eq!(release_next(), [("first".to_owned(), 1)]);
}
