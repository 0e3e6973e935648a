//! The tools that only ask about the brokers: `kafka-broker-api-versions`, `kafka-cluster` and `cub kafka-ready`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use vltava_kafka::ApiKey;
use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::api_versions_response::ApiVersion;
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_kafka_client::Error;
use vltava_model::ErrorCode;

use super::connection::{Connection, ConnectionArgs, describe};
use crate::exit::{CliError, CliResult};
use crate::output::write_out;
use crate::text::one_line;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Print the cluster's id
    #[command(mut_arg("command_config", |option| option.visible_alias("config")))]
    ClusterId(ConnectionArgs),
}

#[derive(Debug, Subcommand)]
pub enum CubCommand {
    /// Wait until the cluster has this many brokers
    KafkaReady {
        /// The minimum number of brokers
        brokers: usize,
        /// How long to wait, in seconds
        timeout: u32,
        /// Addresses of a Kafka listener, comma-separated
        #[arg(short, long, aliases = ["bootstrap_broker_list", "bootstrap-servers"], value_name = "HOST:PORT")]
        bootstrap_server: String,
        /// Properties file with TLS and SASL settings
        #[arg(short, long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
}

pub async fn print_id(ClusterCommand::ClusterId(args): ClusterCommand) -> CliResult {
    let id = Connection::new(&args, &[], &[])?.brokers().await?.cluster_id;
    let id = id.ok_or_else(|| CliError::failed("the broker has no cluster id"))?;
    write_out(format!("Cluster ID: {}\n", one_line(&id)).as_bytes())
}

pub async fn wait_for_brokers(command: CubCommand) -> CliResult {
    let CubCommand::KafkaReady { brokers, timeout, bootstrap_server, config } = command;
    let mut connection =
        Connection::new(&ConnectionArgs { bootstrap_server, command_config: config }, &[], &[])?;
    connection.timeout = Duration::from_secs(timeout.into());
    let count_brokers = || async {
        let found = connection.cluster.metadata(Some(&[])).await?.brokers.len();
        let code = if found < brokers { ErrorCode::BrokerNotAvailable.number() } else { 0 };
        Error::check(code, format_args!("the cluster, which has {found} of {brokers} brokers"))
    };
    connection.retry(count_brokers).await
}

/// As in Kafka, a broker that cannot be reached at its advertised address is reported, but is not a failure.
pub async fn print_api_versions(args: ConnectionArgs) -> CliResult {
    let connection = Connection::new(&args, &[], &[])?;
    connection.brokers().await?;
    let metadata =
        connection.call(&MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await?;
    let request = ApiVersionsRequest {
        client_software_name: "vltava".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    for broker in metadata.brokers {
        let address = match broker.host.contains(':') {
            true => format!("[{}]:{}", broker.host, broker.port),
            false => format!("{}:{}", broker.host, broker.port),
        };
        let response = connection.cluster.call(&address, &request).await;
        let versions = response.and_then(|response| {
            Error::check(response.error_code, "ApiVersions")?;
            Ok(response.api_keys.iter().map(version_line).collect::<Vec<_>>().join(",\n"))
        });
        let versions = match versions {
            Ok(lines) => format!("(\n{lines}\n)"),
            Err(error) => format!("ERROR: {}", describe(&error)),
        };
        let rack = broker.rack.as_deref().unwrap_or("null");
        let heading = one_line(&format!("{address} (id: {} rack: {rack})", broker.node_id));
        write_out(format!("{heading} -> {versions}\n").as_bytes())?;
    }
    Ok(())
}

fn version_line(&ApiVersion { api_key, min_version, max_version }: &ApiVersion) -> String {
    let name = ApiKey::from_number(api_key).map_or("UNKNOWN", ApiKey::name);
    let first = if min_version == max_version { String::new() } else { format!("{min_version} to ") };
    format!("\t{name}({api_key}): {first}{max_version} [usable: {max_version}]")
}
