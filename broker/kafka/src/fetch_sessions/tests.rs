//! Fetch sessions from the first request to the last.

use bytes::Bytes;

use super::*;

fn key(partition: i32) -> PartitionKey {
    (Arc::new(TopicKey { name: "t".to_owned(), ..TopicKey::default() }), partition)
}

fn partitions_of(partitions: impl IntoIterator<Item = i32>) -> Vec<(PartitionKey, FetchParams)> {
    partitions.into_iter().map(|partition| (key(partition), FetchParams::default())).collect()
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

const fn request(session: i32, epoch: i32) -> SessionRequest {
    SessionRequest { session, epoch, by_id: false }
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
    sessions.close(opened, responses, new_id, now).unwrap().0
}

fn indexes<T>(of: &[(PartitionKey, T)]) -> Vec<i32> {
    of.iter().map(|((_, partition), _)| *partition).collect()
}

#[test]
fn a_throttled_client_keeps_its_session_and_starts_none() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let first = sessions.open(request(0, INITIAL_EPOCH), partitions_of(0..2), &[], now).unwrap();
    assert_eq!(sessions.close(first, Vec::new(), || 7, now), Ok((0, Vec::new())));
    let id = begin(&mut sessions, 0..2, now);
    let later = sessions.open(request(id, 1), Vec::new(), &[], now).unwrap();
    assert_eq!(sessions.close(later, Vec::new(), || 7, now), Ok((id, Vec::new())));
    let next = sessions.open(request(id, 2), Vec::new(), &[], now).unwrap();
    assert_eq!(indexes(&next.partitions), [0, 1]);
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
        let requested = indexes(&opened.partitions);
        let responses = requested.iter().zip(responses).map(|(at, (end, bytes))| response(*at, *end, *bytes));
        let (same, sent) = sessions.close(opened, responses.collect(), || 0, now).unwrap();
        assert_eq!(same, id);
        (requested, indexes(&sent))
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
        |request, named| sessions.open(request, named, &[], now).map(|opened| opened.partitions.len());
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
    let refused = sessions.close(slow, vec![response(0, 9, 0)], || 0, now);
    assert_eq!(refused.unwrap_err(), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(sessions.close(quick, vec![response(0, 9, 0)], || 0, now).unwrap().1.len(), 1);
}

#[test]
fn a_session_without_partitions_ends() {
    let mut sessions = FetchSessions::default();
    let now = Instant::now();
    let id = begin(&mut sessions, 0..1, now);
    let opened = sessions.open(request(id, 1), vec![], &[key(0)], now).unwrap();
    assert_eq!(sessions.close(opened, vec![], || 0, now).unwrap().0, 0);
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
    assert_eq!(more.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(sessions.partitions, 0);
}
