//! Fetch sessions from the first request to the last.

use std::sync::LazyLock;

use bytes::Bytes;
use tokio::sync::Notify;
use vltava_broker_core::wake_set::SlotTrigger;
use vltava_kafka::messages::fetch_response::PartitionData;

use super::partitions::SentOffsets;
use super::*;

static OWNER: LazyLock<Caller> = LazyLock::new(Caller::node);

fn key(index: i32) -> PartitionKey {
    PartitionKey { topic: Arc::new(TopicKey { name: "t".to_owned(), ..TopicKey::default() }), index }
}

fn partitions_of(partitions: impl IntoIterator<Item = i32>) -> Vec<FetchTarget> {
    partitions
        .into_iter()
        .map(|partition| FetchTarget::new(key(partition), PartitionFetchParams::default()))
        .collect()
}

/// A partition's response with this high watermark and this many bytes of records.
fn response(partition_index: i32, high_watermark: i64, bytes: usize) -> PartitionData {
    let records = Some(Bytes::from(vec![0; bytes]));
    PartitionData {
        partition_index,
        high_watermark,
        log_start_offset: 0,
        records,
        ..PartitionData::default()
    }
}

fn request(session: i32, epoch: i32) -> SessionRequest<'static> {
    let conditions = ReadConditions { metadata: MetadataOffset::ZERO, isolation: Isolation::ReadCommitted };
    SessionRequest { session, epoch, by_id: false, caller: &OWNER, conditions }
}

impl FetchSessions {
    /// Closes a fetch without parking anything. Returns the session id and the partitions that are sent.
    fn respond(
        &mut self,
        mut opened: FetchContext<'_>,
        responses: Vec<PartitionData>,
        new_id: impl FnMut() -> i32,
        now: Instant,
    ) -> Result<(i32, Vec<i32>), ErrorCode> {
        let mut responses =
            responses.into_iter().map(|data| TargetResponse { data, trigger: None }).collect();
        let id = self.close(&mut opened, &mut responses, new_id, now)?;
        Ok((id, responses.iter().map(|it| it.data.partition_index).collect()))
    }
}

/// Starts a session with these partitions.
fn begin(sessions: &mut FetchSessions, partitions: std::ops::Range<i32>, now: Instant) -> i32 {
    let opened =
        sessions.open(request(0, INITIAL_EPOCH), partitions_of(partitions.clone()), &[], now).unwrap();
    let responses = partitions.map(|partition| response(partition, 5, 0)).collect();
    let mut id = 100;
    let new_id = || {
        id += 1;
        id
    };
    sessions.respond(opened, responses, new_id, now).unwrap().0
}

fn indexes(of: &[FetchTarget]) -> Vec<i32> {
    of.iter().map(|target| target.key.index).collect()
}

#[test]
fn a_throttled_client_keeps_its_session_and_starts_none() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let first = sessions.open(request(0, INITIAL_EPOCH), partitions_of(0..2), &[], now).unwrap();
    assert_eq!(sessions.respond(first, Vec::new(), || 7, now), Ok((0, Vec::new())));
    let id = begin(&mut sessions, 0..2, now);
    let later = sessions.open(request(id, 1), Vec::new(), &[], now).unwrap();
    assert_eq!(sessions.respond(later, Vec::new(), || 7, now), Ok((id, Vec::new())));
    let next = sessions.open(request(id, 2), Vec::new(), &[], now).unwrap();
    assert_eq!(indexes(&next.targets), [0, 1]);
}

#[test]
fn an_incremental_response_has_only_changed_partitions() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..4, now);
    assert_eq!(id, 101);
    let mut epoch = 1;
    let mut fetch = |named, forgotten: &[PartitionKey], responses: &[(i64, usize)]| {
        let opened = sessions.open(request(id, epoch), named, forgotten, now).unwrap();
        epoch += 1;
        let requested = indexes(&opened.targets);
        let responses = requested.iter().zip(responses).map(|(at, (end, bytes))| response(*at, *end, *bytes));
        let (same, sent) = sessions.respond(opened, responses.collect(), || 0, now).unwrap();
        assert_eq!(same, id);
        (requested, sent)
    };
    assert_eq!(fetch(vec![], &[], &[(5, 0); 4]), (vec![0, 1, 2, 3], vec![]));
    // One partition has a new high watermark; another has records, and moves to the end.
    assert_eq!(fetch(vec![], &[], &[(5, 0), (6, 10), (7, 0), (5, 0)]), (vec![0, 1, 2, 3], vec![1, 2]));
    assert_eq!(fetch(partitions_of([9]), &[key(0)], &[(5, 0); 4]), (vec![2, 3, 1, 9], vec![2, 1, 9]));
}

#[test]
fn errors_and_the_first_response_after_them_are_always_sent() {
    let mut sent = SentOffsets::UNSENT;
    assert!(sent.record_response(&response(0, 5, 0)) && !sent.record_response(&response(0, 5, 0)));
    let failed = PartitionData { error_code: 3, ..response(0, 5, 0) };
    assert!(sent.record_response(&failed) && sent.record_response(&failed));
    assert!(sent.record_response(&response(0, 5, 0)) && !sent.record_response(&response(0, 5, 0)));
}

#[test]
fn requests_that_do_not_fit_their_session_are_refused() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..2, now);
    let mut open =
        |request, named| sessions.open(request, named, &[], now).map(|opened| opened.targets.len());
    assert_eq!(open(request(7, 1), vec![]), Err(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(open(request(id, 2), vec![]), Err(ErrorCode::InvalidFetchSessionEpoch));
    let by_id = SessionRequest { by_id: true, ..request(id, 1) };
    assert_eq!(open(by_id, vec![]), Err(ErrorCode::FetchSessionTopicIdError));
    assert_eq!(open(request(id, 1), vec![]), Ok(2));
    assert_eq!(
        open(request(id, FINAL_EPOCH), partitions_of([5])),
        Ok(1),
        "the session closes, and the partition is still read"
    );
    assert_eq!(open(request(id, 2), vec![]), Err(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(sessions.partitions, 0);
}

#[test]
fn a_request_that_was_overtaken_in_its_session_fails() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..1, now);
    let slow = sessions.open(request(id, 1), vec![], &[], now).unwrap();
    let quick = sessions.open(request(id, 2), vec![], &[], now).unwrap();
    let refused = sessions.respond(slow, vec![response(0, 9, 0)], || 0, now);
    assert_eq!(refused.unwrap_err(), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(sessions.respond(quick, vec![response(0, 9, 0)], || 0, now).unwrap().1.len(), 1);
}

#[test]
fn a_session_without_partitions_ends() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..1, now);
    let opened = sessions.open(request(id, 1), vec![], &[key(0)], now).unwrap();
    assert_eq!(sessions.respond(opened, vec![], || 0, now).unwrap().0, 0);
    assert!(sessions.by_session_id.is_empty());
}

#[test]
fn a_full_cache_evicts_idle_and_small_old_sessions() {
    let mut sessions = FetchSessions::default();
    let start = Instant::now();
    for at in 0..SESSIONS_MAX as i32 {
        assert_eq!(begin(&mut sessions, 0..2 + at % 2, start), 101 + at);
    }
    assert_eq!(begin(&mut sessions, 0..9, start), 0, "all are young");
    let later = start + EVICTION_AGE + Duration::from_secs(1);
    // All but one are in use.
    for id in 102..101 + SESSIONS_MAX as i32 {
        sessions.open(request(id, 1), vec![], &[], later).unwrap();
    }
    assert_eq!(begin(&mut sessions, 0..1, later), 101, "an idle one is evicted for any");
    assert_eq!(begin(&mut sessions, 0..2, later), 0, "none is smaller");
    assert_eq!(begin(&mut sessions, 0..3, later), 103, "the smallest old one is evicted for a larger one");
    assert_eq!(sessions.by_session_id.len(), SESSIONS_MAX);
}

#[test]
fn too_many_partitions_have_no_session() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    assert_eq!(begin(&mut sessions, 0..PARTITIONS_MAX as i32 + 1, now), 0);
    let id = begin(&mut sessions, 0..PARTITIONS_MAX as i32, now);
    assert!(id > 0);
    let more = sessions.open(request(id, 1), partitions_of([-1]), &[], now);
    assert_eq!(more.err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(sessions.partitions, 0);
}

#[test]
fn another_client_can_neither_use_nor_close_a_session() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..2, now);
    for caller in &[
        Caller { principal: Principal::user("other"), ..Caller::node() },
        Caller { host: [127, 0, 0, 2].into(), ..Caller::node() },
        Caller { listener: "OTHER".into(), ..Caller::node() },
    ] {
        let mut open =
            |epoch| sessions.open(SessionRequest { caller, ..request(id, epoch) }, vec![], &[], now).err();
        assert_eq!(open(1), Some(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(open(FINAL_EPOCH), None);
    }
    let caller = &Caller { connection: 9, ..Caller::node() };
    assert!(sessions.open(SessionRequest { caller, ..request(id, 1) }, vec![], &[], now).is_ok());
}

/// A session of three partitions, whose consumer has always caught up.
struct ParkedSession {
    sessions: FetchSessions,
    request: SessionRequest<'static>,
    logs: [Arc<Notify>; 3],
    now: Instant,
}

impl ParkedSession {
    fn new() -> Self {
        let mut sessions = FetchSessions::default();
        let now = Instant::now();
        let request = request(begin(&mut sessions, 0..3, now), 0);
        let mut session = Self { sessions, request, logs: Default::default(), now };
        assert_eq!(session.fetch(vec![], &[]), [0, 1, 2]);
        session
    }

    fn open(&mut self, added: Vec<FetchTarget>, forgotten: &[PartitionKey]) -> FetchContext<'static> {
        self.request.epoch += 1;
        self.sessions.open(self.request, added, forgotten, self.now).unwrap()
    }

    /// Returns the partitions that were read.
    fn fetch(&mut self, added: Vec<FetchTarget>, forgotten: &[PartitionKey]) -> Vec<i32> {
        let mut opened = self.open(added, forgotten);
        let read = indexes(&opened.targets);
        let responses = opened.targets.iter().map(|target| {
            let log = self.logs[target.key.index as usize].clone();
            let trigger = opened.changed.clone().map(|changed| SlotTrigger::new(log, changed, target.slot));
            TargetResponse { data: response(target.key.index, 5, 0), trigger }
        });
        let mut responses = responses.collect();
        self.sessions.close(&mut opened, &mut responses, || 0, self.now).unwrap();
        read
    }
}

#[test]
fn a_parked_partition_is_read_only_after_it_has_changed_or_is_named() {
    let mut it = ParkedSession::new();
    assert!(it.fetch(vec![], &[]).is_empty());
    it.logs[1].notify_waiters();
    assert_eq!(it.fetch(partitions_of([2]), &[]), [1, 2]);
    it.logs[1].notify_waiters();
    assert!(it.fetch(vec![], &[key(1)]).is_empty());
    let mut waiting = it.open(vec![], &[]);
    it.logs[0].notify_waiters();
    assert!(it.sessions.add_changed(&mut waiting));
    assert_eq!(indexes(&waiting.targets), [0]);
    assert_eq!(waiting.targets[0].skipped_fetches, 3);
    // That fetch was cancelled.
    assert_eq!(it.fetch(vec![], &[]), [0]);
}

#[test]
fn new_metadata_another_isolation_and_time_unpark_all_partitions() {
    let changes: [fn(&mut ParkedSession); 3] = [
        |it| it.request.conditions.metadata = MetadataOffset::new(1),
        |it| it.request.conditions.isolation = Isolation::ReadUncommitted,
        |it| it.now += REFRESH_INTERVAL,
    ];
    let mut it = ParkedSession::new();
    for change in changes {
        change(&mut it);
        assert_eq!(it.fetch(vec![], &[]), [0, 1, 2]);
        assert!(it.fetch(vec![], &[]).is_empty());
    }
}

#[test]
fn a_waiting_fetch_stops_when_it_is_overtaken_or_its_session_ends() {
    let mut it = ParkedSession::new();
    let mut overtaken = it.open(vec![], &[]);
    let mut newest = it.open(vec![], &[]);
    it.logs[0].notify_waiters();
    assert!(!it.sessions.add_changed(&mut overtaken));
    assert!(it.sessions.add_changed(&mut newest));
    assert_eq!(indexes(&newest.targets), [0]);
    it.sessions.remove(it.request.session);
    assert!(!newest.changed.as_ref().unwrap().take().is_empty());
    assert!(!it.sessions.add_changed(&mut newest));
}

#[test]
fn a_full_cache_accepts_new_offsets_but_no_new_partitions() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..2, now);
    sessions.partitions = PARTITIONS_MAX;
    assert!(sessions.open(request(id, 1), partitions_of([1]), &[], now).is_ok());
    let grown = sessions.open(request(id, 2), partitions_of([2]), &[], now);
    assert_eq!(grown.err(), Some(ErrorCode::FetchSessionIdNotFound));
}

#[test]
fn a_crash_loop_does_not_fill_the_cache() {
    let mut sessions = FetchSessions::default();
    let start = Instant::now();
    for minute in 0..100 {
        begin(&mut sessions, 0..2, start + Duration::from_secs(60 * minute));
    }
    assert_eq!((sessions.by_session_id.len(), sessions.partitions), (11, 22));
}
