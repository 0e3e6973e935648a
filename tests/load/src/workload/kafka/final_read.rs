//! The final read, after all producers have ended.

use std::time::Duration;

use tokio::time::Instant;
use vltava_history::event::{Reading, Role};
use vltava_model::ErrorCode;

use super::{FETCH_WAIT, PROCESSORS, TRANSACTION_TOPICS, fetch_committed};
use crate::committed::Isolation;
use crate::consumer::{Consumer, Start};
use crate::member::Member;
use crate::{RequestError, Run, Topic};

/// The least time for reading a partition, even if waiting for its transactions took until the deadline.
const READ_TIME_MIN: Duration = Duration::from_secs(10);

/// Reads what transactions wrote: their topics with `read_committed`, and the processors' offsets.
pub async fn read_transactions_to_end(run: &Run, topics: &[Topic], deadline: Instant) {
    for topic in topics.iter().filter(|topic| TRANSACTION_TOPICS.contains(&topic.name.as_str())) {
        read_to_end(run, topic, Isolation::ReadCommitted, deadline).await;
    }
    if let Some(topic) = topics.iter().find(|topic| topic.name == PROCESSORS.topic) {
        fetch_offsets(run, topic, deadline).await;
    }
}

/// Reads all partitions of a topic. With `read_committed` it first waits for all transactions to end; the
/// history's checker judges how far the last stable offset came by the deadline.
pub async fn read_to_end(run: &Run, topic: &Topic, isolation: Isolation, deadline: Instant) {
    let role = match isolation {
        Isolation::ReadUncommitted => Role::Consumer,
        Isolation::ReadCommitted => Role::CommittedConsumer,
    };
    for index in 0..topic.partitions.len() {
        let name = format!("last reader of {}-{index}, {isolation:?}", topic.name);
        // Kept across retries: new ones would try the same broker first, which may be gone for good.
        let mut consumers = [isolation, Isolation::ReadUncommitted]
            .map(|isolation| Consumer::with_isolation(run.kafka_cluster(&name), isolation));
        while let Err(error) = read(run, &name, role, topic, index, &mut consumers, deadline).await {
            // Retention can overtake the reader, which then starts again, as with `auto.offset.reset`.
            let is_overtaken =
                matches!(error, RequestError::Refused(vltava_model::ErrorCode::OffsetOutOfRange));
            if Instant::now() >= deadline || !(error.is_retriable() || is_overtaken) {
                run.report(format!("{}-{index} can't be read to its end: {error}", topic.name));
                break;
            }
            tokio::time::sleep(FETCH_WAIT).await;
        }
    }
}

async fn read(
    run: &Run,
    name: &str,
    role: Role,
    topic: &Topic,
    index: usize,
    [consumer, uncommitted]: &mut [Consumer; 2],
    deadline: Instant,
) -> Result<(), RequestError> {
    let mut end = consumer.assign(topic, index, Start::Latest).await?;
    let high_watermark = uncommitted.assign(topic, index, Start::Latest).await?;
    while end < high_watermark && Instant::now() < deadline {
        tokio::time::sleep(FETCH_WAIT).await;
        end = consumer.assign(topic, index, Start::Latest).await?;
    }
    let deadline = deadline.max(Instant::now() + READ_TIME_MIN);
    let start = consumer.assign(topic, index, Start::Earliest).await?;
    let client = run.recorder().client(name, role);
    run.record_assign(client, topic.partitions[index], start);
    while consumer.positions().any(|(_, _, next)| next < end) {
        if Instant::now() >= deadline {
            return Err(RequestError::NoResponse("the deadline has passed"));
        }
        let invoked = run.now();
        for fetched in consumer.poll(FETCH_WAIT).await? {
            // As Kafka's clients do. To begin anew after each failed request to a remote store might never end.
            if matches!(fetched.records, Err(RequestError::Refused(ErrorCode::KafkaStorageError))) {
                tokio::time::sleep(FETCH_WAIT).await;
                continue;
            }
            // In the history, a final poll without records means that everything was read.
            if !fetched.records.as_ref().map_err(Clone::clone)?.is_empty() {
                fetched.record(run, client, Reading::Final, invoked);
            }
        }
    }
    run.record_final_range(client, topic.partitions[index], start, end);
    Ok(())
}

async fn fetch_offsets(run: &Run, topic: &Topic, deadline: Instant) {
    let name = format!("last reader of {}", PROCESSORS.id);
    let client = PROCESSORS.declare_member(run, &name, Role::CommittedConsumer);
    let mut member = Member::new(run.kafka_cluster(&name), PROCESSORS.protocol, PROCESSORS.id, None);
    let indexes: Vec<usize> = (0..topic.partitions.len()).collect();
    while let Err(error) = fetch_committed(run, client, &mut member, topic, &indexes).await {
        if Instant::now() >= deadline || !error.is_retriable() {
            return run.report(format!("offsets of {} can't be fetched: {error}", PROCESSORS.id));
        }
        tokio::time::sleep(FETCH_WAIT).await;
    }
}
