//! The topics of `vltava dev --topic`.

use std::str::FromStr;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use vltava_client::{Admin, Client, ClientOptions, NewTopic};

use crate::client::resource_error;
use crate::exit::{CliError, CliResult, Failure};
use crate::text;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// `NAME[:PARTITIONS][:CONFIG=VALUE]...`
#[derive(Clone, Debug)]
pub struct TopicSpec(NewTopic);

impl FromStr for TopicSpec {
    type Err = String;

    fn from_str(spec: &str) -> Result<Self, String> {
        let mut parts = spec.split(':').peekable();
        let name = parts.next().unwrap_or_default().to_owned();
        let partition_count =
            match parts.next_if(|part| !part.contains('=')) {
                Some(part) => part.parse().ok().filter(|count| *count > 0).ok_or_else(|| {
                    format!("`{part}` is not a positive number of partitions, as in orders:3")
                })?,
                // The cluster's default.
                None => 0,
            };
        let configs = parts.map(text::config).collect::<Result<_, _>>()?;
        Ok(Self(NewTopic { name, partition_count, configs, ..NewTopic::default() }))
    }
}

/// Creates the topics that do not exist yet. `servers` are gRPC addresses.
pub fn create(servers: Vec<String>, topics: &[TopicSpec]) -> LocalBoxFuture<'_, CliResult> {
    // Boxed, so that it is compiled here and not in the binary.
    Box::pin(async move {
        if topics.is_empty() {
            return Ok(());
        }
        let admin = Admin::new(Client::with(ClientOptions { servers, request_timeout: REQUEST_TIMEOUT })?);
        let created = admin.create_topics(topics.iter().map(|spec| spec.0.clone()).collect(), false).await;
        for topic in created.map_err(|error| CliError::from(error).context("--topic"))?.topics {
            let error = topic.error.as_ref().map(resource_error);
            if let Some(error) = error.filter(|error| error.failure() != Failure::Exists) {
                return Err(error.context(format_args!("--topic {}", topic.name)));
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_configs_are_optional() {
        let parse = |spec: &str| spec.parse::<TopicSpec>().map(|spec| spec.0);
        assert_eq!(parse("orders").unwrap().partition_count, 0);
        assert_eq!(parse("orders:3").unwrap().partition_count, 3);
        let topic = parse("users:cleanup.policy=compact,delete:retention.ms=1s").unwrap();
        assert_eq!(topic.name, "users");
        assert_eq!(topic.configs["cleanup.policy"], "compact,delete");
        assert_eq!(topic.configs["retention.ms"], "1000");
        for invalid in ["orders:0", "orders:", "orders:-1", "orders:3:1", "orders:=1"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
