//! Quotas of gRPC clients. Kafka's clients get a throttle time and wait by themselves; these are served with
//! a delay, which affects neither other clients nor other streams.

use std::time::Duration;

use vltava_broker_core::requests::{Caller, admin};
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::partition_growth;
use vltava_broker_services::services::Services;
use vltava_model::Refusal;
use vltava_model::access::QuotaKey;
use vltava_proto::v1::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};

/// The longest delay for one request: clients treat a broker that is silent for long as down.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A publisher is throttled as if it sent batches of this size.
const PUBLISH_STEP_BYTES: usize = 256 << 10;

/// Whether the call comes from a broker, which has applied its client's quota already.
fn is_relayed(caller: &Caller) -> bool {
    caller.open_connection.as_ref().is_some_and(|connection| connection.identity().is_broker)
}

/// Records produced or fetched bytes. Returns how long the next request must wait.
pub fn record_bytes(caller: &Caller, key: QuotaKey, bytes: usize) -> Duration {
    if is_relayed(caller) {
        return Duration::ZERO;
    }
    caller.access.record_usage(key, caller, bytes as f64).min(WAIT_MAX)
}

/// Waits if the client is over its quota. The request runs afterwards, so it has no effect if the client
/// gives up meanwhile.
pub async fn wait(caller: &Caller, key: QuotaKey) {
    let wait = record_bytes(caller, key, 0);
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
}

/// Records produced bytes in steps, and waits before each. A single delay is limited, so a request with many
/// batches would otherwise exceed the quota.
pub async fn pace_produced(caller: &Caller, bytes: usize) {
    for done in (0..bytes).step_by(PUBLISH_STEP_BYTES) {
        wait(caller, QuotaKey::ProducerByteRate).await;
        record_bytes(caller, QuotaKey::ProducerByteRate, PUBLISH_STEP_BYTES.min(bytes - done));
    }
}

/// Refuses a unary call with more records than its quota allows at once. Pacing it would only exceed its deadline.
pub fn check_produced_burst(caller: &Caller, bytes: usize) -> Result<(), Refusal> {
    let burst = caller.access.burst_limit(QuotaKey::ProducerByteRate, caller);
    let max = burst.map_or(usize::MAX, |burst| PUBLISH_STEP_BYTES.max(burst as usize));
    if bytes <= max {
        return Ok(());
    }
    let message = format!(
        "the request has {bytes} bytes, but the quota producer_byte_rate allows {max} at once: send smaller requests, or use PublishStream"
    );
    Err(Refusal::over_quota(message))
}

/// Limits the size of one response to the burst that the client's quota allows.
pub fn limit_to_burst(caller: &Caller, bytes: usize) -> usize {
    let most = caller.access.burst_limit(QuotaKey::ConsumerByteRate, caller).filter(|_| !is_relayed(caller));
    // The cast saturates.
    most.map_or(bytes, |most| bytes.min(most as usize))
}

/// Fails with `THROTTLING_QUOTA_EXCEEDED` if the client is over its mutation quota.
fn admit_mutation(caller: &Caller) -> Result<(), Refusal> {
    caller.access.admit_change(caller, 0.0).map_err(|wait| {
        let message = format!(
            "the client has created or deleted more partitions than its quota controller_mutation_rate allows: try again in {} s",
            wait.as_secs() + 1
        );
        Refusal::over_quota(message)
    })
}

/// Records created or deleted partitions; only later changes are throttled for them.
fn record_mutation(caller: &Caller, partitions: usize) {
    caller.access.record_change(caller, partitions as f64);
}

/// Creates topics, within the client's quota.
pub async fn create_topics(
    state: &BrokerState,
    caller: &Caller,
    request: CreateTopicsRequest,
) -> Result<CreateTopicsResponse, Refusal> {
    admit_mutation(caller)?;
    let validate_only = request.validate_only;
    let response = admin::create_topics(state, caller, request).await?;
    if !validate_only {
        let created = response.topics.iter().filter(|topic| topic.error.is_none());
        record_mutation(caller, created.map(|topic| topic.partition_count as usize).sum());
    }
    Ok(response)
}

/// Deletes topics, within the client's quota.
pub async fn delete_topics(
    state: &BrokerState,
    caller: &Caller,
    request: DeleteTopicsRequest,
) -> Result<DeleteTopicsResponse, Refusal> {
    admit_mutation(caller)?;
    let before = state.image();
    let response = admin::delete_topics(state, caller, request).await?;
    let deleted = response.topics.iter().filter(|topic| topic.error.is_none());
    let deleted = deleted.filter_map(|topic| before.topic_named(&topic.name));
    record_mutation(caller, deleted.map(|topic| topic.partitions().count()).sum());
    Ok(response)
}

/// Adds partitions to a topic, within the client's quota.
pub async fn create_partitions(
    services: &Services,
    caller: &Caller,
    request: CreatePartitionsRequest,
) -> Result<CreatePartitionsResponse, Refusal> {
    admit_mutation(caller)?;
    let validate_only = request.validate_only;
    let total = request.total_count as usize;
    let before =
        services.state.image().topic_named(&request.topic).map_or(0, |topic| topic.partitions().count());
    let response = partition_growth::create_partitions(services, caller, request).await?;
    if !validate_only {
        record_mutation(caller, total.saturating_sub(before));
    }
    Ok(response)
}
