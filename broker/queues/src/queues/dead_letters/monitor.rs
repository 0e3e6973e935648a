//! Counts the open dead letters of the groups that this broker coordinates. Offsets alone would not do, because
//! groups can share a topic, so each dead letter is read once and its offset is remembered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::configs;
use vltava_broker_core::requests::backlog::{self, Backlog, Query};
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_groups::groups::lag::MAX_SERIES;
use vltava_broker_groups::groups::open_dead_letters::{OpenCount, OpenDeadLetters};
use vltava_broker_groups::groups::{GroupCoordinators, requests};
use vltava_coordinator::{DeadLetterState, GroupId};
use vltava_metadata::{ConfigTarget, Image};
use vltava_model::{LeaderEpoch, Offset, OffsetRanges, Refusal, TopicPartition};

use super::list;
use super::partition::DeadLetterPartition;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a round, as a multiple of its duration.
const IDLE_FACTOR: u32 = 9;
/// How much of one partition a round reads. A larger backlog is undercounted until later rounds have read it.
const ROUND_BYTES: usize = 32 << 20;
/// The ranges of offsets that all partitions remember together, 16 bytes each.
const RANGES_OF_BROKER: usize = 1 << 21;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TallyKey {
    group: GroupId,
    partition: TopicPartition,
    /// A new leader starts a new tally, because an unclean election gives offsets to other records.
    epoch: LeaderEpoch,
}

#[derive(Default)]
struct Tally {
    /// The open dead letters below `scanned_to`.
    open: OffsetRanges,
    scanned_to: Offset,
    /// The first open dead letter and its timestamp.
    oldest: Option<(Offset, i64)>,
    state: Arc<DeadLetterState>,
}

/// Runs for as long as the broker does.
pub async fn run(groups: Arc<GroupCoordinators>) {
    let mut tallies = BTreeMap::new();
    loop {
        let started_at = Instant::now();
        let counts = count_all(&groups, &mut tallies).await;
        groups.open_dead_letters.store(Arc::new(counts));
        tokio::time::sleep((started_at.elapsed() * IDLE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

async fn count_all(
    groups: &Arc<GroupCoordinators>,
    tallies: &mut BTreeMap<TallyKey, Tally>,
) -> OpenDeadLetters {
    let keys = coordinated_partitions(groups, &groups.state.image());
    let queries: Vec<_> =
        keys.iter().map(|key| Query { partition: key.partition, from: None, client_id: None }).collect();
    let logs = backlog::measure(&groups.state, &queries).await;
    let ranges_max = RANGES_OF_BROKER / keys.len().max(1);
    let mut earlier = std::mem::take(tallies);
    let mut counts = OpenDeadLetters::default();
    for (key, log) in keys.into_iter().zip(logs) {
        let mut tally = earlier.remove(&key).unwrap_or_default();
        if let Some(log) = log {
            match tally.update(groups, &key, log, ranges_max).await {
                Ok(count) => _ = counts.0.entry(key.group.clone()).or_default().insert(key.partition, count),
                Err(refusal) => tracing::debug!(group = %key.group, %refusal, "can't count dead letters"),
            }
        }
        tallies.insert(key, tally);
    }
    counts
}

fn coordinated_partitions(groups: &GroupCoordinators, image: &Image) -> Vec<TallyKey> {
    let mut keys = Vec::new();
    for target in image.configs().targets() {
        let ConfigTarget::Group(id) = target else { continue };
        let group = GroupId::from(id.clone());
        if requests::known_coordinator(image, &group) != Some(groups.state.node_id) {
            continue;
        }
        let name = configs::share_group(image, &groups.state.options, id).dead_letter_topic;
        let Some(topic) = name.and_then(|name| image.topic_named(&name)) else { continue };
        for (index, partition) in topic.partitions().take(MAX_SERIES - keys.len()) {
            let epoch = partition.leader_epoch;
            keys.push(TallyKey { group: group.clone(), partition: topic.topic_partition(index), epoch });
        }
    }
    keys
}

impl Tally {
    async fn update(
        &mut self,
        groups: &Arc<GroupCoordinators>,
        key: &TallyKey,
        log: Backlog,
        ranges_max: usize,
    ) -> Result<OpenCount, Refusal> {
        let partition = DeadLetterPartition::open(
            groups,
            (&Caller::node(), Operation::Describe),
            key.group.clone(),
            key.partition,
        )?;
        let state = partition.state().await?;
        if self.state.done.without(&state.done).first().is_some() {
            // The group was deleted or restored, which opens its dead letters again.
            *self = Self::default();
        }
        self.open = self.open.within(log.log_start..Offset::MAX).without(&state.done);
        self.state = state;
        self.scan(&partition, log, ranges_max).await?;
        self.find_oldest(&partition).await?;
        Ok(OpenCount {
            count: self.open.count(),
            oldest_ms: self.oldest.map(|(_, timestamp_ms)| timestamp_ms),
            first_open: self.open.first().unwrap_or(self.scanned_to),
        })
    }

    async fn scan(
        &mut self,
        partition: &DeadLetterPartition,
        log: Backlog,
        ranges_max: usize,
    ) -> Result<(), Refusal> {
        let done = &self.state.done;
        let mut bytes = 0;
        loop {
            self.scanned_to = done.first_missing(self.scanned_to.max(log.log_start));
            if self.scanned_to >= log.end || bytes >= ROUND_BYTES || self.open.ranges().len() >= ranges_max {
                return Ok(());
            }
            let page = partition.read(self.scanned_to..log.end).await?;
            let repeats =
                list::repeats(partition, &page.letters, |letter| !done.contains(letter.offset)).await?;
            let offsets = page.letters.iter().map(|letter| letter.offset);
            let open = offsets.filter(|offset| !done.contains(*offset) && !repeats.contains(offset));
            self.open = self.open.with(open.map(|offset| offset..offset.next()));
            self.scanned_to = page.next;
            bytes += page.bytes;
        }
    }

    async fn find_oldest(&mut self, partition: &DeadLetterPartition) -> Result<(), Refusal> {
        while let Some(first) = self.open.first() {
            if self.oldest.is_some_and(|(offset, _)| offset == first) {
                return Ok(());
            }
            let page = partition.read(first..self.scanned_to).await?;
            self.oldest = page.letters.first().map(|letter| (letter.offset, letter.timestamp_ms));
            // Retention or compaction may have removed the first ones.
            self.open = self.open.within(self.oldest.map_or(page.next, |(offset, _)| offset)..Offset::MAX);
        }
        self.oldest = None;
        Ok(())
    }
}
