//! Fetch sessions (KIP-227): the broker keeps the list of fetched partitions, so requests carry only changes
//! to it, and responses only partitions that have changed.
//!
//! The number of sessions and that of their partitions are limited. A client that gets no session sends full
//! fetch requests. Pure: time and new ids are arguments.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_model::ErrorCode;

use super::errors::NONE;

/// Kafka's default for `max.incremental.fetch.session.cache.slots`.
const SESSIONS_MAX: usize = 1000;

/// By default a broker has one session for this many connections, if that is more.
const CONNECTIONS_PER_SESSION: usize = 10;

/// The partitions of all sessions may reach the larger of these: a total, and a number for each slot.
const PARTITIONS_MAX: usize = 500_000;
const PARTITIONS_PER_SLOT: usize = 100;

/// The longest valid topic name. A request with a longer one gets no session.
const NAME_MAX: usize = 249;

/// A session that is idle this long may be evicted for any other; one that is this old, for a larger one.
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// The epoch of a request that starts a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request without a session.
const FINAL_EPOCH: i32 = -1;

/// A topic as the client names it: by id from version 13 on, else by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicKey {
    /// Zeroes if the topic is given by name.
    pub id: [u8; 16],
    /// Empty if the topic is given by id.
    pub name: String,
}

pub type PartitionKey = (Arc<TopicKey>, i32);

/// The fields of a fetch request for one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchParams {
    pub offset: i64,
    pub max_bytes: i32,
    /// The leader epoch that the client expects.
    pub leader_epoch: i32,
    /// The leader epoch of the last record that it has read.
    pub last_epoch: i32,
}

#[derive(Clone, Copy, Debug)]
pub struct SessionRequest {
    /// The session id; 0 for none.
    pub session: i32,
    /// The request's sequence number in the session.
    pub epoch: i32,
    /// Whether the request names topics by id.
    pub by_id: bool,
}

/// A request, resolved against its session.
#[derive(Debug)]
pub struct FetchContext {
    /// All partitions to read, in order.
    pub partitions: Vec<(PartitionKey, FetchParams)>,
    kind: FetchKind,
}

#[derive(Debug)]
enum FetchKind {
    /// No session.
    Sessionless,
    /// Starts a session, if there is room.
    Full { by_id: bool },
    /// Continues a session, which now has this epoch.
    Incremental { session: i32, epoch: i32 },
}

/// The offsets in the last response for a partition.
#[derive(Clone, Copy, Debug)]
struct SentOffsets {
    high_watermark: i64,
    log_start: i64,
}

impl SentOffsets {
    const UNSENT: Self = Self { high_watermark: -1, log_start: -1 };

    /// Records a response. Returns whether it has anything new for the client.
    fn record_response(&mut self, response: &PartitionData) -> bool {
        let is_failed = response.error_code != NONE;
        let has_changed = is_failed
            || response.records.as_ref().is_some_and(|records| !records.is_empty())
            || response.preferred_read_replica != -1
            || response.diverging_epoch.end_offset != -1
            || (self.high_watermark, self.log_start) != (response.high_watermark, response.log_start_offset);
        // The first response after an error is always sent.
        let high_watermark = if is_failed { -1 } else { response.high_watermark };
        *self = Self { high_watermark, log_start: response.log_start_offset };
        has_changed
    }
}

struct FetchSession {
    epoch: i32,
    by_id: bool,
    created: Instant,
    last_used: Instant,
    /// In read order: a partition that returned records moves to the end, so that none starves.
    partitions: BTreeMap<u64, (PartitionKey, FetchParams, SentOffsets)>,
    positions: BTreeMap<PartitionKey, u64>,
    next_position: u64,
}

impl FetchSession {
    fn set(&mut self, key: PartitionKey, params: FetchParams) {
        if let Some(known) = self.positions.get(&key).and_then(|position| self.partitions.get_mut(position)) {
            known.1 = params;
            return;
        }
        self.put(key, params, SentOffsets::UNSENT);
    }

    fn put(&mut self, key: PartitionKey, params: FetchParams, sent: SentOffsets) {
        self.positions.insert(key.clone(), self.next_position);
        self.partitions.insert(self.next_position, (key, params, sent));
        self.next_position += 1;
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(position) = self.positions.remove(key) {
            self.partitions.remove(&position);
        }
    }

    fn record_response(&mut self, key: &PartitionKey, response: &PartitionData) -> bool {
        // A partition that the client names twice gets two responses.
        let Some(position) = self.positions.get(key).copied() else { return true };
        let Some((_, params, sent)) = self.partitions.get_mut(&position) else { return true };
        let has_changed = sent.record_response(response);
        if response.records.as_ref().is_some_and(|records| !records.is_empty()) {
            let params = *params;
            let sent = *sent;
            self.partitions.remove(&position);
            self.put(key.clone(), params, sent);
        }
        has_changed
    }
}

/// All sessions of a broker.
pub struct FetchSessions {
    /// The maximum number of sessions.
    slots: usize,
    by_session_id: HashMap<i32, FetchSession>,
    /// The total across all sessions.
    partitions: usize,
}

impl Default for FetchSessions {
    fn default() -> Self {
        Self { slots: SESSIONS_MAX, by_session_id: HashMap::new(), partitions: 0 }
    }
}

impl FetchSessions {
    /// Applies `max.incremental.fetch.session.cache.slots`, whose default depends on `connections_max`. Sessions
    /// beyond a lower limit stay until they are closed or evicted.
    pub fn set_slots(&mut self, configured: Option<u64>, connections_max: usize) {
        let default = SESSIONS_MAX.max(connections_max / CONNECTIONS_PER_SESSION);
        self.slots = configured.map_or(default, |slots| usize::try_from(slots).unwrap_or(usize::MAX));
    }

    fn partitions_max(&self) -> usize {
        PARTITIONS_MAX.max(self.slots.saturating_mul(PARTITIONS_PER_SLOT))
    }

    /// Applies a request's added and forgotten partitions to its session. Fails if the session is unknown, or
    /// its epoch or use of topic ids differs.
    pub fn open(
        &mut self,
        request: SessionRequest,
        added: Vec<(PartitionKey, FetchParams)>,
        forgotten: &[PartitionKey],
        now: Instant,
    ) -> Result<FetchContext, ErrorCode> {
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            // Such a request closes the session that it names.
            self.remove(request.session);
            let is_first = request.epoch == INITIAL_EPOCH && !added.is_empty();
            let kind =
                if is_first { FetchKind::Full { by_id: request.by_id } } else { FetchKind::Sessionless };
            return Ok(FetchContext { partitions: added, kind });
        }
        let partitions_max = self.partitions_max();
        let session =
            self.by_session_id.get_mut(&request.session).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != request.by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let before = session.positions.len();
        if self.partitions + added.len() > partitions_max || !added.iter().all(|(key, _)| has_valid_name(key))
        {
            // The client starts over, and then gets no session.
            self.remove(request.session);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        added.into_iter().for_each(|(key, params)| session.set(key, params));
        forgotten.iter().for_each(|key| session.forget(key));
        self.partitions = self.partitions - before + session.positions.len();
        if session.positions.is_empty() {
            self.remove(request.session);
            return Ok(FetchContext { partitions: Vec::new(), kind: FetchKind::Sessionless });
        }
        session.last_used = now;
        session.epoch = next_epoch(request.epoch);
        let partitions = session.partitions.values().map(|(key, params, _)| (key.clone(), *params)).collect();
        Ok(FetchContext {
            partitions,
            kind: FetchKind::Incremental { session: request.session, epoch: session.epoch },
        })
    }

    /// Records the responses: one per partition, or none if the client is throttled. Returns the session id
    /// (0 for none) and the responses that are new to the client. `new_id` generates ids for a new session.
    /// Fails if another request has advanced the session in the meantime.
    pub fn close(
        &mut self,
        opened: FetchContext,
        responses: Vec<PartitionData>,
        new_id: impl FnMut() -> i32,
        now: Instant,
    ) -> Result<(i32, Vec<(PartitionKey, PartitionData)>), ErrorCode> {
        let FetchContext { partitions, kind } = opened;
        let results = partitions.into_iter().zip(responses);
        match kind {
            FetchKind::Full { .. } if results.len() == 0 => Ok((0, Vec::new())),
            FetchKind::Sessionless => Ok((0, results.map(|((key, _), response)| (key, response)).collect())),
            FetchKind::Full { by_id } => {
                let results: Vec<_> = results.collect();
                let id = self.begin(by_id, &results, new_id, now).unwrap_or(0);
                Ok((id, results.into_iter().map(|((key, _), response)| (key, response)).collect()))
            }
            FetchKind::Incremental { session: id, epoch } => {
                let mut session = self.by_session_id.get_mut(&id);
                if session.as_ref().is_some_and(|session| session.epoch != epoch) {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                let mut has_changed = |key: &PartitionKey, response: &PartitionData| {
                    // If the session was evicted, everything is sent.
                    session.as_mut().is_none_or(|session| session.record_response(key, response))
                };
                let results = results.map(|((key, _), response)| (key, response));
                Ok((id, results.filter(|(key, response)| has_changed(key, response)).collect()))
            }
        }
    }

    fn begin(
        &mut self,
        by_id: bool,
        results: &[((PartitionKey, FetchParams), PartitionData)],
        mut new_id: impl FnMut() -> i32,
        now: Instant,
    ) -> Option<i32> {
        let has_room = |sessions: &Self| {
            sessions.by_session_id.len() < sessions.slots
                && sessions.partitions + results.len() <= sessions.partitions_max()
        };
        if !results.iter().all(|((key, _), _)| has_valid_name(key)) {
            return None;
        }
        if !has_room(self) {
            self.evict(results.len(), now);
        }
        if !has_room(self) {
            return None;
        }
        let id = loop {
            let id = new_id();
            if id > 0 && !self.by_session_id.contains_key(&id) {
                break id;
            }
        };
        let partitions = BTreeMap::new();
        let positions = BTreeMap::new();
        let epoch = next_epoch(INITIAL_EPOCH);
        let mut session = FetchSession {
            epoch,
            by_id,
            created: now,
            last_used: now,
            partitions,
            positions,
            next_position: 0,
        };
        for ((key, params), response) in results {
            session.set(key.clone(), *params);
            session.record_response(key, response);
        }
        self.partitions += session.positions.len();
        self.by_session_id.insert(id, session);
        Some(id)
    }

    /// Evicts the least recently used session if it is idle; otherwise the smallest old one, if it is smaller
    /// than the new one.
    fn evict(&mut self, partitions: usize, now: Instant) {
        let sessions = self.by_session_id.iter();
        let idle = sessions.clone().min_by_key(|(id, session)| (session.last_used, **id));
        let idle = idle.filter(|(_, session)| now - session.last_used > EVICTION_AGE);
        let old = sessions.filter(|(_, session)| now - session.created > EVICTION_AGE);
        let small = old.min_by_key(|(id, session)| (session.positions.len(), **id));
        let small = small.filter(|(_, session)| session.positions.len() < partitions);
        let id = idle.or(small).map(|(id, _)| *id);
        if let Some(id) = id {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.by_session_id.remove(&id) {
            self.partitions -= session.positions.len();
        }
    }
}

fn has_valid_name((topic, _): &PartitionKey) -> bool {
    topic.name.len() <= NAME_MAX
}

/// The epoch of the next request.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests;
