//! The headers that schedule a record, and the states of schedules as a coordinator reads them from its log.
//!
//! Input: records, as for groups. Each is read as a state, and as a header: by the first byte of its key, with its value.

use bytes::Bytes;
use vltava_broker_queues::schedules::records;
use vltava_model::batch::{Batch, BatchBuilder, Compression, RecordHeader};
use vltava_model::{PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{ScheduleMark, ScheduleProgress, ScheduleStep, StoredScheduleState};
use vltava_schedule::Timing;

use super::groups::{next, push};

const HEADERS: [&str; 3] = ["deliver-at", "deliver-after", "deliver-replace"];
const APPEND_MS: i64 = 1_796_083_200_000;
/// The end of the year 9999.
const DUE_MS_MAX: i64 = 253_402_300_800_000;

pub(super) fn run(input: &[u8]) {
    let mut input = Bytes::copy_from_slice(input);
    while let Some((key, value)) = next(&mut input) {
        if let Some(first) = key.first() {
            check_header(HEADERS[usize::from(*first) % HEADERS.len()], value.clone());
        }
        let Ok((partition, stored)) = records::decode(Some(key), value) else { continue };
        let (key, value) = records::encode(partition, stored.as_ref());
        assert_eq!(records::decode(Some(key), value).ok(), Some((partition, stored.clone())));
        if let Some(Ok(state)) = stored.and_then(|it| it.progress).as_ref().map(records::from_proto) {
            assert_eq!(records::from_proto(&records::to_proto(&state)).ok(), Some(state));
        }
    }
}

fn check_header(name: &'static str, value: Option<Bytes>) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(0, Some(b"key"), None, &[RecordHeader::new(name, value)]).expect("64 KiB fit");
    let batch = Batch::parse(builder.build()).expect("it was just built");
    let visited = batch.visit(|record| match Timing::parse(&record, APPEND_MS, APPEND_MS) {
        Ok(Timing { due_ms, .. }) => {
            let earliest = if name == HEADERS[0] { 0 } else { APPEND_MS };
            assert!((earliest..=DUE_MS_MAX).contains(&due_ms), "it is due at {due_ms}");
        }
        Err(error) => assert!(error.to_string().contains(name), "{error}"),
    });
    visited.expect("it was just built");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let headers: [(u8, &str); 6] = [
        (0, "2026-12-01T10:00:00.0001+01:00"),
        (0, "9999-12-31T23:59:59Z"),
        (0, "1796083200000"),
        (1, "90s"),
        (1, "2900000d"),
        (2, "true"),
    ];
    let progress = ScheduleProgress {
        leader_epoch: 3,
        marks: vec![ScheduleMark { end_offset: 40, due_ms: APPEND_MS, offset: 7 }],
        step: Some(ScheduleStep {
            producer_id: 9,
            producer_epoch: 1,
            target_topic_id: TopicId::new(2).to_wire(),
            target_partitions: 3,
            is_by_key: true,
            offsets: vec![8, 2, 5, 1],
        }),
        refused: vec![3, 1],
        waiting_from: 3,
        waiting: 20,
        finished: 17,
    };
    assert!(records::from_proto(&progress).is_ok());
    let stored = StoredScheduleState { progress: Some(progress), ..StoredScheduleState::default() };
    let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(4));
    let headers = headers.map(|(name, value)| (Bytes::from(vec![name]), Some(Bytes::from(value))));
    let states = [Some(&stored), None].map(|stored| records::encode(partition, stored));
    let seed = |record| {
        let mut seed = Vec::new();
        push(&mut seed, record);
        seed
    };
    headers.into_iter().chain(states).map(seed).collect()
}
