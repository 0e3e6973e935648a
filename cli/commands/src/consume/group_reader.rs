//! `vltava consume --group`: reads as a member of a group, prints the records, and commits what was printed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use vltava_client::{
    Client, ConsumedRecord, Consumer, ConsumerOptions, Isolation, OffsetReset, Rebalance, StartAt,
    Subscription,
};

use super::printer::Printer;
use super::record_format::RecordFormat;
use crate::exit::{CliError, CliResult, Failure};
use crate::signals::Signals;

/// `auto.commit.interval.ms`.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of one poll without `--timeout-ms`.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// Partitions that a message names.
const NAMES_MAX: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupReadOptions {
    /// `group.id`.
    pub group: String,
    pub topics: Vec<String>,
    pub isolation: Isolation,
    /// For partitions without a committed offset.
    pub start: StartAt,
    /// The number of records to print.
    pub limit: u64,
    /// The longest wait for a record.
    pub timeout: Option<Duration>,
}

/// Reads until the limit, the timeout, a signal or an error; then commits and leaves the group.
pub async fn run(
    options: GroupReadOptions,
    client: Client,
    format: RecordFormat,
    signals: &Signals,
) -> CliResult {
    for topic in client.refresh_topics(&options.topics).await? {
        // A group would wait for a topic that does not exist: report it instead, as the name may be mistyped.
        topic?;
    }
    let consumer_options = ConsumerOptions {
        // When retention has deleted records that the group has not read, continue with the oldest ones.
        offset_reset: OffsetReset::Earliest,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(client.clone(), consumer_options)
        .with_isolation(options.isolation)
        .on_position_reset(|reset| eprintln!("warning: {reset}"));
    let subscription = Subscription::new(&options.group, &options.topics)
        .start_at(options.start)
        .auto_commit_every(COMMIT_INTERVAL)
        .client_id("vltava-consume")
        .on_rebalance(print_assignment(options.group.clone()));
    consumer.subscribe(subscription)?;
    let mut printer = Printer::new(format);
    let result = tokio::select! {
        result = read(&options, &client, &mut consumer, &mut printer) => result,
        _ = signals.first() => Ok(()),
    };
    // Before `close`, which commits these records.
    printer.flush()?;
    let closed = consumer.close().await;
    printer.finish()?;
    result?;
    closed.map_err(|error| {
        CliError::from(error)
            .context("the last records were printed, but not committed, and the group reads them again")
    })
}

async fn read(
    options: &GroupReadOptions,
    client: &Client,
    consumer: &mut Consumer,
    printer: &mut Printer,
) -> CliResult {
    let mut last = Instant::now();
    while printer.printed() < options.limit {
        let left = options.timeout.map_or(POLL_TIMEOUT, |timeout| timeout.saturating_sub(last.elapsed()));
        let records = consumer.poll(left).await?;
        if records.is_empty() {
            match options.timeout {
                Some(timeout) if last.elapsed() >= timeout => return timed_out(options, client, consumer),
                _ => continue,
            }
        }
        last = Instant::now();
        let room =
            usize::try_from(options.limit - printer.printed()).unwrap_or(usize::MAX).min(records.len());
        let before = printer.printed();
        let result = printer.print(&records[..room]);
        let printed = usize::try_from(printer.printed() - before).unwrap_or(room);
        // Also when writing to standard output failed.
        rewind(consumer, &records[printed..]);
        result?;
        // The next poll may commit these records.
        printer.flush()?;
    }
    Ok(())
}

/// Seeks back to records that were not printed, so that the group reads them again.
fn rewind(consumer: &mut Consumer, unprinted: &[ConsumedRecord]) {
    let mut seen = BTreeSet::new();
    for record in unprinted {
        if seen.insert((&record.topic, record.partition)) {
            consumer.seek(&record.topic, record.partition.get(), record.offset);
        }
    }
}

/// The end by `--timeout-ms`: an error only if the group could not be joined.
fn timed_out(options: &GroupReadOptions, client: &Client, consumer: &Consumer) -> CliResult {
    let why = client.waiting().and_then(|waiting| waiting.reason().map(str::to_owned));
    match why {
        Some(why) if consumer.subscribed().is_empty() => {
            let message = format!("group '{}' could not be joined within --timeout-ms: {why}", options.group);
            Err(CliError::new(Failure::Unavailable, message))
        }
        _ => Ok(()),
    }
}

/// Prints the partitions of this member on standard error after each rebalance.
fn print_assignment(group: String) -> impl FnMut(Rebalance<'_>) + Send + 'static {
    let mut all = BTreeSet::new();
    move |change| {
        match change {
            Rebalance::Assigned(partitions) => all.extend(partitions.keys().map(ToString::to_string)),
            Rebalance::Revoked(partitions) => {
                all.retain(|had| !partitions.keys().any(|gone| gone.to_string() == *had))
            }
            Rebalance::Lost(partitions) => {
                all.retain(|had| !partitions.iter().any(|gone| gone.to_string() == *had))
            }
        }
        if all.is_empty() {
            return;
        }
        let named: Vec<_> = all.iter().take(NAMES_MAX).map(String::as_str).collect();
        let more = if all.len() > NAMES_MAX {
            format!(" and {} more", all.len() - NAMES_MAX)
        } else {
            String::new()
        };
        eprintln!("group {group}: reading {}{more}", named.join(" "));
    }
}
