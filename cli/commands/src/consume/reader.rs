//! Reads partitions from a start to an end, and prints their records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::mpsc;
use vltava_client::{
    Client, ClientError, ConsumedRecord, Consumer, ConsumerOptions, Isolation, OffsetReset, StartAt,
};
use vltava_model::{ErrorCode, Offset};
use vltava_proto::v1::TopicMetadata;

use super::deleted_topics::DeletedTopics;
use super::offset_lookup::{LookupEvent, LookupRequest, OffsetLookups, PartitionName, discover_partitions};
use super::printer::Printer;
use super::record_format::RecordFormat;
use crate::exit::{CliError, CliResult, Failure};

/// How often an idle consumer checks whether it should end.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// Lookups may take this long even with a shorter `--timeout-ms`, which limits the wait for records.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Messages about single partitions that can't be read now.
const MESSAGES_MAX: usize = 3;

/// Where reading ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Never,
    /// At the end that each partition has when reading begins.
    Now,
    Offset(Offset),
    /// Before the first record of this time or later, in milliseconds since 1970.
    Time(i64),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadOptions {
    pub topics: Vec<String>,
    /// Empty for all partitions.
    pub partitions: Vec<u32>,
    pub isolation: Isolation,
    pub start: StartAt,
    pub end: End,
    /// The number of records to print.
    pub limit: u64,
    /// The longest wait for a record.
    pub timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct OpenPartition {
    /// The offset of the next record to print.
    next: Offset,
    /// The offset before which reading ends, if it is known.
    end: Option<Offset>,
}

pub struct RecordReader {
    options: ReadOptions,
    client: Client,
    consumer: Consumer,
    lookups: OffsetLookups,
    deleted: DeletedTopics,
    /// All partitions so far, also those that are read to their end.
    known: BTreeSet<PartitionName>,
    open: BTreeMap<PartitionName, OpenPartition>,
    /// When [`Self::close_ended`] may check the partitions again.
    next_check: Instant,
    /// Whether the time of [`End::Time`] has passed.
    is_end_time_over: bool,
    messages: usize,
    printer: Printer,
}

enum Event {
    Records(Result<Vec<ConsumedRecord>, ClientError>),
    Lookup(LookupEvent),
    Discovered(Option<Arc<TopicMetadata>>),
}

impl RecordReader {
    pub fn new(plan: ReadOptions, client: Client, format: RecordFormat) -> Self {
        // With `--from-beginning`, reading continues with the oldest records when retention deletes the next
        // ones. With an offset that is an error.
        let offset_reset =
            if plan.start == StartAt::Earliest { OffsetReset::Earliest } else { OffsetReset::None };
        let consumer_options = ConsumerOptions { offset_reset, ..ConsumerOptions::default() };
        Self {
            consumer: Consumer::new(client.clone(), consumer_options)
                .with_isolation(plan.isolation)
                .on_position_reset(|reset| eprintln!("warning: {reset}")),
            lookups: OffsetLookups::new(client.clone(), plan.isolation),
            deleted: DeletedTopics::new(client.clone()),
            options: plan,
            client,
            known: BTreeSet::new(),
            open: BTreeMap::new(),
            next_check: Instant::now(),
            is_end_time_over: false,
            messages: 0,
            printer: Printer::new(format),
        }
    }

    /// Flushes the output, and prints the number of records.
    pub fn finish(self) -> CliResult {
        self.printer.finish()
    }

    /// Reads until the end, the limit, the timeout or an error.
    pub async fn read(&mut self) -> CliResult {
        self.begin().await?;
        let grows =
            self.options.partitions.is_empty() && matches!(self.options.end, End::Never | End::Time(_));
        let mut discovered =
            if grows { discover_partitions(&self.client, &self.options.topics) } else { mpsc::channel(1).1 };
        let mut last = Instant::now();
        while self.printer.printed() < self.options.limit {
            self.check_end_time();
            self.resume_returned_topics().await?;
            let mut polled = self.consumer.poll(Duration::ZERO).await;
            if polled.as_ref().is_ok_and(Vec::is_empty) {
                if self.close_ended() {
                    return Ok(());
                }
                // No records are ready: let readers of the output see all that were printed.
                self.printer.flush()?;
                // After the timeout this only waits for first lookups.
                let left = self.options.timeout.and_then(|timeout| timeout.checked_sub(last.elapsed()));
                let left = left.map_or(IDLE_INTERVAL, |left| left.min(IDLE_INTERVAL));
                let event = tokio::select! {
                    polled = self.consumer.poll(left) => Event::Records(polled),
                    event = self.lookups.next_event() => Event::Lookup(event),
                    topic = discovered.recv(), if !discovered.is_closed() => Event::Discovered(topic),
                };
                match event {
                    Event::Records(found) => polled = found,
                    Event::Lookup(event) => {
                        // All at once: an empty poll lasts until the timer's next millisecond, and a topic may
                        // have ten thousand partitions.
                        let mut next = Some(event);
                        while let Some(event) = next {
                            if self.handle_lookup(event)? {
                                last = Instant::now();
                            }
                            next = self.lookups.ready_event();
                        }
                    }
                    Event::Discovered(Some(topic)) => {
                        self.deleted.remember(&topic);
                        for partition in topic.partitions.iter().map(|it| it.partition) {
                            self.add(
                                PartitionName { topic: topic.name.clone(), partition },
                                StartAt::Earliest,
                            );
                        }
                    }
                    Event::Discovered(None) => {}
                }
            }
            let records = match polled {
                Err(error) if error.is_retriable() => {
                    self.resume(&error);
                    Vec::new()
                }
                polled => polled?,
            };
            match records.is_empty() {
                true if self.is_timed_out(last.elapsed()) => {
                    self.next_check = Instant::now();
                    return if self.close_ended() { Ok(()) } else { self.timed_out() };
                }
                true => {}
                false => {
                    last = Instant::now();
                    self.print(&records)?;
                }
            }
        }
        Ok(())
    }

    async fn begin(&mut self) -> CliResult {
        self.check_end_time();
        for known in self.client.refresh_topics(&self.options.topics).await? {
            let known = known?;
            let topic = &known.name;
            self.deleted.remember(&known);
            let all: Vec<u32> = known.partitions.iter().map(|partition| partition.partition).collect();
            if let Some(missing) = self.options.partitions.iter().find(|wanted| !all.contains(wanted)) {
                let message =
                    format!("topic {topic} has {} partitions, and no partition {missing}", all.len());
                return Err(CliError::new(Failure::NotFound, message));
            }
            let read = if self.options.partitions.is_empty() { all } else { self.options.partitions.clone() };
            for partition in read {
                self.add(PartitionName { topic: topic.clone(), partition }, self.options.start);
            }
        }
        Ok(())
    }

    /// Begins to read a partition, unless it is known already.
    fn add(&mut self, key: PartitionName, start: StartAt) {
        if !self.known.insert(key.clone()) {
            return;
        }
        let needs_end = self.options.end == End::Now || self.is_end_time_over;
        match (start, self.options.end) {
            // Nothing to look up: the consumer itself waits for a leader.
            (StartAt::Offset(next), End::Offset(end)) => {
                self.open(key, OpenPartition { next, end: Some(end) })
            }
            (StartAt::Offset(next), _) if !needs_end => self.open(key, OpenPartition { next, end: None }),
            _ => self.lookups.begin(key, LookupRequest { start: Some(start), needs_end }),
        }
    }

    fn open(&mut self, key: PartitionName, open_partition: OpenPartition) {
        if open_partition.end.is_none_or(|end| open_partition.next < end) {
            self.consumer.seek(&key.topic, key.partition, open_partition.next);
            self.open.insert(key, open_partition);
        }
    }

    /// Returns whether a lookup is complete.
    fn handle_lookup(&mut self, event: LookupEvent) -> CliResult<bool> {
        match event {
            LookupEvent::Done(key, found) => {
                let end = match self.options.end {
                    End::Offset(end) => Some(end),
                    _ => found.end,
                };
                match (found.start, self.open.get_mut(&key)) {
                    (Some(next), _) => {
                        if self.is_end_time_over && end.is_none() {
                            // The end time passed during this lookup.
                            self.lookups.begin(key.clone(), LookupRequest { start: None, needs_end: true });
                        }
                        self.open(key, OpenPartition { next, end });
                    }
                    (None, Some(open_partition)) => open_partition.end = end,
                    // The partition was read to its end meanwhile.
                    (None, None) => {}
                }
                Ok(true)
            }
            LookupEvent::Delayed(key, error) => {
                self.say_waiting(&key, &error);
                Ok(false)
            }
            LookupEvent::Failed(key, error) => Err(CliError::from(error).context(key)),
        }
    }

    fn say_waiting(&mut self, key: &PartitionName, error: &ClientError) {
        self.messages += 1;
        match self.messages {
            ..=MESSAGES_MAX => eprintln!("waiting for {key}: {}: {}", error.code(), error.message()),
            more if more == MESSAGES_MAX + 1 => eprintln!("waiting for more partitions"),
            _ => {}
        }
    }

    /// Looks up the end of each partition when the time of [`End::Time`] has passed.
    fn check_end_time(&mut self) {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let has_come = |time: i64| u128::try_from(time).is_ok_and(|time| time <= now.as_millis()) || time < 0;
        if matches!(self.options.end, End::Time(time) if !self.is_end_time_over && has_come(time)) {
            self.is_end_time_over = true;
            for key in self.open.keys() {
                self.lookups.begin(key.clone(), LookupRequest { start: None, needs_end: true });
            }
        }
    }

    /// Assigns partitions again that the consumer has unassigned because of an error that may pass.
    fn resume(&mut self, error: &ClientError) {
        let is_unassigned =
            |key: &&PartitionName| self.consumer.position(&key.topic, key.partition).is_none();
        let keys: Vec<PartitionName> = self.open.keys().filter(is_unassigned).cloned().collect();
        for key in keys {
            if self.deleted.contains(&key) {
                continue;
            }
            eprintln!("waiting for {key}: {}: {}", error.code(), error.message());
            if matches!(error.code(), ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition) {
                self.deleted.insert(key, error);
            } else if let Some(open_partition) = self.open.get(&key) {
                self.consumer.seek(&key.topic, key.partition, open_partition.next);
            }
        }
    }

    /// Continues in an undeleted topic. In a recreated one, the old offsets mean nothing.
    async fn resume_returned_topics(&mut self) -> CliResult {
        for returned in self.deleted.take_returned().await? {
            let key = returned.name;
            let Some(partition) = self.open.remove(&key) else { continue };
            if !returned.is_recreated {
                self.open(key, partition);
            } else if partition.end.is_some() {
                let message =
                    format!("topic {} was deleted and recreated before {key} was read to its end", key.topic);
                return Err(CliError::new(Failure::NotFound, message));
            } else {
                self.known.remove(&key);
                if returned.exists {
                    eprintln!("{key} was recreated: reading it from its beginning");
                    self.add(key, StartAt::Earliest);
                }
            }
        }
        Ok(())
    }

    /// Unassigns partitions that are read to their end. Returns whether all are, and no others will follow.
    fn close_ended(&mut self) -> bool {
        let began = Instant::now();
        if began < self.next_check {
            return false;
        }
        let consumer = &mut self.consumer;
        self.open.retain(|key, open_partition| {
            open_partition.next = consumer.position(&key.topic, key.partition).unwrap_or(open_partition.next);
            let is_open = open_partition.end.is_none_or(|end| open_partition.next < end);
            if !is_open {
                consumer.unassign(&key.topic, key.partition);
            }
            is_open
        });
        // At most a tenth of the time: there may be many thousand partitions, and this runs after each event.
        self.next_check = Instant::now() + began.elapsed() * 10;
        let ends = match self.options.end {
            End::Never => false,
            End::Now | End::Offset(_) => true,
            End::Time(_) => self.is_end_time_over,
        };
        ends && self.open.is_empty() && self.lookups.is_done()
    }

    fn is_timed_out(&self, idle: Duration) -> bool {
        let is_looking_up = self.lookups.has_first_attempts() && idle < FIRST_LOOKUP_TIMEOUT;
        self.options.timeout.is_some_and(|timeout| idle >= timeout) && !is_looking_up
    }

    /// The end by `--timeout-ms`: an error only if a partition could not be read, or not to its end.
    fn timed_out(&self) -> CliResult {
        let unread = self.lookups.delayed();
        if let Some((key, why)) = unread.first() {
            let more =
                if unread.len() > 1 { format!(" and {} more", unread.len() - 1) } else { String::new() };
            let message = format!("nothing could be read of {key}{more}: {why}");
            return Err(CliError::new(Failure::Unavailable, message));
        }
        match self
            .open
            .iter()
            .find_map(|(key, open_partition)| Some((key, open_partition.next, open_partition.end?)))
        {
            Some((key, next, end)) => Err(CliError::new(
                Failure::Unavailable,
                format!(
                    "no record came within --timeout-ms, and {key} was read up to offset {next} only, not {end}"
                ),
            )),
            None => Ok(()),
        }
    }

    fn print(&mut self, records: &[ConsumedRecord]) -> CliResult {
        let same_partition =
            |a: &ConsumedRecord, b: &ConsumedRecord| a.partition == b.partition && a.topic == b.topic;
        for chunk in records.chunk_by(same_partition) {
            let key =
                PartitionName { topic: chunk[0].topic.to_string(), partition: chunk[0].partition.get() };
            // Records that were read ahead of a partition that has ended.
            let Some(open_partition) = self.open.get_mut(&key) else { continue };
            let until = match self.options.end {
                End::Time(time) => Some(time),
                _ => None,
            };
            let is_after_end = |record: &ConsumedRecord| {
                let is_late =
                    until.is_some_and(|until| record.timestamp_ms.is_some_and(|time| time >= until));
                is_late || open_partition.end.is_some_and(|end| record.offset >= end)
            };
            let ends_at = chunk.iter().position(is_after_end);
            let wanted = &chunk[..ends_at.unwrap_or(chunk.len())];
            let room = usize::try_from(self.options.limit - self.printer.printed()).unwrap_or(usize::MAX);
            let wanted = &wanted[..room.min(wanted.len())];
            self.printer.print(wanted)?;
            if let Some(record) = wanted.last() {
                open_partition.next = Offset::new(record.offset.get() + 1);
            }
            if ends_at.is_some() {
                self.consumer.unassign(&key.topic, key.partition);
                self.open.remove(&key);
            }
        }
        Ok(())
    }
}
