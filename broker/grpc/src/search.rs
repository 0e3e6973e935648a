//! Search: converts the message, and counts the bytes that it reads for the caller's quota.

use std::sync::Arc;

use prost::Message;
use vltava_broker_core::request_memory::ResponsePermit;
use vltava_broker_core::requests::search::{READ_BYTES_MAX, Search, Searches};
use vltava_broker_core::requests::{Caller, Operation, target};
use vltava_broker_core::state::BrokerState;
use vltava_filter::Filter;
use vltava_model::access::QuotaKey;
use vltava_model::batch::TimestampType;
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal};
use vltava_proto::v1::{SearchRequest, SearchResponse};

use super::{await_metadata, budgeted, fetch, quotas, topic_ref};

/// With its share of the memory of all clients, held until it is sent.
pub async fn search(
    (state, searches): (&Arc<BrokerState>, &Searches),
    caller: &Caller,
    request: SearchRequest,
) -> Result<(SearchResponse, ResponsePermit), Refusal> {
    await_metadata(state, caller, &request.topic_id, &request.topic, Some(request.partition)).await;
    quotas::wait(caller, QuotaKey::ConsumerByteRate).await;
    let topic = topic_ref(&request.topic_id, &request.topic)?;
    let handle =
        target::partition(state, caller, Operation::Read, topic, PartitionIndex::new(request.partition))?;
    let mut filter = request.filter.unwrap_or_default();
    if state.topic_config(handle.partition().topic).timestamp_type == TimestampType::LogAppendTime {
        filter.batch_span_ms.get_or_insert(0);
    }
    let search = Search {
        handle,
        isolation: fetch::isolation(request.isolation_level)?,
        filter: Filter::new(&filter)
            .map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))?,
        start: Offset::new(request.start_offset),
        end: request.end_offset.map(Offset::new),
        is_newest_first: request.newest_first,
        hits_max: request.max_hits.map_or(usize::MAX, |hits| hits as usize),
        read_bytes_max: quotas::limit_to_burst(caller, READ_BYTES_MAX),
    };
    let permit =
        budgeted::memory(&state.memory.responses, caller).acquire(fetch::max_bytes(request.max_bytes)).await;
    let response = searches.run(state, search, || permit.bytes()).await?;
    quotas::record_bytes(caller, QuotaKey::ConsumerByteRate, response.read_bytes as usize);
    let permit = permit.resized(response.encoded_len());
    Ok((response, permit))
}
