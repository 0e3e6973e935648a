//! Fetch sessions (KIP-227): the broker keeps the list of fetched partitions, so requests carry only changes
//! to it, and responses only partitions that have changed.
//!
//! The number of sessions and that of their partitions are limited. A client that gets no session sends full
//! fetch requests. Pure: time and new ids are arguments.

mod partitions;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_access::Caller;
use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::wake_set::WakeSet;
use vltava_model::{ErrorCode, MetadataOffset};
use vltava_security::principal::Principal;

use self::partitions::CachedPartitions;
pub use self::partitions::{FetchTarget, PartitionFetchParams, PartitionKey, TargetResponse, TopicKey};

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

/// Twice the longest wait of a fetch. A client that returns even later starts a new session.
const ABANDONED_AGE: Duration = Duration::from_secs(600);

/// Parked partitions are read this often, for what wakes no reader: the log start of a tiered topic and the retry of a
/// redirect. It also shows a follower that the partition still has a consumer, in time even after a wait of 5 s.
const REFRESH_INTERVAL: Duration = Duration::from_secs(4);

/// The epoch of a request that starts a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request without a session.
const FINAL_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug)]
pub struct SessionRequest<'a> {
    /// The session id; 0 for none.
    pub session: i32,
    /// The request's sequence number in the session.
    pub epoch: i32,
    /// Whether the request names topics by id.
    pub by_id: bool,
    pub caller: &'a Caller,
    pub conditions: ReadConditions,
}

/// What a partition's result depends on, apart from its log and its [`PartitionFetchParams`]. A change unparks all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadConditions {
    /// Covers topics, leaders and ACLs.
    pub metadata: MetadataOffset,
    pub isolation: Isolation,
}

/// A request, resolved against its session.
pub struct FetchContext<'a> {
    /// The partitions to read, in order.
    pub targets: Vec<FetchTarget>,
    /// In an incremental fetch, the parked partitions that have changed.
    pub changed: Option<Arc<WakeSet<u64>>>,
    /// Whether all partitions of the session were unparked for it.
    pub is_refresh: bool,
    request: SessionRequest<'a>,
}

/// The client that may use a session. It may reconnect.
struct SessionOwner {
    principal: Principal,
    host: IpAddr,
    listener: Arc<str>,
}

impl SessionOwner {
    fn of(caller: &Caller) -> Self {
        Self { principal: caller.principal.clone(), host: caller.host, listener: caller.listener.clone() }
    }

    fn is(&self, caller: &Caller) -> bool {
        self.principal == caller.principal && self.host == caller.host && self.listener == caller.listener
    }
}

struct FetchSession {
    owner: SessionOwner,
    epoch: i32,
    by_id: bool,
    conditions: ReadConditions,
    created: Instant,
    last_used: Instant,
    last_refreshed: Instant,
    partitions: CachedPartitions,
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

    /// Applies a request's added and forgotten partitions to its session. Fails if the session is unknown or another
    /// client's, or its epoch or use of topic ids differs.
    pub fn open<'a>(
        &mut self,
        request: SessionRequest<'a>,
        added: Vec<FetchTarget>,
        forgotten: &[PartitionKey],
        now: Instant,
    ) -> Result<FetchContext<'a>, ErrorCode> {
        let partitions_max = self.partitions_max();
        let session = self.by_session_id.get_mut(&request.session).filter(|it| it.owner.is(request.caller));
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            // Such a request closes the session that it names.
            if session.is_some() {
                self.remove(request.session);
            }
            return Ok(FetchContext { targets: added, changed: None, is_refresh: false, request });
        }
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != request.by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let before = session.partitions.len();
        let new = added.iter().filter(|target| !session.partitions.contains(&target.key)).count();
        if (new > 0 && self.partitions + new > partitions_max) || !added.iter().all(has_valid_name) {
            // The client starts over, and then gets no session.
            self.remove(request.session);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        for target in added {
            session.partitions.set(target.key, target.params);
        }
        forgotten.iter().for_each(|key| session.partitions.forget(key));
        self.partitions = self.partitions - before + session.partitions.len();
        if session.partitions.len() == 0 {
            self.remove(request.session);
            return Ok(FetchContext { targets: Vec::new(), changed: None, is_refresh: false, request });
        }
        session.last_used = now;
        session.epoch = next_epoch(request.epoch);
        let is_refresh =
            session.conditions != request.conditions || now - session.last_refreshed >= REFRESH_INTERVAL;
        if is_refresh {
            session.conditions = request.conditions;
            session.last_refreshed = now;
            session.partitions.unpark_all();
        }
        let targets = session.partitions.begin_fetch();
        Ok(FetchContext { targets, changed: Some(session.partitions.changed.clone()), is_refresh, request })
    }

    /// Adds the parked partitions that have changed to a waiting fetch. Returns `false` if the fetch must stop waiting,
    /// because its session has ended or another request has advanced it.
    pub fn add_changed(&mut self, opened: &mut FetchContext<'_>) -> bool {
        let Some(partitions) = self.partitions_of(opened) else {
            // Another fetch may wait for the same wake-up.
            opened.changed.iter().for_each(|changed| changed.wake());
            return false;
        };
        opened.targets.extend(partitions.continue_fetch());
        true
    }

    /// The partitions of an incremental fetch's session, unless that has ended or another request has advanced it.
    pub fn partitions_of(&mut self, opened: &FetchContext<'_>) -> Option<&mut CachedPartitions> {
        let session = self.session_of(opened)?;
        (session.epoch == next_epoch(opened.request.epoch)).then_some(&mut session.partitions)
    }

    /// The session of an incremental fetch, unless it has ended. Its id may belong to another one by then.
    fn session_of(&mut self, opened: &FetchContext<'_>) -> Option<&mut FetchSession> {
        let changed = opened.changed.as_ref()?;
        let session = self.by_session_id.get_mut(&opened.request.session)?;
        Arc::ptr_eq(changed, &session.partitions.changed).then_some(session)
    }

    /// Records the responses: one per target, or none if the client is throttled. Removes the targets and responses
    /// that are not new to the client, and returns the session id (0 for none). `new_id` generates ids for a new
    /// session. Fails if another request has advanced the session in the meantime.
    pub fn close(
        &mut self,
        opened: &mut FetchContext<'_>,
        responses: &mut Vec<TargetResponse>,
        new_id: impl FnMut() -> i32,
        now: Instant,
    ) -> Result<i32, ErrorCode> {
        let request = opened.request;
        if request.epoch == INITIAL_EPOCH && !responses.is_empty() {
            return Ok(self.begin(opened, responses, new_id, now).unwrap_or(0));
        }
        if opened.changed.is_none() {
            return Ok(0);
        }
        // If the session was evicted, everything that was read is sent.
        if let Some(session) = self.session_of(opened) {
            if session.epoch != next_epoch(request.epoch) {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            for (target, mut response) in
                std::mem::take(&mut opened.targets).into_iter().zip(std::mem::take(responses))
            {
                if session.partitions.record_response(target.slot, &mut response) {
                    opened.targets.push(target);
                    responses.push(response);
                }
            }
        }
        Ok(request.session)
    }

    fn begin(
        &mut self,
        opened: &FetchContext<'_>,
        responses: &mut [TargetResponse],
        mut new_id: impl FnMut() -> i32,
        now: Instant,
    ) -> Option<i32> {
        let FetchContext { targets, request, .. } = opened;
        let has_room = |sessions: &Self| {
            sessions.by_session_id.len() < sessions.slots
                && sessions.partitions + targets.len() <= sessions.partitions_max()
        };
        if !targets.iter().all(has_valid_name) {
            return None;
        }
        // A consumer in a crash loop would otherwise fill the cache. Freeing only one keeps the lock short.
        if let Some((&id, _)) = self.by_session_id.iter().find(|(_, it)| now - it.last_used > ABANDONED_AGE) {
            self.remove(id);
        }
        if !has_room(self) {
            self.evict(targets.len(), now);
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
        let mut partitions = CachedPartitions::default();
        for (target, response) in targets.iter().zip(responses) {
            let slot = partitions.set(target.key.clone(), target.params);
            partitions.record_response(slot, response);
        }
        self.partitions += partitions.len();
        let session = FetchSession {
            owner: SessionOwner::of(request.caller),
            epoch: next_epoch(INITIAL_EPOCH),
            by_id: request.by_id,
            conditions: request.conditions,
            created: now,
            last_used: now,
            last_refreshed: now,
            partitions,
        };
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
        let small = old.min_by_key(|(id, session)| (session.partitions.len(), **id));
        let small = small.filter(|(_, session)| session.partitions.len() < partitions);
        let id = idle.or(small).map(|(id, _)| *id);
        if let Some(id) = id {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.by_session_id.remove(&id) {
            self.partitions -= session.partitions.len();
            // A waiting fetch would no longer hear of its parked partitions.
            session.partitions.changed.mark(0);
        }
    }
}

fn has_valid_name(target: &FetchTarget) -> bool {
    target.key.topic.name.len() <= NAME_MAX
}

/// The epoch of the next request.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests;
