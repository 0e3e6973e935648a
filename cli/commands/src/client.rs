//! Creates clients from the global flags, and converts their errors to exit codes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use vltava_client::{Admin, Client, ClientError, ClientOptions, ProducerOptions};
use vltava_metadata::METADATA_VERSION;
use vltava_model::{ErrorCode, Level};
use vltava_proto::status;
use vltava_proto::v1::{ErrorDetail, MetadataResponse};

use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a command waits for a broker with current metadata without `--timeout`, and the pause between
/// requests.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// The same in the middle of long work: enough for a node to restart.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps a deadline within the range of clocks.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const LOGIN_HINT: &str =
    "\n  see --command-config (or VLTAVA_COMMAND_CONFIG): `vltava --help` shows such a file";

pub fn connect(context: &Context) -> CliResult<Client> {
    let request_timeout = context.timeout.map_or(REQUEST_TIMEOUT, |timeout| timeout.min(REQUEST_TIMEOUT));
    let options = ClientOptions { servers: context.servers.clone(), request_timeout };
    let client = Client::secured(options, context.security.clone()).map_err(CliError::usage)?;
    context.register(&client);
    Ok(client)
}

/// Applies `--rack`, and warns if no broker is there: a mistyped name would silently cause traffic between zones.
pub async fn in_rack(client: Client, rack: Option<&str>) -> Client {
    let Some(rack) = rack.filter(|rack| !rack.is_empty()) else { return client };
    // If the cluster is unavailable, the command's own requests report that.
    if let Ok(metadata) = client.refresh(&[]).await {
        let racks: BTreeSet<_> =
            metadata.brokers.iter().filter_map(|broker| broker.rack.as_deref()).collect();
        if !racks.contains(rack) {
            let known = if racks.is_empty() { "none".to_owned() } else { Vec::from_iter(racks).join(", ") };
            eprintln!("vltava: no broker is in rack '{rack}', so the leaders are read (racks: {known})");
        }
    }
    client.with_rack(rack)
}

pub fn admin(context: &Context) -> CliResult<Admin> {
    connect(context).map(|client| admin_of(client, context))
}

/// An administrator that shares a client's connections.
pub fn admin_of(client: Client, context: &Context) -> Admin {
    match context.timeout {
        Some(timeout) => Admin::with_timeout(client, timeout),
        None => Admin::new(client),
    }
}

/// Limits a producer's timeouts to `--timeout`.
pub fn limit_timeouts(context: &Context, options: ProducerOptions) -> ProducerOptions {
    let most = context.timeout.unwrap_or(Duration::MAX);
    ProducerOptions {
        delivery_timeout: options.delivery_timeout.min(most),
        request_timeout: options.request_timeout.min(most),
        max_block: options.max_block.min(most),
        ..options
    }
}

/// The metadata of the whole cluster. Waits for a broker with a session to the active controller; without one
/// in time, the metadata may be old.
pub async fn metadata(context: &Context) -> CliResult<MetadataResponse> {
    let timeout = context.timeout.unwrap_or(METADATA_TIMEOUT);
    wait_for_metadata(&connect(context)?, timeout, |error| error.code() == ErrorCode::BrokerNotAvailable)
        .await
}

/// As [`metadata`], for a client that has reached the cluster before: it also waits for brokers that are down.
pub async fn metadata_with_failover(client: &Client, context: &Context) -> CliResult<MetadataResponse> {
    wait_for_metadata(client, context.timeout.unwrap_or(FAILOVER_TIMEOUT), ClientError::is_retriable).await
}

async fn wait_for_metadata(
    client: &Client,
    timeout: Duration,
    is_transient: fn(&ClientError) -> bool,
) -> CliResult<MetadataResponse> {
    let deadline = Instant::now() + timeout.min(TIMEOUT_MAX);
    let wait = client.wait_for("asking for the cluster's metadata");
    loop {
        let answer = client.refresh(&[]).await;
        if let Err(error) = &answer {
            wait.because(error);
        }
        let is_settled = match &answer {
            Ok(metadata) => metadata.controller_id.is_some(),
            Err(error) => !is_transient(error),
        };
        if is_settled || Instant::now() >= deadline {
            return Ok(answer?);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// To be called after [`metadata`] was printed. Without a `controller_id` the metadata may be old. That is an
/// error, so that scripts do not take missing topics or brokers for deleted.
pub fn check_is_current(controller_id: Option<u32>) -> CliResult {
    match controller_id {
        Some(_) => Ok(()),
        None => Err(CliError::new(
            Failure::Unavailable,
            "no reachable broker is connected to an active controller: this metadata may be stale",
        )),
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let hint = match error.code() {
            ErrorCode::NetworkException => {
                "\n  is the cluster running, and is --server (or VLTAVA_SERVER) the address of a GRPC or Kafka listener?"
            }
            // With a detail, it is a server's error about the configs of a topic.
            ErrorCode::InvalidConfig if error.detail().is_none() => LOGIN_HINT,
            ErrorCode::SaslAuthenticationFailed => LOGIN_HINT,
            _ => "",
        };
        Self::from_code(error.code(), format!("{}: {}{hint}", error.code(), error.message()))
    }
}

pub async fn has_level(admin: &Admin, needed: Level) -> Result<bool, ClientError> {
    let features = admin.describe_cluster().await?.features;
    Ok(features.get(METADATA_VERSION).is_some_and(|level| *level >= needed.get()))
}

/// The error of a single resource in a response.
pub fn resource_error(detail: &ErrorDetail) -> CliError {
    CliError::from_code(status::code_of(detail), format!("{}: {}", detail.name, detail.message))
}

/// Keeps the first error as the result of a command, and prints the others.
#[derive(Debug, Default)]
pub struct FirstError(Option<CliError>);

impl FirstError {
    pub fn add(&mut self, error: CliError) {
        match self.0 {
            None => self.0 = Some(error),
            Some(_) => eprintln!("vltava: {error}"),
        }
    }

    pub fn into_result(self) -> CliResult {
        self.0.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_what_to_do() {
        let error = CliError::from(ClientError::new(ErrorCode::NetworkException, "cannot reach h:1"));
        assert_eq!(error.failure(), Failure::Unavailable);
        assert!(error.to_string().contains("VLTAVA_SERVER"), "{error}");
        let login = CliError::from(ClientError::new(ErrorCode::SaslAuthenticationFailed, "wrong password"));
        assert!(login.to_string().contains("--command-config"), "{login}");
        let unknown = resource_error(&status::detail(ErrorCode::UnknownTopicOrPartition, "no topic `x`"));
        assert_eq!(unknown.failure(), Failure::NotFound);
        assert_eq!(unknown.to_string(), "UNKNOWN_TOPIC_OR_PARTITION: no topic `x`");
    }
}
