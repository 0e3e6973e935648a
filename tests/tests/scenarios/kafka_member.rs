//! A consumer of Kafka's newer group protocol (KIP-848) that reads its assigned partitions and commits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use vltava_history::event::PartitionRef;
use vltava_load::cluster::Cluster;
use vltava_load::consumer::{Consumer, Start};
use vltava_load::member::{Member, Protocol};
use vltava_load::{RequestError, Topic};
use vltava_model::{ErrorCode, Offset};

/// The poll timeout, and the backoff after an error.
const WAIT: Duration = Duration::from_millis(100);

/// Reads a topic as a group member until `ends` is set, then leaves. Each record is committed after
/// `on_record` has seen it.
pub fn run(
    servers: &str,
    group: &str,
    topic: &Topic,
    ends: &AtomicBool,
    mut on_record: impl FnMut(PartitionRef, Offset),
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it can be made");
    let cluster = || Cluster::new("kafka", servers);
    let (mut member, mut consumer) =
        (Member::new(cluster(), Protocol::Consumer, group, None), Consumer::new(cluster()));
    runtime.block_on(async {
        while !ends.load(Ordering::Relaxed) {
            let ended = join_and_read(&mut member, &mut consumer, topic, ends, &mut on_record).await;
            // Rejoin at once after a rebalance; after any other error, give the failover some time.
            if ended.is_err_and(|error| error != RequestError::Refused(ErrorCode::RebalanceInProgress)) {
                tokio::time::sleep(WAIT).await;
            }
        }
        member.leave().await.expect("it can leave");
    });
}

/// Joins, and reads the assigned partitions until the next rebalance.
async fn join_and_read(
    member: &mut Member,
    consumer: &mut Consumer,
    topic: &Topic,
    ends: &AtomicBool,
    on_record: &mut impl FnMut(PartitionRef, Offset),
) -> Result<(), RequestError> {
    consumer.clear();
    let indexes = member.join(topic).await?;
    let committed = member.committed(topic, &indexes).await?;
    for (index, offset) in indexes.into_iter().zip(committed) {
        consumer.assign(topic, index, offset.map_or(Start::Earliest, Start::At)).await?;
    }
    while !ends.load(Ordering::Relaxed) {
        // A partition without a leader is no reason to leave the group.
        for read in consumer.poll(WAIT).await.unwrap_or_default() {
            for record in read.records.into_iter().flatten() {
                on_record(read.partition, record.offset);
            }
        }
        let offsets: Vec<_> = consumer.positions().map(|(_, index, next)| (index, next)).collect();
        if !offsets.is_empty() {
            member.commit(topic, &offsets).await?;
        }
        member.heartbeat().await?;
    }
    Ok(())
}
