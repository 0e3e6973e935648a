//! GetTelemetrySubscriptions and PushTelemetry (KIP-714). As in Kafka, they need no permission.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tokio::time::{Instant, timeout};
use vltava_broker_core::state::BrokerState;
use vltava_kafka::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use vltava_kafka::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;
use vltava_kafka::messages::push_telemetry_request::PushTelemetryRequest;
use vltava_kafka::messages::push_telemetry_response::PushTelemetryResponse;
use vltava_model::ErrorCode;
use vltava_model::batch::Compression;
use vltava_telemetry::reports::ClientReport;
use vltava_telemetry::subscription::{ClientInstance, MetricSelection};
use vltava_telemetry::{PushError, otlp};
use vltava_threads::{joined, offload};
use vltava_transport::client_log;

use super::context::Context;
use super::errors::{NONE, TELEMETRY_TOO_LARGE, UNKNOWN_SUBSCRIPTION_ID};

/// Clients take the first. Only gzip is part of the JDK: Java 3.9's network thread dies if it cannot load a codec.
const CODECS: [Compression; 4] =
    [Compression::Gzip, Compression::Zstd, Compression::Lz4, Compression::Snappy];

/// The connection's later responses wait for this long, too.
const DECODER_TIMEOUT: Duration = Duration::from_secs(1);

/// Longer client ids are cut, because every series repeats them.
const CLIENT_ID_BYTES_MAX: usize = 255;

/// Kafka reserves the ids 0 and 1.
const FIRST_INSTANCE_ID: u128 = 2;

/// Stores nothing, so a client may ask at any time and at any broker.
pub async fn subscriptions(
    context: &Context,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let client_instance_id = match u128::from_be_bytes(request.client_instance_id) {
        0 => rand::random::<u128>().max(FIRST_INSTANCE_ID).to_be_bytes(),
        _ => request.client_instance_id,
    };
    let response = with_selection(context, client_instance_id, move |state, client, selection| {
        Ok(GetTelemetrySubscriptionsResponse {
            client_instance_id,
            subscription_id: selection.subscription_id,
            accepted_compression_types: CODECS.map(|codec| codec.number().cast_signed()).into(),
            push_interval_ms: selection.interval_ms.cast_signed(),
            telemetry_max_bytes: state.limits().telemetry_push_bytes.cast_signed(),
            // Totals stay correct when a push is lost, or goes to another broker.
            delta_temporality: false,
            requested_metrics: selection.requested_metrics(&client),
            ..Default::default()
        })
    });
    response.await.unwrap_or_else(|error| GetTelemetrySubscriptionsResponse {
        error_code: code(error),
        ..Default::default()
    })
}

pub async fn push(context: &Context, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let result = with_selection(context, request.client_instance_id, move |state, client, selection| {
        store(state, client, selection, &request)
    })
    .await;
    context.state.client_metrics.count_push(result);
    if let Err(error) = result {
        log_refusal(context, error);
    }
    PushTelemetryResponse { error_code: result.err().map_or(NONE, code), ..Default::default() }
}

/// Warns unless the next push is likely to succeed, because Java does not log these errors.
fn log_refusal(context: &Context, error: PushError) {
    let remedy = match error {
        PushError::TooLarge => Some("subscribe to fewer metrics, or raise telemetry.max.bytes"),
        PushError::NoMemory => Some("subscribe to fewer metrics, or raise telemetry.memory.max.bytes"),
        PushError::Malformed => Some("update the client's library"),
        _ => None,
    };
    let host = context.caller.host;
    let client_id = format!("{:.100}", context.caller.client_id.as_deref().unwrap_or_default());
    let reason = error.name();
    if let Some(remedy) = remedy
        && let Some(left_out) = client_log::admit(host)
    {
        tracing::warn!(?client_id, %host, reason, "refusing client metrics: {remedy}{left_out}");
    } else {
        tracing::debug!(?client_id, %host, reason, "refusing client metrics");
    }
}

fn store(
    state: &BrokerState,
    client: ClientInstance,
    selection: &MetricSelection<'_>,
    request: &PushTelemetryRequest,
) -> Result<(), PushError> {
    if u128::from_be_bytes(request.client_instance_id) < FIRST_INSTANCE_ID {
        return Err(PushError::InvalidRequest);
    }
    let metrics = &state.client_metrics;
    if request.subscription_id != selection.subscription_id {
        metrics.reports().remove(client.connection);
        return Err(PushError::UnknownSubscription);
    }
    if selection.is_empty() {
        return Ok(());
    }
    let mut report = ClientReport {
        client,
        subscription_id: selection.subscription_id,
        interval_ms: selection.interval_ms,
        received_ms: metrics.now_ms(),
        is_terminating: request.terminating,
        metrics: Vec::new(),
    };
    metrics.reports().admit(&report)?;
    let limits = state.limits();
    // librdkafka before 2.10.1 sends null if it has none of the requested metrics.
    let payload = request.metrics.as_deref().unwrap_or_default();
    let max_bytes = limits.telemetry_push_bytes as usize;
    report.metrics =
        otlp::decode(request.compression_type, payload, max_bytes, &|name| selection.contains(name))?;
    metrics.reports().insert(report, limits.telemetry_memory_bytes as usize)
}

/// Matches the client against the subscriptions and runs `work`, both outside of the runtime's workers. The time
/// counts against the client's request quota.
async fn with_selection<T: Send + 'static>(
    context: &Context,
    instance_id: [u8; 16],
    work: impl FnOnce(&BrokerState, ClientInstance, &MetricSelection<'_>) -> Result<T, PushError> + Send + 'static,
) -> Result<T, PushError> {
    let state = context.state.clone();
    let decoder = state.client_metrics.decoders.clone().acquire_owned();
    let Ok(Ok(permit)) = timeout(DECODER_TIMEOUT, decoder).await else { return Err(PushError::Busy) };
    let client = client_instance(context, instance_id);
    let (result, spent) = joined(offload(move || {
        // Held here, because the work continues if the connection closes.
        let _permit = permit;
        let started_at = Instant::now();
        let subscriptions = state.client_metrics.subscriptions(state.image().configs());
        let selection = MetricSelection::new(&subscriptions, &client);
        (work(&state, client, &selection), started_at.elapsed())
    }))
    .await;
    context.record_request_time(spent);
    result
}

fn client_instance(context: &Context, instance_id: [u8; 16]) -> ClientInstance {
    let connection = context.caller.open_connection.as_deref();
    let software = connection.and_then(|it| it.software());
    let client_id = context.caller.client_id.as_deref().unwrap_or_default();
    ClientInstance {
        connection: connection.map_or(0, |it| it.number),
        instance_id: URL_SAFE_NO_PAD.encode(instance_id),
        principal: context.caller.principal.as_str().to_owned(),
        client_id: client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)].to_owned(),
        software_name: software.map_or("unknown", |it| &it.name).to_owned(),
        software_version: software.map_or("unknown", |it| &it.version).to_owned(),
        address: connection.and_then(|it| it.address),
    }
}

/// Clients stop pushing after INVALID_REQUEST and INVALID_RECORD, and retry after the others.
fn code(error: PushError) -> i16 {
    match error {
        PushError::InvalidRequest => ErrorCode::InvalidRequest.number(),
        PushError::Malformed => ErrorCode::InvalidRecord.number(),
        PushError::UnknownSubscription => UNKNOWN_SUBSCRIPTION_ID,
        PushError::UnsupportedCompression => ErrorCode::UnsupportedCompressionType.number(),
        PushError::TooLarge => TELEMETRY_TOO_LARGE,
        PushError::TooEarly | PushError::NoMemory | PushError::Busy => {
            ErrorCode::ThrottlingQuotaExceeded.number()
        }
    }
}
