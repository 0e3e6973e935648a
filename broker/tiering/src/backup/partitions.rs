//! Exports the records of a partition, at its leader.

use std::sync::Arc;

use vltava_broker_core::requests::offsets::{self, OffsetSpec};
use vltava_broker_core::requests::read::{self, Isolation, Position, ReadRole};
use vltava_broker_core::requests::{Caller, Operation, target};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::AbortedTransaction;
use vltava_model::{Offset, PartitionIndex, Refusal};
use vltava_proto::v1::{AbortedRecords, ExportBatchesRequest, ExportBatchesResponse};

use super::await_topic;

async fn find(state: &BrokerState, handle: &PartitionHandle, at: OffsetSpec) -> Result<Offset, Refusal> {
    Ok(offsets::find(state, handle, None, at, Isolation::ReadCommitted).await?.offset.unwrap_or_default())
}

/// `grant` is called before reading, and says how many bytes may be read.
pub async fn export(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: &ExportBatchesRequest,
    grant: impl FnOnce() -> usize,
) -> Result<ExportBatchesResponse, Refusal> {
    state.require_metadata()?;
    let topic = await_topic(state, &request.topic_id).await?;
    let handle =
        target::partition(state, caller, Operation::Read, topic, PartitionIndex::new(request.partition))?;
    let Some(offset) = request.offset.map(Offset::new) else {
        let log_start = find(state, &handle, OffsetSpec::Earliest).await?;
        let last_stable = find(state, &handle, OffsetSpec::Latest).await?.max(log_start);
        let latest =
            offsets::find(state, &handle, None, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
        return Ok(ExportBatchesResponse {
            high_watermark: latest.offset.map(Offset::get),
            log_start_offset: log_start.get(),
            last_stable_offset: last_stable.get(),
            ..ExportBatchesResponse::default()
        });
    };
    let position = Position {
        handle,
        offset,
        max_bytes: grant(),
        epoch: None,
        isolation: Isolation::ReadCommitted,
        role: ReadRole::Leader,
    };
    let slice = read::read_in_background(state, &position).await?;
    let aborted = |it: &AbortedTransaction| AbortedRecords {
        producer_id: it.producer.get(),
        first_offset: it.first.get(),
        marker_offset: it.marker.get(),
    };
    Ok(ExportBatchesResponse {
        batches: slice.bytes,
        aborted: slice.aborted.iter().map(aborted).collect(),
        ..ExportBatchesResponse::default()
    })
}
