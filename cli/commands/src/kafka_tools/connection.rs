//! A tool's connection to the cluster: its client properties, and retries while the brokers start.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep, timeout_at};
use vltava_kafka::client::Call;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka_client::{Cluster, Error, Metadata, PropertiesFile, Source};
use vltava_model::{Backoff, ErrorCode};

use super::unsupported_property;
use crate::exit::{CliError, CliResult};
use crate::files;

const TIMEOUT: &str = "default.api.timeout.ms";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The properties of every tool, by name or prefix.
const COMMON_PROPERTIES: &[&str] =
    &["security.protocol", "ssl.", "sasl.", "client.id", "request.timeout.ms", TIMEOUT];

#[derive(Debug, Args)]
pub struct ConnectionArgs {
    /// Addresses of a Kafka listener, comma-separated
    #[arg(short, long, alias = "broker-list", value_name = "HOST:PORT")]
    pub bootstrap_server: String,
    /// Properties file with TLS and SASL settings
    #[arg(short, long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

pub struct Connection {
    pub cluster: Cluster,
    /// How long an operation is retried.
    pub timeout: Duration,
    pub properties: PropertiesFile,
}

impl Connection {
    /// `overrides` replace the file's properties, and must be common ones or among `tool_properties`. A file may have
    /// others, because several clients usually share it.
    pub fn new(
        args: &ConnectionArgs,
        overrides: &[(String, String)],
        tool_properties: &[&str],
    ) -> CliResult<Self> {
        let mut text =
            args.command_config.as_deref().map(files::read_properties).transpose()?.unwrap_or_default();
        for (name, value) in overrides {
            let is_match = |known: &&str| name == known || (known.ends_with('.') && name.starts_with(known));
            if !COMMON_PROPERTIES.iter().chain(tool_properties).any(is_match) {
                return Err(unsupported_property(name));
            }
            append_property(&mut text, name, value);
        }
        // Java resolves an empty host to the loopback address.
        let host = if args.bootstrap_server.starts_with(':') { "localhost" } else { "" };
        append_property(&mut text, "bootstrap.servers", &format!("{host}{}", args.bootstrap_server));
        let name = args.command_config.clone().unwrap_or_else(|| "the options".into());
        let properties = PropertiesFile::new(name, text).map_err(CliError::usage)?;
        let timeout = match properties.get(TIMEOUT).map(str::parse::<u32>) {
            None => DEFAULT_TIMEOUT,
            Some(Ok(milliseconds)) => Duration::from_millis(milliseconds.into()),
            Some(Err(_)) => return Err(CliError::usage(format!("{TIMEOUT} must be a number"))),
        };
        let client_id = properties.get("client.id").unwrap_or("vltava-kafka-tools");
        let cluster = Cluster::new(Source::properties(properties.clone()), client_id);
        Ok(Self { cluster, timeout, properties })
    }

    /// Repeats an operation while it fails for a reason that may pass. Init jobs rely on that to wait for the brokers.
    pub async fn retry<T, F>(&self, mut attempt: impl FnMut() -> F) -> CliResult<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.timeout;
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
        let mut reason = "no broker has responded".to_owned();
        while let Ok(result) = timeout_at(deadline, Box::pin(attempt())).await {
            match result {
                Ok(value) => return Ok(value),
                Err(error) if !error.is_retriable() => return Err(CliError::failed(describe(&error))),
                Err(error) => {
                    reason = describe(&error);
                    if !backoff.has_failed() && matches!(error, Error::Unreachable { .. }) {
                        eprintln!("Retrying: {reason}");
                    }
                }
            }
            if timeout_at(deadline, sleep(backoff.next_delay())).await.is_err() {
                break;
            }
        }
        Err(CliError::failed(format!("timed out after {:?}: {reason}", self.timeout)))
    }

    /// Sends a request to any broker, with retries if none can be reached.
    pub async fn call<R: Call>(&self, request: &R) -> CliResult<R::Response> {
        self.retry(|| self.cluster.call_any(request)).await
    }

    /// The brokers, as soon as one is ready for clients.
    pub async fn brokers(&self) -> CliResult<Metadata> {
        self.retry(|| self.cluster.metadata(Some(&[]))).await
    }

    /// A topic's metadata. As with Kafka's clients, this creates the topic if the cluster allows that.
    pub async fn topic_metadata(&self, topic: &str) -> Result<Metadata, Error> {
        let metadata = self.cluster.metadata(Some(&[topic.to_owned()])).await?;
        if metadata.topic(topic).is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
        {
            let request =
                MetadataRequest { allow_auto_topic_creation: true, ..metadata_request(Some(topic)) };
            self.cluster.call_any(&request).await?;
        }
        metadata.topic(topic)?;
        Ok(metadata)
    }
}

/// A request for one topic, or for all.
pub fn metadata_request(topic: Option<&str>) -> MetadataRequest {
    let topics =
        topic.map(|name| vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]);
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

/// Turns the error code and message of a response about a topic into a result.
pub fn check(code: i16, topic: &str, message: Option<&str>) -> Result<(), Error> {
    match message.filter(|message| !message.is_empty()) {
        Some(message) => Error::check(code, format_args!("topic {topic}: {message}")),
        None => Error::check(code, format_args!("topic {topic}")),
    }
}

/// The client's errors are worded for the source of a mirror.
pub fn describe(error: &Error) -> String {
    error.to_string().replacen("source broker", "broker", 1).replacen(
        "the source returned",
        "the broker returned",
        1,
    )
}

fn append_property(text: &mut String, name: &str, value: &str) {
    let value = value.replace('\\', "\\\\").replace('\n', "\\n");
    // The empty line ends a continuation at the end of the file. Writing to a string cannot fail.
    let _ = write!(text, "\n\n{name}={value}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_the_file_and_unknown_ones_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "bootstrap.servers=old:1\nacks=1\nsasl.password=old\\").unwrap();
        let args =
            ConnectionArgs { bootstrap_server: "new:2".into(), command_config: Some(file.path().into()) };
        let connection = Connection::new(&args, &[("sasl.password".into(), "a\\b".into())], &[]).unwrap();
        assert_eq!(connection.properties.get("bootstrap.servers"), Some("new:2"));
        assert_eq!(connection.properties.get("sasl.password"), Some("a\\b"));
        let error = Connection::new(&args, &[("acks".into(), "1".into())], &[]).map(drop).unwrap_err();
        assert!(error.to_string().starts_with("the property acks is not supported"), "{error}");
    }
}
