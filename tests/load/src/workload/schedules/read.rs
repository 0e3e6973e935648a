//! Readers of the target. They get uncommitted records, too.

use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Admin, ClientError, ConsumedRecord, Consumer, ConsumerOptions, StartAt};

use super::history::{FAR_MS, Scheduled};
use super::{PARTITIONS, SOURCE, Schedules, TARGET, TRANSACTIONAL_SOURCE, now_ms};
use crate::Run;

const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How many violations are reported.
const REPORTED_MAX: usize = 5;

/// Notes that a record has appeared, and does `also` with it.
fn note(run: &Run, schedules: &Schedules, copy: &ConsumedRecord, also: fn(&mut Scheduled)) {
    let place =
        copy.value.as_deref().and_then(|value| std::str::from_utf8(value).ok()?.parse::<usize>().ok());
    let is_known = schedules.with(|history| {
        let Some(record) = place.and_then(|place| history.records.get_mut(place)) else { return false };
        record.seen_ms.get_or_insert(now_ms());
        also(record);
        true
    });
    if !is_known || !copy.headers.iter().map(|header| &*header.key).eq(["delivered-at"]) {
        run.report(format!("{TARGET} has a record that is no copy of a scheduled one: {copy:?}"));
    }
}

async fn from_the_start(run: &Run) -> Result<Consumer, ClientError> {
    let mut consumer = Consumer::new(run.grpc_client(), ConsumerOptions::default());
    consumer.assign_topic(TARGET, StartAt::Earliest).await.map(|_| consumer)
}

/// Follows the target until the run is stopped.
pub async fn watch(run: Run, schedules: Schedules) {
    let follow = async {
        loop {
            if let Ok(mut consumer) = from_the_start(&run).await {
                while let Ok(copies) = consumer.poll(POLL_TIMEOUT).await {
                    copies.iter().for_each(|copy| note(&run, &schedules, copy, |_| {}));
                }
            }
            tokio::time::sleep(POLL_TIMEOUT).await;
        }
    };
    run.until_stopped::<()>(follow).await;
}

/// Reports the violations, after the producers have ended. The brokers have until the deadline to deliver what is due soon.
pub async fn finish(run: &Run, schedules: &Schedules, deadline: Instant) {
    if schedules.with(|history| history.records.is_empty()) {
        return;
    }
    let mut awaited = String::new();
    let read = async {
        while let Err(error) = read_all(run, schedules, &mut awaited).await {
            if !error.is_retriable() {
                return run.report(format!("the deliveries cannot be read: {error}"));
            }
            awaited = error.to_string();
            tokio::time::sleep(POLL_TIMEOUT).await;
        }
    };
    if tokio::time::timeout_at(deadline, read).await.is_err() {
        run.report(format!("scheduled delivery does not come to an end: {awaited}"));
    }
    let violations = schedules.with(|history| history.check());
    for violation in violations.iter().take(REPORTED_MAX) {
        run.report(format!("one of {}: {violation}", violations.len()));
    }
}

/// Reads until only records wait that are due after the run. `awaited` says what is still missing.
async fn read_all(run: &Run, schedules: &Schedules, awaited: &mut String) -> Result<(), ClientError> {
    schedules.with(|history| history.records.iter_mut().for_each(|record| record.copies = 0));
    let (mut consumer, admin) = (from_the_start(run).await?, Admin::new(run.grpc_client()));
    let sources = admin.describe_topics(vec![SOURCE.to_owned(), TRANSACTIONAL_SOURCE.to_owned()]).await?;
    loop {
        let mut described = Vec::new();
        for source in &sources {
            described.extend(admin.describe_schedule(source).await?);
        }
        let mut at_end = Consumer::new(run.grpc_client(), ConsumerOptions::default());
        at_end.assign_topic(TARGET, StartAt::Latest).await?;
        while (0..PARTITIONS).any(|index| consumer.position(TARGET, index) < at_end.position(TARGET, index)) {
            for copy in consumer.poll(POLL_TIMEOUT).await? {
                note(run, schedules, &copy, |record| record.copies += 1);
            }
        }
        let is_far = |due_ms| due_ms > now_ms() + FAR_MS / 2;
        let is_idle = described.iter().all(|it| it.is_complete && it.next_due_ms().is_none_or(is_far));
        let waiting: u64 = described.iter().map(|it| it.waiting()).sum();
        let (expected, has_missing) = schedules.with(|history| (history.waiting(), history.has_missing()));
        if is_idle && expected.contains(&waiting) && !has_missing {
            return Ok(());
        }
        *awaited = format!("{expected:?} records should wait, and the leaders say {described:?}");
        tokio::time::sleep(POLL_TIMEOUT).await;
    }
}
