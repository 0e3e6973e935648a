//! The end of the queues, after all producers and members have ended: a last member of each group accepts what
//! is left, the dead letters are read, and the histories are checked.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_client::{ClientError, ConsumedRecord, ConsumerOptions, StartAt};
use vltava_history::event::{ClientRef, Reading, Role};
use vltava_history::queue::{AcknowledgeType, DeadLetter, DeadLetterCause};
use vltava_model::{ErrorCode, Offset};

use super::worker::{FETCH_WAIT, Worker};
use super::{DEAD_LETTER_PARTITIONS, DEAD_LETTER_TOPIC, GROUPS, JOBS, Queues, ShareGroup};
use crate::consumer::{Consumer, Start};
use crate::share_member::ShareMember;
use crate::{RequestError, Run, Topic};

/// The least time for reading the dead letters, even if a group took until the deadline.
const READ_TIME_MIN: Duration = Duration::from_secs(20);
/// The most records of a fetch.
const RECORDS_MAX: usize = 50;
/// How many violations of a queue are reported.
const REPORTED_MAX: usize = 5;

/// Reports the violations of all queues, if `topics` has theirs. The groups have until the deadline.
pub async fn finish(run: &Run, topics: &[Topic], queues: &Queues, deadline: Instant) {
    let Some(topic) = topics.iter().find(|topic| topic.name == JOBS) else { return };
    let log_ends = match log_ends(run, topic, deadline).await {
        Ok(log_ends) => log_ends,
        Err(error) => return run.report(format!("the log ends of {JOBS} can't be looked up: {error}")),
    };
    let mut members = JoinSet::new();
    for group in GROUPS {
        for (index, log_end) in log_ends.iter().enumerate() {
            queues.with(group, index, |history| history.log_end = *log_end);
        }
        members.spawn(drain(run.clone(), queues.clone(), group, topic.clone(), deadline));
    }
    members.join_all().await;
    let letters = match read_dead_letters(run, deadline.max(Instant::now() + READ_TIME_MIN)).await {
        Ok(letters) => letters,
        Err(error) => return run.report(format!("{DEAD_LETTER_TOPIC} can't be read to its end: {error}")),
    };
    let client = run.recorder().client("reader of dead letters", Role::Consumer);
    for letter in &letters {
        if record_dead_letter(run, client, queues, topic, letter).is_none() {
            run.report(format!("a dead letter does not say which record it is about: {letter:?}"));
        }
    }
    for group in GROUPS {
        for index in 0..topic.partitions.len() {
            let violations = queues.with(group, index, |history| history.check(group.config));
            for violation in violations.iter().take(REPORTED_MAX) {
                let count = violations.len();
                run.report(format!(
                    "share group {} in {JOBS}-{index}, one of {count}: {violation}",
                    group.id
                ));
            }
        }
    }
}

async fn log_ends(run: &Run, topic: &Topic, deadline: Instant) -> Result<Vec<Offset>, RequestError> {
    let mut consumer = Consumer::new(run.kafka_cluster("last reader of jobs"));
    let mut ends = Vec::new();
    while ends.len() < topic.partitions.len() {
        match consumer.assign(topic, ends.len(), Start::Latest).await {
            Ok(end) => ends.push(end),
            Err(error) if Instant::now() >= deadline || !error.is_retriable() => return Err(error),
            Err(_) => tokio::time::sleep(FETCH_WAIT).await,
        }
    }
    Ok(ends)
}

/// Accepts records until the group's offsets have reached the log ends, or the deadline has passed.
async fn drain(run: Run, queues: Queues, group: ShareGroup, topic: Topic, deadline: Instant) {
    let name = format!("last member of {}", group.id);
    let (mut worker, mut heartbeats) = Worker::new(&run, &queues, group, &topic, &name);
    let mut observer = ShareMember::new(run.kafka_cluster(&name), group.id, &name, topic.clone());
    let accept_all = async {
        while Instant::now() < deadline {
            if let Some(target) = worker.next_target().await {
                let held = worker.fetch(&target, &[], RECORDS_MAX).await;
                if !held.is_empty() {
                    let answers: Vec<_> = held.iter().map(|it| (it, AcknowledgeType::Accept)).collect();
                    worker.acknowledge(&target, &answers).await;
                    continue;
                }
            }
            let Ok(starts) = observer.start_offsets().await else { continue };
            let mut is_finished = true;
            for (index, start) in starts.into_iter().enumerate() {
                queues.with(group, index, |history| {
                    history.start = start;
                    is_finished &= start >= history.log_end;
                });
            }
            if is_finished {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = accept_all => {}
        never = heartbeats.run() => match never {},
    }
}

async fn read_dead_letters(run: &Run, deadline: Instant) -> Result<Vec<ConsumedRecord>, ClientError> {
    let mut letters = Vec::new();
    for index in 0..DEAD_LETTER_PARTITIONS {
        let mut consumer = vltava_client::Consumer::new(run.grpc_client(), ConsumerOptions::default());
        consumer.assign(DEAD_LETTER_TOPIC, index, StartAt::Latest).await?;
        let end = consumer.position(DEAD_LETTER_TOPIC, index);
        consumer.assign(DEAD_LETTER_TOPIC, index, StartAt::Earliest).await?;
        while consumer.position(DEAD_LETTER_TOPIC, index) < end {
            if Instant::now() >= deadline {
                return Err(ClientError::new(ErrorCode::RequestTimedOut, "the deadline has passed"));
            }
            letters.extend(consumer.poll(FETCH_WAIT).await?);
        }
    }
    Ok(letters)
}

/// `None` if a header is missing or wrong.
fn record_dead_letter(
    run: &Run,
    client: ClientRef,
    queues: &Queues,
    topic: &Topic,
    letter: &ConsumedRecord,
) -> Option<()> {
    let header = |name: &str| {
        let found = letter.headers.iter().find(|it| it.key.strip_prefix("__dlq.errors.") == Some(name))?;
        std::str::from_utf8(found.value.as_deref()?).ok()
    };
    let group = GROUPS.into_iter().find(|group| header("group") == Some(group.id))?;
    let index: usize = header("partition")?.parse().ok()?;
    let partition = *topic.partitions.get(index).filter(|_| header("topic") == Some(JOBS))?;
    let offset = Offset::new(header("offset")?.parse().ok()?);
    let count = header("delivery.count")?.parse().ok()?;
    let cause = match header("message")? {
        "delivery limit reached" => DeadLetterCause::DeliveryLimit,
        _ => DeadLetterCause::Rejected,
    };
    queues.with(group, index, |history| history.dead_letters.push(DeadLetter { offset, count, cause }));
    // So that the run's checker compares the copy with what the log has at that offset.
    run.record_assign(client, partition, offset);
    let copy = (offset, letter.key.as_deref(), letter.value.as_deref());
    run.record_poll(run.empty_poll(client, partition, Reading::DuringLoad), [copy].into_iter());
    Some(())
}
