//! Clients that push metrics (KIP-714) while their subscription changes, and look for them in the list of connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use vltava_client::Admin;
use vltava_kafka::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use vltava_kafka::messages::push_telemetry_request::PushTelemetryRequest;
use vltava_model::ErrorCode;
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget, ConnectionFilter, ListConnectionsRequest,
};
use vltava_telemetry::otlp::encode_gauge;

use crate::connection::Connection;
use crate::{RequestError, Run, Security};

/// The subscription requests this name, followed by the subscription's version.
const PREFIX: &str = "chaos.version";
const UNKNOWN_SUBSCRIPTION_ID: i16 = 117;
const CHANGE_INTERVAL: Duration = Duration::from_secs(4);
const PUSH_INTERVAL: Duration = Duration::from_millis(700);
/// Well below the minute for which a broker keeps a push.
const ROUND_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub struct ClientMetricsWorkload {
    run: Run,
    admin: Admin,
    /// The latest acknowledged version of the subscription.
    version: Arc<AtomicU64>,
}

impl ClientMetricsWorkload {
    pub fn new(run: Run) -> Self {
        Self { admin: Admin::new(run.grpc_client()), run, version: Arc::default() }
    }

    pub async fn change_subscription(self) {
        for version in 1.. {
            let request = AlterConfigsRequest {
                target: Some(ConfigTarget {
                    resource: ConfigResource::ClientMetrics.into(),
                    name: "chaos".to_owned(),
                }),
                set: [("metrics".to_owned(), format!("{PREFIX}{version}"))].into(),
                ..Default::default()
            };
            if self.admin.alter_configs(request).await.is_ok() {
                self.version.store(version, Ordering::SeqCst);
            }
            if !self.run.sleep(CHANGE_INTERVAL).await {
                return;
            }
        }
    }

    /// Pushes to one broker. The run counts each listed push for the latest subscription as progress under `name`.
    pub async fn push(self, name: String, broker: u32, address: String) {
        let mut round = 0;
        while self.run.sleep(PUSH_INTERVAL).await {
            round += 1;
            match tokio::time::timeout(ROUND_TIMEOUT, self.push_and_list(broker, &address, round)).await {
                Ok(Ok(true)) => self.run.note_commit(&name),
                Ok(Ok(false) | Err(RequestError::NoResponse(_))) | Err(_) => {}
                // The broker's decoders are busy, and clients retry.
                Ok(Err(RequestError::Refused(ErrorCode::ThrottlingQuotaExceeded))) => {}
                Ok(Err(error)) => return self.run.report(format!("{name}: {error}")),
            }
        }
    }

    /// Returns whether the broker has the latest subscription, and has listed the push.
    async fn push_and_list(&self, broker: u32, address: &str, round: u32) -> Result<bool, RequestError> {
        let client_id = format!("pusher-{broker}-{round}");
        let connection = Connection::open(address, &client_id, &Security::default()).await?;
        let subscription = connection.call(0, &GetTelemetrySubscriptionsRequest::default()).await?;
        RequestError::check(subscription.error_code)?;
        let Some(requested) = subscription.requested_metrics.first() else { return Ok(false) };
        let client_instance_id = subscription.client_instance_id;
        let value = f64::from(round);
        let push = PushTelemetryRequest {
            client_instance_id,
            subscription_id: subscription.subscription_id,
            metrics: Some(
                [requested, "unrequested"].map(|name| encode_gauge(name, &[], value)).concat().into(),
            ),
            ..Default::default()
        };
        match connection.call(0, &push).await?.error_code {
            UNKNOWN_SUBSCRIPTION_ID => return Ok(false),
            code => RequestError::check(code)?,
        }
        let filter = ConnectionFilter { client_id: Some(client_id), ..Default::default() };
        let request =
            ListConnectionsRequest { filter: Some(filter), with_metrics: true, ..Default::default() };
        let Ok(listing) = self.admin.list_connections(request).await else { return Ok(false) };
        // This response shows that the connection has outlived the listing.
        let later = connection.call(0, &GetTelemetrySubscriptionsRequest { client_instance_id }).await?;
        if later.subscription_id != subscription.subscription_id || listing.missing_brokers.contains(&broker)
        {
            return Ok(false);
        }
        let metrics = listing.connections.iter().flat_map(|it| &it.telemetry).flat_map(|it| &it.metrics);
        if !metrics.map(|it| (&it.name, it.value)).eq([(requested, value)]) {
            return Err(RequestError::InvalidResponse(format!(
                "after a push of {requested}={value}, {listing:?}"
            )));
        }
        Ok(*requested == format!("{PREFIX}{}", self.version.load(Ordering::SeqCst)))
    }
}
