//! A consumer of Kafka's newer group protocol (KIP-848), in a thread of its own: it reads what it is assigned, and commits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use vltava_history::event::PartitionRef;
use vltava_load::cluster::Cluster;
use vltava_load::consumer::{Consumer, Start};
use vltava_load::member::{Member, Protocol};
use vltava_load::{RequestError, Topic};
use vltava_model::{ErrorCode, Offset};

/// How long a leader may wait for records, and how long the member rests after something failed.
const WAIT: Duration = Duration::from_millis(100);

/// Reads a topic as a member of a group until it is to end; then it leaves. Each record is committed once `on_record` has seen it.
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
            let ended = take_part(&mut member, &mut consumer, topic, ends, &mut on_record).await;
            // A rebalance; or somebody died, and others say who does its work now.
            if ended.is_err_and(|trouble| trouble != RequestError::Refused(ErrorCode::RebalanceInProgress)) {
                tokio::time::sleep(WAIT).await;
            }
        }
        member.leave().await.expect("it can leave");
    });
}

/// Joins, and reads the assigned partitions until the next rebalance.
async fn take_part(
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
