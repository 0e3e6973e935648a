//! Delays old versions of ListOffsets while a new leader does not know the end of its partition.
//!
//! These versions lack `OFFSET_NOT_AVAILABLE`, and their clients give up soon: kafka-go passes the error to the
//! application after three attempts in 1.4 s.

use std::time::Duration;

use vltava_broker_core::requests::{Operation, Resource, TopicRef, may, target};
use vltava_broker_core::shard::shared::PartitionShared;
use vltava_kafka::messages::list_offsets_request::ListOffsetsRequest;

use super::context::Context;
use super::fields::partition;

const OFFSET_NOT_AVAILABLE_VERSION: i16 = 5;
const LATEST_TIMESTAMP: i64 = -1;

/// For a whole request. It stays well below the clients' request timeouts, which start at 10 s. The table of
/// error codes waits that long for each version.
const WAIT_MAX: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 2_000 });

/// The lookups that follow report every error, including an end that is still unknown.
pub async fn wait_for_ends(context: &Context, request: &ListOffsetsRequest) {
    if context.version < OFFSET_NOT_AVAILABLE_VERSION {
        let _ = tokio::time::timeout(WAIT_MAX, wait_for_each_end(context, request)).await;
    }
}

async fn wait_for_each_end(context: &Context, request: &ListOffsetsRequest) {
    let caller = &context.caller;
    for topic in &request.topics {
        // Only the lookup writes a refusal to the audit log.
        if !may(caller, Operation::Describe, &Resource::Topic(&topic.name)) {
            continue;
        }
        for requested in topic.partitions.iter().filter(|it| it.timestamp == LATEST_TIMESTAMP) {
            let name = TopicRef::named(&topic.name);
            if let Ok(index) = partition(requested.partition_index)
                && let Ok(handle) =
                    target::partition(&context.state, caller, Operation::Describe, name, index)
            {
                wait_for_end(handle.shared()).await;
            }
        }
    }
}

async fn wait_for_end(shared: &PartitionShared) {
    loop {
        let changed = shared.changed();
        if !shared.check_leader(None).is_ok_and(|(_, epoch_start, _)| shared.high_watermark() < epoch_start) {
            return;
        }
        changed.await;
    }
}
