//! Fetches from logs with gaps, at every offset.

use vltava_broker_core::requests::read::{Isolation, ReadRole};
use vltava_broker_core::shard::command::AppendOrigin;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_testing as testing;
use vltava_model::batch::{BatchBuilder, Compression, FilterOptions};
use vltava_storage::MemoryStorage;

use super::*;

const CURRENT: i16 = FIRST_VERSION_THAT_HIDES_MARKERS;

struct Log {
    state: Arc<BrokerState>,
    handle: PartitionHandle,
}

impl Log {
    /// Each word is a batch, in which `x` is a record and `-` an offset without one.
    async fn of(layout: &str) -> Self {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "orders").await;
        let mut base = Offset::ZERO;
        for word in layout.split(' ') {
            let mut builder = BatchBuilder::new(Compression::Gzip);
            word.bytes().for_each(|byte| builder.append(1_000, None, Some(&[byte]), &[]).unwrap());
            let whole = builder.build_batch().with_position(base, LeaderEpoch::ZERO);
            let options = FilterOptions { base, keeps_producer: false, delete_horizon_ms: None };
            let kept = whole.filter_records(options, |record| record.value == Some(&b"x"[..])).unwrap();
            testing::append(&handle, kept.unwrap_or_else(|| whole.without_records()), AppendOrigin::Restore)
                .await;
            base = whole.header().end_offset();
        }
        Self { state, handle }
    }

    /// One request, with a partition entry for each offset.
    async fn fetch(&self, version: i16, offsets: &[u64], max_bytes: usize) -> Vec<Bytes> {
        let mut positions = Vec::new();
        let mut results = Vec::new();
        for offset in offsets.iter().copied().map(Offset::new) {
            let isolation = Isolation::ReadCommitted;
            let position = Position {
                handle: self.handle.clone(),
                offset,
                max_bytes,
                epoch: None,
                isolation,
                role: ReadRole::Leader,
            };
            results.push(read::read(&self.state, &position).await);
            positions.push(position);
        }
        omit(&self.state, version, &positions, &mut results, max_bytes, 0).await;
        results.into_iter().map(|result| result.unwrap().bytes).collect()
    }
}

fn record_offsets(batch: &Batch) -> Vec<u64> {
    batch.records().unwrap().map(|record| record.unwrap().offset.get()).collect()
}

#[tokio::test]
async fn a_consumer_that_advances_only_by_records_gets_all_of_them_and_reaches_the_end() {
    for layout in ["- -- xx - - x-- --- -x x", "x -- -", "- -", "xx -x---", "x-x- - x-"] {
        let log = Log::of(layout).await;
        let cells = layout.replace(' ', "").into_bytes();
        let end = cells.len() as u64;
        for (start, max_bytes) in (0..end).flat_map(|start| [1, 200, 1 << 20].map(|bytes| (start, bytes))) {
            let case = format!("`{layout}` from {start} with {max_bytes} bytes");
            let mut delivered = Vec::new();
            let mut position = start;
            while position < end {
                let from = position;
                let bytes = log.fetch(CURRENT, &[from], max_bytes).await.remove(0);
                let batches = Batch::split(bytes.clone(), usize::MAX).unwrap();
                assert!(bytes.len() <= max_bytes || batches.len() == 1, "{case}");
                for batch in batches {
                    let offsets = record_offsets(&batch);
                    position = position.max(offsets.last().expect("no batch is empty") + 1);
                    match batch.end_marker() {
                        Some(_) => assert_eq!(position, end, "{case}: a marker before the end"),
                        None => delivered.extend(offsets.into_iter().filter(|offset| *offset >= from)),
                    }
                }
                assert!(position > from, "{case}: it stalls at {from}");
            }
            let expected: Vec<_> = (start..end).filter(|offset| cells[*offset as usize] == b'x').collect();
            assert_eq!((delivered, position), (expected, end), "{case}");
        }
    }
}

#[tokio::test]
async fn a_marker_for_an_old_client_has_its_record_below_the_fetch_offset() {
    let log = Log::of("-- --- -").await;
    let marker = Batch::parse(log.fetch(CURRENT - 1, &[3], 1).await.remove(0)).unwrap();
    assert_eq!((record_offsets(&marker), marker.header().end_offset()), (vec![2], Offset::new(6)));
    assert_eq!(marker.header().leader_epoch, log.handle.shared().leader_epoch());
    assert!(log.fetch(CURRENT - 1, &[0], 1).await[0].starts_with(&(-1_i64).to_be_bytes()));

    let huge = Gap { start: Offset::new(1), end: Offset::new(1 << 40), last_epoch: LeaderEpoch::ZERO };
    let marker = Batch::parse(huge.marker(CURRENT - 1).bytes).unwrap();
    assert_eq!(marker.header().last_offset().get(), MARKER_OFFSETS_MAX);
}

#[tokio::test]
async fn a_marker_ends_before_the_records_that_do_not_fit_into_the_response() {
    let log = Log::of("x -- x").await;
    let marker = Batch::parse(log.fetch(CURRENT, &[0, 1], 1).await.remove(1)).unwrap();
    assert!(marker.header().is_control);
    assert_eq!(record_offsets(&marker), [2]);
}
