//! Imports the records of a partition and the progress of its scheduled delivery, at its leader.

use bytes::Bytes;
use vltava_broker_core::requests::offsets::{self, OffsetSpec};
use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::requests::{Caller, Operation, TopicRef, import, target};
use vltava_broker_core::shard::command::AppendOrigin;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_queues::schedules::{Schedules, records, state_requests};
use vltava_mirror::OFFSET_MAX;
use vltava_model::batch::{Author, Batch, MAX_BATCH_BYTES};
use vltava_model::{Offset, PartitionIndex, Refusal};
use vltava_proto::v1::{
    ImportBatchesRequest, ImportBatchesResponse, ImportScheduleRequest, ImportScheduleResponse,
};
use vltava_threads::{joined, offload};

use super::import_backpressure::ImportBackpressure;
use super::{await_topic, check_restoring, invalid};

const BATCHES_MAX: usize = 1 << 16;

async fn restoring(
    state: &BrokerState,
    caller: &Caller,
    topic_id: &[u8],
    index: u32,
) -> Result<PartitionHandle, Refusal> {
    let topic = await_topic(state, topic_id).await?;
    check_restoring(state, target::topic(state, &state.image(), caller, Operation::Write, topic)?)?;
    target::any_partition(state, caller, Operation::Write, topic, PartitionIndex::new(index))
}

pub async fn import_batches(
    state: &BrokerState,
    caller: &Caller,
    request: ImportBatchesRequest,
) -> Result<ImportBatchesResponse, Refusal> {
    let handle = restoring(state, caller, &request.topic_id, request.partition).await?;
    let partition = handle.partition();
    let batches = joined(offload(move || validate(request.batches))).await?;
    let end = batches.last().map(|last| last.header().end_offset());
    let backpressure = ImportBackpressure::new(state, &handle);
    let mut rest = &batches[..];
    while !rest.is_empty() {
        let (admitted, later) = rest.split_at(backpressure.admit(rest).await?);
        import::begin(state, &handle, AppendOrigin::Restore, None, admitted.to_vec())
            .await
            .wait(state)
            .await?;
        rest = later;
    }
    if request.log_start_offset > 0 {
        let (topic, before) =
            (TopicRef::with_id(partition.topic), Some(Offset::new(request.log_start_offset)));
        offsets::delete_records(state, &Caller::node(), topic, partition.partition, before).await?;
    }
    let end = match end {
        Some(end) => end,
        None => offsets::find(state, &handle, None, OffsetSpec::Latest, Isolation::ReadCommitted)
            .await?
            .offset
            .unwrap_or_default(),
    };
    Ok(ImportBatchesResponse { end_offset: end.get() })
}

/// The topic's rules for sizes, keys and timestamps do not apply: the records have met those of their time.
fn validate(batches: Bytes) -> Result<Vec<Batch>, Refusal> {
    let batches = Batch::split(batches, MAX_BATCH_BYTES)?;
    if batches.len() > BATCHES_MAX {
        return Err(invalid(format!("an import has {BATCHES_MAX} batches at most")));
    }
    if !batches.is_sorted_by(|one, next| one.header().end_offset() == next.header().base_offset) {
        return Err(invalid("each batch has to begin where the one before ends"));
    }
    for batch in &batches {
        let header = batch.header();
        if header.author != Author::Anonymous || header.is_transactional || header.is_control {
            return Err(invalid("a restored batch must have no producer and must not be transactional"));
        }
        if header.end_offset() > OFFSET_MAX || header.written_count() > i32::MAX as u32 {
            return Err(invalid(format!(
                "offsets up to {OFFSET_MAX} can be restored, fewer than 2^31 with each batch"
            )));
        }
        batch.records()?.try_for_each(|record| record.map(drop))?;
    }
    Ok(batches)
}

pub async fn import_schedule(
    schedules: &Schedules,
    caller: &Caller,
    request: ImportScheduleRequest,
) -> Result<ImportScheduleResponse, Refusal> {
    let state = &schedules.state;
    let handle = restoring(state, caller, &request.topic_id, request.partition).await?;
    let saved = records::from_proto(&request.progress.unwrap_or_default())
        .map_err(|error| invalid(error.to_string()))?;
    let end = offsets::find(state, &handle, None, OffsetSpec::Latest, Isolation::ReadCommitted).await?;
    let epoch = end.leader_epoch.unwrap_or_default();
    let restored = saved.restored(end.offset.unwrap_or_default(), epoch);
    let (generation, _) = state_requests::load(schedules, handle.partition(), Some(epoch)).await?;
    state_requests::store(schedules, handle.partition(), (generation, 1), &restored).await?;
    Ok(ImportScheduleResponse {})
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression, EndMarker, ProducerStamp, TransactionResult};
    use vltava_model::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

    use super::*;

    fn filler(base: u64, end: u64) -> Batch {
        Batch::gap_filler(Offset::new(base), Offset::new(end), LeaderEpoch::ZERO)
    }

    fn refusal(batches: &[Batch]) -> Option<String> {
        let bytes = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect();
        validate(bytes).err().map(|refusal| refusal.message)
    }

    #[test]
    fn only_what_a_log_can_take_is_imported() {
        let mut records = BatchBuilder::new(Compression::Lz4);
        records.append(1, None, Some(b"value"), &[]).unwrap();
        let records = records.build_batch();
        assert_eq!(refusal(&[records.clone(), filler(1, 1 << 31), filler(1 << 31, 3 << 30)]), None);

        assert_eq!(refusal(&[filler(OFFSET_MAX.get() - 1, OFFSET_MAX.get())]), None);
        let most: Vec<_> = (0..BATCHES_MAX as u64).map(|at| filler(at, at + 1)).collect();
        assert_eq!(refusal(&most), None);

        let (producer, epoch) = (ProducerId::new(1), ProducerEpoch::ZERO);
        let stamped =
            records.with_producer(ProducerStamp { id: producer, epoch, base_sequence: Sequence::ZERO });
        let marker = EndMarker {
            producer,
            epoch,
            result: TransactionResult::Commit,
            coordinator_epoch: LeaderEpoch::ZERO,
        };
        let many: Vec<_> = (0..=BATCHES_MAX as u64).map(|at| filler(at, at + 1)).collect();
        for (batches, why) in [
            (&[stamped][..], "no producer"),
            (&[marker.to_batch(1).without_producer()], "no producer"),
            (&[filler(0, 5), filler(6, 7)], "where the one before ends"),
            (&[filler(0, 1 << 31)], "fewer than 2^31"),
            (&[filler(OFFSET_MAX.get(), OFFSET_MAX.get() + 1)], "offsets up to"),
            (&many, "batches at most"),
        ] {
            assert!(refusal(batches).is_some_and(|message| message.contains(why)), "{why}");
        }
    }
}
