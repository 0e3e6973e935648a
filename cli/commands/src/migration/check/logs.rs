//! Checks the source's partitions: their offsets, open transactions and first batches.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use vltava_kafka::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use vltava_kafka_client::{Error, FetchLimits, FetchPosition, FetchSession, OffsetKind, TopicPartition};
use vltava_migration::check::Report;
use vltava_migration::check::Severity::Blocker;
use vltava_migration::check::topics::{OLD_FORMAT_REMEDY, check_transaction};
use vltava_mirror::{OFFSET_MAX, split_batches};
use vltava_model::{ErrorCode, Offset};

use super::Progress;
use crate::migration::source::SourceCluster;

/// An application that reprocesses old events writes old timestamps too, but its transactions end.
const TRANSACTION_WAIT: Duration = Duration::from_secs(5);
const PARTITIONS_PER_FETCH: usize = 200;
const LIMITS: FetchLimits =
    FetchLimits { max_wait: Duration::from_millis(100), max_bytes: 8 << 20, partition_max_bytes: 32 << 10 };

pub async fn check(source: &SourceCluster, report: &mut Report, progress: &mut Progress) {
    let SourceCluster { cluster, metadata, .. } = source;
    let partitions: Vec<_> = report.topics.keys().flat_map(|topic| metadata.partitions_of(topic)).collect();
    // In this order, a stable offset below the end means an open transaction, even while producers run.
    let ends = cluster.list_offsets(metadata, &partitions, OffsetKind::HighWatermark).await;
    let stable = cluster.list_offsets(metadata, &partitions, OffsetKind::LastStable).await;
    let mut open_transactions = Vec::new();
    let mut by_leader = BTreeMap::<&str, Vec<TopicPartition>>::new();
    for ((partition, end), stable) in ends.into_iter().zip(stable.into_values()) {
        let Some(leader) = report.require(metadata.leader_address(&partition.topic, partition.partition))
        else {
            continue;
        };
        let Some(end) = report.require(end) else { continue };
        if end > OFFSET_MAX {
            report.add(
                Blocker,
                "high_offsets",
                format!("{partition} ends at {end}, and the limit is {OFFSET_MAX}"),
                OLD_FORMAT_REMEDY,
            );
        }
        if let Some(stable) = report.require(stable).filter(|stable| *stable < end) {
            open_transactions.push((leader, partition.clone(), stable));
        }
        by_leader.entry(leader).or_default().push(partition);
    }
    if !open_transactions.is_empty() {
        progress.show("waiting for open transactions to end");
        tokio::time::sleep(TRANSACTION_WAIT).await;
    }
    for (leader, partition, stable) in open_transactions {
        let last_write = last_transactional_write(source, leader, &partition, stable).await;
        check_transaction(&partition, stable, last_write, chrono::Utc::now().timestamp_millis(), report);
    }
    let mut done = 0;
    for (leader, led) in by_leader {
        let mut session = FetchSession::new(cluster.clone(), leader.to_owned());
        for chunk in led.chunks(PARTITIONS_PER_FETCH) {
            progress.show(&format!("read the first batch of {done} of {} partitions", partitions.len()));
            if let Err(error) = read_first_batches(source, &mut session, chunk.to_vec(), report).await {
                report.add_error(&error);
                break;
            }
            done += chunk.len();
        }
    }
}

/// The time of the last record in the transaction that begins at `stable`; `None` if it has ended.
async fn last_transactional_write(
    source: &SourceCluster,
    leader: &str,
    partition: &TopicPartition,
    stable: Offset,
) -> Result<Option<i64>, Error> {
    let topics =
        vec![TopicRequest { name: partition.topic.clone(), partition_indexes: vec![partition.partition] }];
    let response = source.cluster.call(leader, &DescribeProducersRequest { topics }).await?;
    let state = response.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    Error::check(state.error_code, partition)?;
    let open = state
        .active_producers
        .iter()
        .filter(|it| (0..=stable.to_wire()).contains(&it.current_txn_start_offset));
    Ok(open.map(|producer| producer.last_timestamp).min())
}

/// Takes several fetches, because each returns at most one batch that exceeds the limits.
async fn read_first_batches(
    source: &SourceCluster,
    session: &mut FetchSession,
    mut pending: Vec<TopicPartition>,
    report: &mut Report,
) -> Result<(), Error> {
    let mut last_progress = Instant::now();
    while !pending.is_empty() && last_progress.elapsed() < source.retry_timeout {
        let mut positions = Vec::new();
        for (partition, start) in
            source.cluster.list_offsets(&source.metadata, &pending, OffsetKind::LogStart).await
        {
            positions.push(FetchPosition { partition, topic_id: None, offset: start?, leader_epoch: None });
        }
        session.reset();
        for fetched in session.fetch(&positions, LIMITS).await? {
            let FetchPosition { partition, offset, .. } = &positions[fetched.position];
            match fetched.result {
                Ok(data) if data.records.is_empty() && *offset < data.last_stable => continue,
                // Retention has moved the log start.
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => continue,
                Err(error) => report.add_error(&error),
                Ok(data) => {
                    if let Err(error) = split_batches(data.records) {
                        report.add(
                            Blocker,
                            "record_format",
                            format!("{partition}: {error}"),
                            OLD_FORMAT_REMEDY,
                        );
                    }
                }
            }
            pending.retain(|other| other != partition);
            last_progress = Instant::now();
        }
    }
    for partition in pending {
        let remedy = "The source returned no records in time. Check its fetch quota and its remote store, or raise --timeout.";
        report.add(Blocker, "unread_partitions", partition, remedy);
    }
    Ok(())
}
