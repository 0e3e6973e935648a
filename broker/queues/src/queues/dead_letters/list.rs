//! Finds the dead letters that are not done, a part of a partition at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_broker_core::requests::Caller;
use vltava_model::batch::record_len_bound;
use vltava_model::{Offset, Refusal};

use super::headers::{Letter, Source};
use super::originals::{Originals, RecordOrLoss};
use super::partition::DeadLetterPartition;

/// The most dead letters of one request or response.
pub const LETTERS_MAX: usize = 1_000;
/// No further record is added to a response after so many bytes.
const RESPONSE_BYTES: usize = 4 << 20;
/// No further original is read for a response after this time.
pub const READ_TIME: Duration = Duration::from_secs(2);

/// How far back the first copy of a repeated dead letter is looked for: in offsets, in bytes, and at a time.
const LOOKBACK_OFFSETS: u64 = 10_000;
const LOOKBACK_BYTES: usize = 64 << 20;
const LOOKBACK_STEP: u64 = 250;

#[derive(Debug)]
pub struct LetterQuery {
    pub offsets: Range<Offset>,
    pub key: Option<Bytes>,
    /// A part of the reason, in lower case.
    pub reason: String,
    pub topic: Option<String>,
    pub times: Range<i64>,
    pub limit: usize,
    pub with_records: bool,
}

impl LetterQuery {
    fn selects(&self, letter: &Letter) -> bool {
        self.times.contains(&letter.timestamp_ms)
            && self.topic.as_ref().is_none_or(|topic| *topic == letter.source.topic)
            && letter.reason.to_lowercase().contains(&self.reason)
    }
}

/// The dead letters at the beginning of the query's offsets, and where to go on.
pub async fn list(
    partition: &DeadLetterPartition,
    caller: &Caller,
    query: &LetterQuery,
) -> Result<(Vec<(Letter, Option<RecordOrLoss>)>, Offset), Refusal> {
    let state = partition.state().await?;
    let from = state.done.first_missing(query.offsets.start);
    if from >= query.offsets.end {
        return Ok((Vec::new(), query.offsets.end));
    }
    let page = partition.read(from..query.offsets.end).await?;
    let is_wanted = |letter: &Letter| !state.done.contains(letter.offset) && query.selects(letter);
    let repeats = repeats(partition, &page.letters, is_wanted).await?;
    let mut originals = Originals::new(partition.broker(), caller);
    let deadline = Instant::now() + READ_TIME;
    let (mut found, mut bytes) = (Vec::new(), 0);
    for letter in page.letters.into_iter().filter(|it| is_wanted(it) && !repeats.contains(&it.offset)) {
        let is_late = letter.offset > from && Instant::now() >= deadline;
        if found.len() >= query.limit || bytes >= RESPONSE_BYTES || is_late {
            return Ok((found, letter.offset));
        }
        let record = match query.with_records || query.key.is_some() {
            true => Some(originals.record_of(&letter).await?),
            false => None,
        };
        let known = record.as_ref().and_then(|record| record.as_ref().ok());
        if query.key.is_some() && known.is_none_or(|record| record.key != query.key) {
            continue;
        }
        bytes += known.map_or(0, |it| record_len_bound(it.key.as_deref(), it.value.as_deref(), &it.headers));
        found.push((letter, record.filter(|_| query.with_records)));
    }
    Ok((found, page.next))
}

/// The wanted dead letters that are duplicates from a retried append. Only `may_be_repeated` distinguishes them from the dead
/// letters of a record that has failed again after the group's offsets were reset.
pub(super) async fn repeats(
    partition: &DeadLetterPartition,
    letters: &[Letter],
    is_wanted: impl Fn(&Letter) -> bool,
) -> Result<BTreeSet<Offset>, Refusal> {
    let mut repeats = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut open: BTreeMap<&Source, Offset> = BTreeMap::new();
    for letter in letters {
        let is_first = seen.insert(&letter.source);
        if letter.may_be_repeated && is_wanted(letter) {
            match is_first {
                true => _ = open.insert(&letter.source, letter.offset),
                false => _ = repeats.insert(letter.offset),
            }
        }
    }
    let mut end = letters.first().map_or(0, |first| first.offset.get());
    let (floor, mut bytes) = (end.saturating_sub(LOOKBACK_OFFSETS), 0);
    while !open.is_empty() && end > floor {
        let start = end.saturating_sub(LOOKBACK_STEP);
        let mut next = Offset::new(start);
        while next.get() < end && bytes < LOOKBACK_BYTES {
            let page = partition.read(next..Offset::new(end)).await?;
            repeats.extend(page.letters.iter().filter_map(|earlier| open.remove(&earlier.source)));
            (next, bytes) = (page.next, bytes + page.bytes);
        }
        end = start;
    }
    Ok(repeats)
}
