//! `vltava connections`: lists who is connected to the brokers, and closes connections.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};

use clap::{Args, Subcommand};
use serde::Serialize;
use vltava_health::duration_text;
use vltava_proto::v1::{
    ClientConnection, ClientMetric, ClientTelemetry, ConnectionFilter, ListConnectionsRequest,
    ListConnectionsResponse,
};

use crate::context::Context;
use crate::disk_usage::size_text;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Rows, grouped, numbers};
use crate::text::{one_line, user_name};
use crate::{client, confirmation};

/// Show who is connected, and close connections
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava connections list
  vltava connections close --user alice")]
pub struct ConnectionsArgs {
    #[command(subcommand)]
    command: ConnectionsCommand,
}

#[derive(Subcommand, Debug)]
enum ConnectionsCommand {
    /// List client connections, ordered by traffic
    #[command(after_help = "\
Examples:
  vltava connections list
  vltava connections list --user alice --broker 2
  vltava connections list --client-id billing --metrics
  vltava connections list --output json | jq -r '.connections[].host' | sort | uniq -c

For gRPC clients, the user agent is shown as the client ID. `vltava top --show clients` shows throughput.")]
    List {
        #[command(flatten)]
        filter: FilterArgs,

        /// Include inter-broker connections
        #[arg(long)]
        with_brokers: bool,

        /// Show the metrics that each client has pushed
        #[arg(long)]
        metrics: bool,
    },
    /// Close the client connections that match all filters
    #[command(after_help = "\
Examples:
  vltava connections close 10.0.0.7:51844
  vltava connections close --client-id billing --dry-run
  vltava connections close --user alice --yes

Clients reconnect immediately. To block one, first remove its ACLs (`vltava acls`) or its user (`vltava \
users delete`). To throttle it, use `vltava quotas`. Inter-broker connections are never closed.")]
    Close {
        #[command(flatten)]
        filter: FilterArgs,

        /// Show the matching connections without closing them
        #[arg(long)]
        dry_run: bool,

        /// Skip the confirmation prompt
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
struct FilterArgs {
    /// The client's IP address, with or without its port
    #[arg(value_name = "ADDRESS", value_parser = client_address)]
    address: Option<(IpAddr, Option<u16>)>,

    /// User name, or ANONYMOUS for unauthenticated clients
    #[arg(long, value_name = "NAME")]
    user: Option<String>,

    /// The client id, as it is listed
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,

    /// The broker's `node.id`
    #[arg(long, value_name = "ID")]
    broker: Option<u32>,

    /// The listener's name, such as KAFKA or GRPC
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
}

#[derive(Serialize)]
struct Connections {
    connections: Vec<Connection>,
    /// With those that are not listed.
    count: u64,
    missing_brokers: Vec<u32>,
}

#[derive(Serialize)]
struct Connection {
    broker: u32,
    listener: String,
    host: String,
    port: u32,
    principal: String,
    client_id: String,
    is_broker: bool,
    is_encrypted: bool,
    age_ms: u64,
    received_bytes: u64,
    sent_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    telemetry: Option<TelemetryView>,
}

#[derive(Serialize)]
struct TelemetryView {
    instance_id: String,
    software: String,
    age_ms: u64,
    /// With those that are not listed.
    metric_count: u32,
    metrics: Vec<MetricView>,
}

#[derive(Serialize)]
struct MetricView {
    name: String,
    labels: String,
    value: f64,
    is_counter: bool,
}

fn client_address(text: &str) -> Result<(IpAddr, Option<u16>), String> {
    let with_port = text.parse::<SocketAddr>().map(|address| (address.ip(), Some(address.port())));
    with_port.or_else(|_| text.parse().map(|host| (host, None))).map_err(|_| {
        "expected an IP address as `vltava connections list` shows it: 10.0.0.7 or 10.0.0.7:51844".into()
    })
}

impl From<FilterArgs> for ConnectionFilter {
    fn from(args: FilterArgs) -> Self {
        Self {
            principal: args.user.map(|user| format!("User:{}", user_name(&user))),
            client_id: args.client_id,
            host: args.address.map(|(host, _)| host.to_string()),
            port: args.address.and_then(|(_, port)| port).map(u32::from),
            broker_id: args.broker,
            listener: args.listener.map(|name| name.to_uppercase()),
        }
    }
}

pub async fn run(args: ConnectionsArgs, context: &Context) -> CliResult {
    match args.command {
        ConnectionsCommand::List { filter, with_brokers, metrics } => {
            let request = ListConnectionsRequest {
                here: false,
                filter: Some(filter.into()),
                with_brokers,
                with_metrics: metrics,
            };
            let found = Connections::from(client::admin(context)?.list_connections(request).await?);
            output::print(
                context.format,
                &found,
                if metrics { Connections::metrics_text } else { Connections::table },
            )?;
            if let Some(note) = found.missing_note() {
                eprintln!("vltava: {note}");
            }
            Ok(())
        }
        ConnectionsCommand::Close { filter, dry_run, yes } => {
            close(filter.into(), dry_run, yes, context).await
        }
    }
}

async fn close(
    filter: ConnectionFilter,
    is_dry_run: bool,
    is_confirmed: bool,
    context: &Context,
) -> CliResult {
    if filter == ConnectionFilter::default() {
        return Err(CliError::usage(
            "select connections by an address, --user, --client-id, --broker or --listener",
        ));
    }
    let admin = client::admin(context)?;
    if is_dry_run || (!is_confirmed && confirmation::is_possible()) {
        let request = ListConnectionsRequest { filter: Some(filter.clone()), ..Default::default() };
        let found = Connections::from(admin.list_connections(request).await?);
        if is_dry_run {
            return output::print(context.format, &found, |found| {
                format!("{}Would close {}.\n", found.table(), count_text(found.count))
            });
        }
        let question = format!("{}Close {}? [y/N] ", found.table(), count_text(found.count));
        if found.count > 1 && !confirmation::ask(question).await? {
            return Err(CliError::failed("nothing was closed"));
        }
    }
    let closed = Connections::from(admin.close_connections(filter).await?);
    output::print(context.format, &closed, |closed| format!("Closed {}.\n", count_text(closed.count)))?;
    match closed.missing_note() {
        Some(note) => Err(CliError::new(Failure::Unavailable, note)),
        None if closed.count == 0 => Err(CliError::new(
            Failure::NotFound,
            "no client has such a connection: see `vltava connections list`",
        )),
        None => Ok(()),
    }
}

/// The table output of `connections list`, with its note on missing brokers.
pub fn connections_text(response: ListConnectionsResponse) -> String {
    let found = Connections::from(response);
    found.table() + &found.missing_note().unwrap_or_default()
}

fn count_text(count: u64) -> String {
    if count == 1 { "1 connection".to_owned() } else { format!("{} connections", grouped(count)) }
}

impl From<ListConnectionsResponse> for Connections {
    fn from(response: ListConnectionsResponse) -> Self {
        let mut connections: Vec<_> = response.connections.into_iter().map(Connection::from).collect();
        connections.sort_by_key(|it| Reverse(it.received_bytes.saturating_add(it.sent_bytes)));
        Self { connections, count: response.count, missing_brokers: response.missing_brokers }
    }
}

impl From<ClientConnection> for Connection {
    fn from(connection: ClientConnection) -> Self {
        let client = connection.client.unwrap_or_default();
        Self {
            broker: connection.broker_id,
            listener: connection.listener,
            host: client.host,
            port: connection.port,
            principal: client.principal,
            client_id: client.client_id,
            is_broker: connection.is_broker,
            is_encrypted: connection.is_encrypted,
            age_ms: connection.age_ms,
            received_bytes: connection.received_bytes,
            sent_bytes: connection.sent_bytes,
            telemetry: connection.telemetry.map(TelemetryView::from),
        }
    }
}

impl From<ClientTelemetry> for TelemetryView {
    fn from(
        ClientTelemetry { instance_id, software, age_ms, metric_count, metrics }: ClientTelemetry,
    ) -> Self {
        let metrics = metrics.into_iter().map(|ClientMetric { name, labels, value, is_counter }| {
            MetricView { name, labels, value, is_counter }
        });
        Self { instance_id, software, age_ms, metric_count, metrics: metrics.collect() }
    }
}

impl Connection {
    fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl Connections {
    fn table(&self) -> String {
        let has_metrics = self.connections.iter().any(|it| it.telemetry.is_some());
        let mut columns =
            vec!["address", "user", "client", "broker", "listener", "received", "sent", "open for"];
        columns.extend(has_metrics.then_some("metrics"));
        let mut rows = Rows::new(&columns);
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { one_line(text) };
        for it in &self.connections {
            let cells = [
                it.address(),
                text(user_name(&it.principal)),
                text(&it.client_id),
                it.broker.to_string(),
                it.listener.clone(),
                size_text(Some(it.received_bytes)),
                size_text(Some(it.sent_bytes)),
                duration_text(it.age_ms / 1000),
                it.telemetry.as_ref().map_or_else(|| "-".to_owned(), |it| it.metric_count.to_string()),
            ];
            rows.add(cells.into_iter().take(columns.len()));
        }
        match self.count.saturating_sub(self.connections.len() as u64) {
            0 => rows.render(),
            more => format!("{}and {} more that have carried less\n", rows.render(), grouped(more)),
        }
    }

    /// A heading and a table for each connection that has metrics.
    fn metrics_text(&self) -> String {
        let mut sections = Vec::new();
        for it in &self.connections {
            let Some(telemetry) = &it.telemetry else { continue };
            let heading = format!(
                "{} ({}) at {}, instance {}, pushed to broker {} {} ago",
                it.client_id,
                telemetry.software,
                it.address(),
                telemetry.instance_id,
                it.broker,
                duration_text(telemetry.age_ms / 1000)
            );
            let mut rows = Rows::new(&["metric", "value", "labels"]);
            for metric in &telemetry.metrics {
                let value = format!("{:.3}", metric.value);
                let value = value.trim_end_matches('0').trim_end_matches('.');
                rows.add([metric.name.as_str(), value, &metric.labels]);
            }
            let note = match (telemetry.metric_count as usize).saturating_sub(telemetry.metrics.len()) {
                0 => String::new(),
                more => format!("and {more} more: select fewer clients, or get Describe on their topics\n"),
            };
            sections.push(format!("{}\n{}{note}", one_line(&heading), rows.render()));
        }
        if sections.is_empty() {
            return "No such client has pushed metrics. `vltava configs describe --client-metrics` shows the \
                    subscriptions.\n".to_owned();
        }
        sections.join("\n")
    }

    fn missing_note(&self) -> Option<String> {
        let brokers = numbers(&self.missing_brokers);
        (!self.missing_brokers.is_empty())
            .then(|| format!("this is without the brokers that do not answer: {brokers}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_taken_as_it_is_listed() {
        let host = |text: &str| text.parse::<IpAddr>().unwrap();
        assert_eq!(client_address("10.0.0.7:51844"), Ok((host("10.0.0.7"), Some(51844))));
        assert_eq!(client_address("[::1]:9"), Ok((host("::1"), Some(9))));
        assert_eq!(client_address("::1"), Ok((host("::1"), None)));
        assert!(client_address("app.example").is_err() && client_address("").is_err());
    }
}
