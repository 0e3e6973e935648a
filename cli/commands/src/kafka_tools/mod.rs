//! Stand-ins for the Kafka tools that health checks and init jobs call. The binary acts as one when it is started
//! under that name, as by the links in `deploy/container/kafka`.
//!
//! Unlike other commands, they use the Kafka protocol. An init job has the address and credentials of one Kafka
//! listener, and often neither the certificates nor the access that the gRPC listener needs.

mod cluster;
mod connection;
mod consumer;
mod producer;
mod topics;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::exit::{CliError, CliResult};
use crate::signals::exit_on_signal;

const LIMITS: &str = "This is Vltava's stand-in for Kafka's tool, and it has only the options in --help. \
For others, use `vltava`, or run Kafka's tool in another container.";

#[derive(Debug, Parser)]
#[command(multicall = true, propagate_version = true)]
enum Tool {
    /// Create, list, describe or delete topics, or add partitions
    KafkaTopics(topics::TopicsArgs),
    /// Print the API versions of each broker
    KafkaBrokerApiVersions(connection::ConnectionArgs),
    /// Describe the cluster
    #[command(subcommand)]
    KafkaCluster(cluster::ClusterCommand),
    /// Produce one record per line of standard input
    KafkaConsoleProducer(producer::ProducerArgs),
    /// Print the records of a topic, without a consumer group
    KafkaConsoleConsumer(consumer::ConsumerArgs),
    /// Wait for brokers, as Confluent's utility does
    #[command(subcommand, alias = "ub")]
    Cub(cluster::CubCommand),
}

/// Runs the tool that the process is named after, if any. As with Kafka's tools, every failure has exit code 1.
pub fn run_if_requested(version: &'static str) -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let program = arguments.next()?;
    let name = Path::new(&program).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    if !Tool::has_subcommand(name) {
        return None;
    }
    let result = match parse(version, name, arguments) {
        Ok(tool) => crate::run_on_new_runtime(run(tool)),
        Err(error) if !error.use_stderr() => error.exit(),
        Err(error) if matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand) => {
            Err(CliError::usage(format!("{error}{LIMITS}")))
        }
        Err(error) => Err(CliError::usage(error)),
    };
    Some(result.map_or_else(
        |error| {
            eprintln!("{name}: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    ))
}

fn parse(
    version: &'static str,
    name: &str,
    arguments: impl Iterator<Item = OsString>,
) -> Result<Tool, clap::Error> {
    let command = Tool::command().version(version).mut_subcommands(|tool| tool.after_help(LIMITS));
    let arguments = std::iter::once(name.into()).chain(arguments.map(with_two_dashes));
    Tool::from_arg_matches(&command.try_get_matches_from(arguments)?)
}

/// Kafka's tools also accept `-topic` for `--topic`.
fn with_two_dashes(argument: OsString) -> OsString {
    match argument.to_str() {
        Some(text) if matches!(text.as_bytes(), [b'-', b'a'..=b'z', b'a'..=b'z', ..]) => {
            format!("-{text}").into()
        }
        _ => argument,
    }
}

async fn run(tool: Tool) -> CliResult {
    match tool {
        Tool::KafkaTopics(args) => exit_on_signal(topics::run(args)).await,
        Tool::KafkaBrokerApiVersions(args) => exit_on_signal(cluster::print_api_versions(args)).await,
        Tool::KafkaCluster(command) => exit_on_signal(cluster::print_id(command)).await,
        Tool::KafkaConsoleProducer(args) => exit_on_signal(producer::run(args)).await,
        Tool::KafkaConsoleConsumer(args) => Box::pin(consumer::run(args)).await,
        Tool::Cub(command) => exit_on_signal(cluster::wait_for_brokers(command)).await,
    }
}

/// Parses `true` or `false` in any case, as Kafka's tools do.
fn boolean(name: &str, value: &str) -> CliResult<bool> {
    let parsed = value.trim().to_ascii_lowercase().parse();
    parsed.map_err(|_| CliError::usage(format!("{name} must be true or false")))
}

fn unsupported_property(name: &str) -> CliError {
    CliError::usage(format!("the property {name} is not supported. {LIMITS}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<Tool, String> {
        let mut words = line.split(' ');
        let name = words.next().unwrap();
        parse("1.0", name, words.map(OsString::from)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_usual_forms_are_accepted() {
        for line in [
            "kafka-topics --list --bootstrap-server a:1",
            "kafka-topics --bootstrap-server=a:1 --create --if-not-exists --topic t --replication-factor -1",
            "kafka-topics --bootstrap-server a:1 --alter --if-exists --topic t --partitions 3",
            "kafka-broker-api-versions --bootstrap-server a:1 --command-config c",
            "kafka-cluster cluster-id -b a:1 --config c",
            "kafka-console-producer --broker-list a:1 -topic t --producer.config c --property parse.key=true",
            "kafka-console-consumer --bootstrap-server a:1 --topic t --consumer.config c --max-messages 1",
            "cub kafka-ready -b a:1 1 30",
            "ub kafka-ready 1 30 -b a:1 -c c",
        ] {
            assert_eq!(parse_line(line).err(), None, "{line}");
        }
    }

    #[test]
    fn other_options_are_refused_by_name() {
        for (line, name) in [
            ("kafka-topics --zookeeper z:2181 --list", "--zookeeper"),
            (
                "kafka-topics --bootstrap-server a:1 --describe --unavailable-partitions",
                "--unavailable-partitions",
            ),
            ("kafka-topics --bootstrap-server a:1 --alter --topic t --partitions 2 --config a=b", "--config"),
            ("kafka-topics --bootstrap-server a:1 --list --partitions 2", "--partitions"),
            ("kafka-topics --bootstrap-server a:1 --delete", "--topic"),
            ("kafka-topics --bootstrap-server a:1 --delete --topic a.*", "a.*"),
            ("kafka-console-consumer --bootstrap-server a:1 --topic t --group g", "--group"),
            ("kafka-cluster unregister", "unregister"),
            ("cub zk-ready z:2181 30", "zk-ready"),
        ] {
            assert!(parse_line(line).is_err_and(|error| error.contains(name)), "{line}");
        }
    }
}
