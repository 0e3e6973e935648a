//! A search over many partitions, a few requests at a time.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_client::{Admin, Client, ClientError, ConsumedRecord, Isolation};
use vltava_filter::{Filter, FilterError};
use vltava_model::ErrorCode;
use vltava_model::key_hash::partition_of_key;
use vltava_proto::v1::{IsolationLevel, SearchFilter, SearchRequest, TopicMetadata};
use vltava_schemas::Decoder;

use crate::candidates::{self, Candidates};
use crate::decoded_records::{DecodedRecord, DecodedRecords};
use crate::merge::{Found, Hit, Merge, Order};
use crate::ranges::{PartitionRange, Ranges};
use crate::request;

/// Brokers run few searches at a time, so more long ones would only wait there, ahead of those of other users.
const LONG_REQUESTS_AT_ONCE: usize = 4;
/// Short requests mostly wait for the network. Each one that ends makes room for two, up to this number.
const SHORT_REQUESTS_AT_ONCE: usize = 32;
/// A short request reads no more than this.
const SHORT_READ_BYTES: u64 = 1 << 20;
const LOOKUPS_AT_ONCE: usize = 128;
/// Of the hits of all partitions that wait for their turn.
const HELD_BYTES_MAX: usize = 64 << 20;
/// The decoded hits of a partition may take this multiple of the limit for its responses.
const DECODED_GROWTH: usize = 2;
/// Responses begin small, since many searches are stopped after a few hits.
const FIRST_RESPONSE_BYTES: usize = 32 << 10;
const RESPONSE_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error(transparent)]
    Filter(#[from] FilterError),
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The schema registry or the decoder process is unavailable.
    #[error("{0}")]
    Registry(String),
    /// The user may not read the schema of a record.
    #[error("{0}")]
    SchemaForbidden(String),
}

/// Where and how topics are read.
#[derive(Clone)]
pub struct Searcher {
    pub client: Client,
    pub isolation: Isolation,
    pub decoder: Option<Arc<Decoder>>,
    /// How long a partition without a leader is waited for.
    pub retry_timeout: Duration,
}

pub struct SearchOptions {
    pub filter: SearchFilter,
    pub order: Order,
    pub hits_max: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    pub searched_records: u64,
    pub read_bytes: u64,
    /// Deleted before the search got to them.
    pub deleted_offsets: u64,
    pub values_not_json: u64,
    pub values_without_field: u64,
    /// Records in which only some fields could not be decoded.
    pub partly_decoded: u64,
    pub not_decoded: u64,
    /// Of the first.
    pub why_not_decoded: Option<String>,
    /// Records that may have been decoded with the wrong schema or message.
    pub uncertain: u64,
    /// The reason for the first of them.
    pub why_uncertain: Option<String>,
}

pub struct Search {
    shared: Arc<Shared>,
    options: SearchOptions,
    partitions: Vec<Partition>,
    merge: Merge,
    requests: JoinSet<Result<Step, SearchError>>,
    requests_max: usize,
    offset_count: u64,
    hits: u64,
    totals: Totals,
}

struct Shared {
    searcher: Searcher,
    filter: Filter,
    order: Order,
    /// The share of each partition in [`HELD_BYTES_MAX`].
    bytes_max: usize,
}

impl Shared {
    async fn decide(
        self: Arc<Self>,
        place: usize,
        mut candidates: Candidates,
        mut totals: Totals,
    ) -> Result<Step, SearchError> {
        let found =
            candidates.step(&self.filter, self.order, DECODED_GROWTH * self.bytes_max, &mut totals).await?;
        Ok(Step {
            place,
            found,
            totals,
            candidates: Some(candidates).filter(|rest| rest.records.peek().is_some()),
        })
    }
}

struct Partition {
    topic: Arc<str>,
    metadata: Arc<TopicMetadata>,
    index: u32,
    leader: Admin,
    response_bytes: usize,
    /// The rest of the last response, which comes before the next request.
    candidates: Option<Candidates>,
}

/// The progress that one task has made in a partition.
struct Step {
    place: usize,
    found: Found,
    totals: Totals,
    candidates: Option<Candidates>,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, more: Self) {
        self.searched_records += more.searched_records;
        self.read_bytes += more.read_bytes;
        self.deleted_offsets += more.deleted_offsets;
        self.values_not_json += more.values_not_json;
        self.values_without_field += more.values_without_field;
        self.partly_decoded += more.partly_decoded;
        self.not_decoded += more.not_decoded;
        self.why_not_decoded = self.why_not_decoded.take().or(more.why_not_decoded);
        self.uncertain += more.uncertain;
        self.why_uncertain = self.why_uncertain.take().or(more.why_uncertain);
    }
}

fn joined<T>(result: Result<T, tokio::task::JoinError>) -> T {
    // No task is aborted while its set is in use.
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

impl Searcher {
    fn request(&self, topic: &TopicMetadata, partition: u32) -> SearchRequest {
        let isolation = match self.isolation {
            Isolation::ReadUncommitted => IsolationLevel::ReadUncommitted,
            Isolation::ReadCommitted => IsolationLevel::ReadCommitted,
        };
        let (topic_id, topic) = (topic.topic_id.clone(), topic.name.clone());
        SearchRequest {
            topic_id,
            topic,
            partition,
            isolation_level: isolation.into(),
            ..SearchRequest::default()
        }
    }

    /// The offsets that can be read now, of all partitions if none is named.
    pub async fn ranges(&self, topics: &[String], partitions: &[u32]) -> Result<Ranges, SearchError> {
        let mut requests = Vec::new();
        for topic in self.client.refresh_topics(topics).await? {
            let topic = topic?;
            let name = Arc::<str>::from(topic.name.as_str());
            partitions.iter().try_for_each(|index| check_partition(&topic, *index))?;
            let wanted = (0..topic.partitions.len() as u32)
                .filter(|index| partitions.is_empty() || partitions.contains(index));
            requests.extend(wanted.map(|index| {
                (name.clone(), SearchRequest { max_hits: Some(0), ..self.request(&topic, index) })
            }));
        }
        let (mut requests, mut lookups, mut ranges) =
            (requests.into_iter().enumerate(), JoinSet::new(), BTreeMap::new());
        loop {
            for (place, (topic, request)) in requests.by_ref().take(LOOKUPS_AT_ONCE - lookups.len()) {
                let (searcher, partition) = (self.clone(), request.partition);
                lookups.spawn(async move {
                    let bounds =
                        request::send(&searcher, &Admin::new(searcher.client.clone()), request).await?;
                    Ok::<_, SearchError>((
                        place,
                        PartitionRange { topic, partition, offsets: bounds.start_offset..bounds.end_offset },
                    ))
                });
            }
            let Some(range) = lookups.join_next().await else {
                return Ok(Ranges(ranges.into_values().collect()));
            };
            ranges.extend([joined(range)?]);
        }
    }

    /// Sends no request but for the metadata of topics.
    pub async fn search(&self, ranges: Ranges, mut options: SearchOptions) -> Result<Search, SearchError> {
        let decoder = self.decoder.clone().filter(|decoder| !decoder.is_passthrough());
        for key in &mut options.filter.keys {
            if let Some(normalized) = decoder.as_ref().and_then(|it| it.formats().key.normalize(key)) {
                *key = normalized;
            }
        }
        let shared = Arc::new(Shared {
            searcher: Self { decoder, ..self.clone() },
            filter: Filter::new(&options.filter)?,
            order: options.order,
            bytes_max: (HELD_BYTES_MAX / ranges.0.len().max(1)).clamp(1, RESPONSE_BYTES_MAX),
        });
        if let Some(decoder) = &shared.searcher.decoder {
            candidates::relax_for_brokers(&mut options.filter, decoder);
        }
        let (admin, mut partitions) = (Admin::new(self.client.clone()), Vec::new());
        for PartitionRange { topic, partition, .. } in &ranges.0 {
            let metadata = self.client.topic(topic).await?;
            check_partition(&metadata, *partition)?;
            let (topic, leader) = (topic.clone(), admin.sticky());
            partitions.push(Partition {
                topic,
                metadata,
                index: *partition,
                leader,
                response_bytes: FIRST_RESPONSE_BYTES,
                candidates: None,
            });
        }
        // First where Kafka's clients put the key. Other partitioners exist, so the rest follows.
        let stage = |partition: &Partition| match (&options.filter.keys[..], options.order) {
            ([key], Order::OldestFirst) => u32::from(
                partition_of_key(key, partition.metadata.partitions.len() as u32).get() != partition.index,
            ),
            _ => 0,
        };
        let offset_count = ranges.offset_count();
        let merge = Merge::new(
            options.order,
            partitions.iter().map(stage).zip(ranges.0.into_iter().map(|range| range.offsets)),
        );
        Ok(Search {
            shared,
            options,
            partitions,
            merge,
            requests: JoinSet::new(),
            requests_max: LONG_REQUESTS_AT_ONCE,
            offset_count,
            hits: 0,
            totals: Totals::default(),
        })
    }
}

fn check_partition(topic: &TopicMetadata, index: u32) -> Result<(), ClientError> {
    let count = topic.partitions.len();
    let missing =
        || format!("topic {} has {count} partitions, from 0 on: there is no partition {index}", topic.name);
    ((index as usize) < count)
        .then_some(())
        .ok_or_else(|| ClientError::new(ErrorCode::UnknownTopicOrPartition, missing()))
}

impl Search {
    /// As [`Self::next_decoded_hit`], without the formats and types.
    pub fn next_hit(&mut self) -> Option<ConsumedRecord> {
        self.next_decoded_hit().map(|hit| hit.record)
    }

    /// `None` when [`Self::advance`] has to be called first.
    pub fn next_decoded_hit(&mut self) -> Option<DecodedRecord> {
        (self.hits < self.options.hits_max).then(|| self.merge.next_hit())?.inspect(|_| self.hits += 1)
    }

    /// Whether all is searched and given out, or it has `hits_max`.
    pub fn is_done(&self) -> bool {
        self.hits >= self.options.hits_max || self.merge.is_done()
    }

    /// Waits for one response. It may be cancelled, and nothing is lost. After an error only [`Self::left`] is of use.
    pub async fn advance(&mut self) -> Result<(), SearchError> {
        if let Some(hit) = self.merge.deferred_hit() {
            let mut records = DecodedRecords::new(
                self.shared.searcher.decoder.as_deref(),
                vec![hit.decoded.record.clone()],
            );
            if let Some(decoded) = records.next().await {
                let mut totals = Totals::default();
                candidates::count_failures(&decoded, &mut totals)?;
                // Failed fields and warnings were counted when the record was first decoded.
                self.totals += Totals { partly_decoded: 0, uncertain: 0, ..totals };
                *hit = Hit { decoded, is_deferred: false };
            }
            return Ok(());
        }
        self.send_requests();
        if let Some(response) = self.requests.join_next().await {
            let Step { place, found, totals, candidates } = joined(response)?;
            // Decoding takes memory and a core, however little was read.
            self.requests_max = match totals.read_bytes <= SHORT_READ_BYTES && candidates.is_none() {
                true => SHORT_REQUESTS_AT_ONCE.min(self.requests_max + 1),
                false => LONG_REQUESTS_AT_ONCE,
            };
            self.partitions[place].candidates = candidates;
            self.merge.add(place, found);
            self.totals += totals;
        }
        Ok(())
    }

    fn send_requests(&mut self) {
        while self.requests.len() < self.requests_max
            && let Some((place, offsets)) = self.merge.next_request()
        {
            let (shared, partition) = (self.shared.clone(), &mut self.partitions[place]);
            if let Some(candidates) = partition.candidates.take() {
                self.requests.spawn(shared.decide(place, candidates, Totals::default()));
                continue;
            }
            let request = SearchRequest {
                start_offset: offsets.start,
                end_offset: Some(offsets.end),
                filter: Some(self.options.filter.clone()),
                newest_first: self.options.order.is_backwards(),
                // Decoding rules out more.
                max_hits: u32::try_from(self.options.hits_max - self.hits)
                    .ok()
                    .filter(|_| shared.searcher.decoder.is_none()),
                max_bytes: partition.response_bytes.min(shared.bytes_max) as u32,
                ..shared.searcher.request(&partition.metadata, partition.index)
            };
            partition.response_bytes = (partition.response_bytes * 8).min(RESPONSE_BYTES_MAX);
            let (topic, index, leader) = (partition.topic.clone(), partition.index, partition.leader.clone());
            self.requests.spawn(async move {
                let response = request::send(&shared.searcher, &leader, request).await?;
                let totals = Totals {
                    searched_records: response.searched_records,
                    read_bytes: response.read_bytes,
                    deleted_offsets: response.deleted_offsets,
                    values_not_json: response.values_not_json,
                    values_without_field: response.values_without_field,
                    ..Totals::default()
                };
                let reached_ms = response
                    .reached_timestamp_ms
                    .or(response.records.last().and_then(|record| record.timestamp_ms));
                let unsearched = response.start_offset..response.end_offset;
                let records =
                    response.records.into_iter().map(move |record| request::consumed(&topic, index, record));
                let Some(decoder) = shared.searcher.decoder.as_deref().cloned() else {
                    let found = Found { hits: records.map(Hit::from).collect(), unsearched, reached_ms };
                    return Ok(Step { place, found, totals, candidates: None });
                };
                let records = DecodedRecords::owning(decoder, records.collect());
                shared.decide(place, Candidates { records, unsearched, reached_ms }, totals).await
            });
        }
    }

    pub const fn hits(&self) -> u64 {
        self.hits
    }

    pub const fn totals(&self) -> &Totals {
        &self.totals
    }

    /// How much of the offsets is behind it, from 0 to 1.
    pub fn share_done(&self) -> f64 {
        1.0 - self.merge.unsearched_count() as f64 / self.offset_count.max(1) as f64
    }

    /// For the search that goes on after the last hit that was given out.
    pub fn left(&self) -> Ranges {
        let left = |(place, it): (usize, &Partition)| PartitionRange {
            topic: it.topic.clone(),
            partition: it.index,
            offsets: self.merge.left(place),
        };
        Ranges(
            self.partitions.iter().enumerate().map(left).filter(|range| !range.offsets.is_empty()).collect(),
        )
    }
}
