//! The gRPC listener's handlers: each converts a message into a request of [`vltava_broker_core::requests`], and its
//! result into a message. The services of optional features are in those features' crates, which use the helpers here.

/// Runs the handler of a unary call for the call's caller, and converts its result.
#[macro_export]
macro_rules! unary {
    ($context:expr, $request:ident, $handler:path) => {{
        let caller = $crate::caller_of(&$request);
        $handler($context, &caller, $request.into_inner())
            .await
            .map(tonic::Response::new)
            .map_err(vltava_proto::status::from_refusal)
    }};
}

pub mod access;
pub mod activity;
pub mod admin;
pub mod admission;
mod broker_repairs;
pub mod budgeted;
pub mod caller;
pub mod clients;
pub mod committed;
pub mod configs;
pub mod consume;
pub mod dead_letters;
pub mod describe;
pub mod detour;
pub mod diagnostics;
pub mod disks;
pub mod fetch;
mod forwarding;
pub mod groups;
mod gzip;
mod health;
pub mod health_reports;
pub mod listener;
pub mod log;
pub mod login;
pub mod message_memory;
pub mod metadata;
pub mod offsets;
pub mod plain;
pub mod produce;
pub mod quotas;
mod reauthentication;
pub mod schedule;
pub mod search;
pub mod share;
pub mod subscribe;
pub mod transactions;

pub use vltava_access::grpc::caller_of;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, may, target};
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, PartitionIndex, Refusal, TopicId, TopicPartition};

/// The topic that a message names by id, name or both.
fn topic_ref<'a>(id: &[u8], name: &'a str) -> Result<TopicRef<'a>, Refusal> {
    if id.is_empty() {
        return Ok(TopicRef::named(name));
    }
    let id = TopicId::from_slice(id)
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
    Ok(TopicRef { id: Some(id), name })
}

/// The partition that a message names by its topic's id.
pub fn partition_with_id(id: &[u8], partition: u32) -> Result<TopicPartition, Refusal> {
    let id = TopicId::from_slice(id)
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
    Ok(TopicPartition::new(id, PartitionIndex::new(partition)))
}

/// Catches up with the controller if this broker does not know the topic or partition: the client may know it
/// from another broker. Skipped if the caller may not describe the topic. Returns false if catching up failed, so
/// that what this broker lacks may still exist.
pub async fn await_metadata(
    state: &BrokerState,
    caller: &Caller,
    id: &[u8],
    topic: &str,
    partition: Option<u32>,
) -> bool {
    let Ok(requested) = topic_ref(id, topic) else { return true };
    if requested.id.is_none() && !may(caller, Operation::Describe, &Resource::Topic(topic)) {
        return true;
    }
    target::is_known(&state.image(), requested, partition.map(PartitionIndex::new))
        || state.read_index.catch_up().await
}
