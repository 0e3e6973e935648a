//! The connections of clients, and the metrics that a client has pushed on one.

use serde::Serialize;
use vltava_proto::v1::{ClientConnection, ConnectionFilter, ListConnectionsRequest, ListConnectionsResponse};

use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize)]
pub struct ClientConnectionRow {
    client_id: String,
    principal: String,
    host: String,
    port: u32,
    broker: u32,
    /// This and the following fields are `None` unless the client has pushed metrics.
    metric_count: Option<u32>,
    pushed_ms_ago: Option<u64>,
    software: Option<String>,
    instance_id: Option<String>,
}

const CLIENTS: Columns<ClientConnectionRow> = &[
    ("client_id", |row| Cell::Text(&row.client_id)),
    ("principal", |row| Cell::Text(&row.principal)),
    ("host", |row| Cell::Text(&row.host)),
    ("broker", |row| Cell::Number(Some(row.broker.into()))),
    ("metric_count", |row| Cell::Number(row.metric_count.map(u64::from))),
];

#[derive(Serialize)]
pub struct MetricRow {
    name: String,
    labels: String,
    value: f64,
}

const METRICS: Columns<MetricRow> =
    &[("name", |row| Cell::Text(&row.name)), ("labels", |row| Cell::Text(&row.labels))];

/// `/api/clients`. Connections with metrics come first.
pub async fn list(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<ClientConnectionRow>>, ApiError> {
    session.require_cluster().await?;
    let response = session.admin.list_connections(ListConnectionsRequest::default()).await?;
    let mut rows: Vec<_> = response.connections.iter().map(ClientConnectionRow::from).collect();
    rows.sort_unstable_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    Ok(Json(page(rows, CLIENTS, &query)?.with_incomplete(omissions(&response))))
}

/// `/api/client?broker=&host=&port=`. A closed connection has no facts and no rows.
pub async fn metrics(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<MetricRow, Option<ClientConnectionRow>>>, ApiError> {
    session.require_cluster().await?;
    let filter = ConnectionFilter {
        host: Some(query.required("host")?.to_owned()),
        port: query.parsed("port")?,
        broker_id: query.parsed("broker")?,
        ..Default::default()
    };
    let request = ListConnectionsRequest { filter: Some(filter), with_metrics: true, ..Default::default() };
    let mut response = session.admin.list_connections(request).await?;
    let mut incomplete = omissions(&response);
    let about = response.connections.last().map(ClientConnectionRow::from);
    let telemetry = response.connections.pop().and_then(|it| it.telemetry).unwrap_or_default();
    if telemetry.metrics.len() < telemetry.metric_count as usize {
        incomplete = Some("The metrics of topics that you may not describe are hidden.".to_owned());
    }
    let rows = telemetry.metrics.into_iter().map(|it| MetricRow {
        name: it.name,
        labels: it.labels,
        value: it.value,
    });
    Ok(Json(page(rows.collect(), METRICS, &query)?.with_about(about).with_incomplete(incomplete)))
}

fn omissions(response: &ListConnectionsResponse) -> Option<String> {
    if !response.missing_brokers.is_empty() {
        return Some("The connections of brokers that do not respond are missing.".to_owned());
    }
    (response.count > response.connections.len() as u64)
        .then(|| "Only the busiest connections are listed.".to_owned())
}

impl ClientConnectionRow {
    fn sort_key(&self) -> impl Ord {
        (self.metric_count.is_none(), &self.client_id, &self.host, self.port, self.broker)
    }
}

impl From<&ClientConnection> for ClientConnectionRow {
    fn from(connection: &ClientConnection) -> Self {
        let client = connection.client.clone().unwrap_or_default();
        let telemetry = connection.telemetry.as_ref();
        Self {
            client_id: client.client_id,
            principal: client.principal,
            host: client.host,
            port: connection.port,
            broker: connection.broker_id,
            metric_count: telemetry.map(|it| it.metric_count),
            pushed_ms_ago: telemetry.map(|it| it.age_ms),
            software: telemetry.map(|it| it.software.clone()),
            instance_id: telemetry.map(|it| it.instance_id.clone()),
        }
    }
}
