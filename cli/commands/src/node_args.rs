//! The flags of `vltava server` and `vltava dev`. The binary runs these commands, so that this crate does not depend on the broker.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use vltava_node::telemetry;

use crate::dev_topics::TopicSpec;
use crate::text;

/// Run one node: controller, broker or both
#[derive(Args, Debug)]
#[command(arg = crate::global_flags::hide_server_flag())]
#[command(
    long_about = "\
Runs one node. SIGTERM or SIGINT transfers its partition leadership and shuts it down; a second signal \
exits immediately.

The config file is TOML with Kafka's property names. See docs/reference/configuration.md for all \
properties and deploy/examples/ for a three-node cluster. There is no format step: the cluster forms when \
all voters first start.

The node can also start from a configuration that was written for Kafka. See \
docs/operating/kafka-configuration.md.",
    after_help = "\
Examples:
  vltava server --config deploy/examples/node1.toml
  vltava server --config /etc/vltava/node.toml --log-format json
  vltava server --config node.toml --override broker.rack=r1 --override log.retention.ms=1d
  vltava server --config node.toml --check
  vltava server --config server.properties
  vltava server --config server.properties --check --print-toml"
)]
pub struct ServerArgs {
    /// The node's config file: TOML, or Kafka's server.properties
    #[arg(long, short, value_name = "FILE", required_unless_present = "kafka_environment")]
    pub config: Option<PathBuf>,

    /// Take the configuration from the variables of the Apache, Confluent or Bitnami image, which override --config
    #[arg(long)]
    pub kafka_environment: bool,

    /// Override a property of the config file (repeatable)
    #[arg(long = "override", value_name = "NAME=VALUE", value_parser = text::pair)]
    pub overrides: Vec<(String, String)>,

    /// Log format
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,

    /// Upgrade data from before release 0.6.0. Stop all nodes first; this cannot be undone
    #[arg(long)]
    pub upgrade_data: bool,

    /// Validate the config file and its certificates, print warnings and exit
    #[arg(long)]
    pub check: bool,

    /// With --check: print the TOML that is equivalent to Kafka's configuration, including its passwords
    #[arg(long, requires = "check")]
    pub print_toml: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines
    #[default]
    Human,
    /// One JSON object per line
    Json,
}

impl From<LogFormat> for telemetry::LogFormat {
    fn from(format: LogFormat) -> Self {
        match format {
            LogFormat::Human => Self::Human,
            LogFormat::Json => Self::Json,
        }
    }
}

/// Run a whole cluster in one process, ready in seconds
#[derive(Args, Debug)]
#[command(arg = crate::global_flags::hide_server_flag())]
#[command(
    long_about = "\
Runs a development cluster in this process. Each node is both controller and broker, and has its own \
ports. The command prints the addresses and some commands to try. Ctrl-C stops the cluster; its data is \
kept for the next start.

With --ephemeral it is a broker for tests: see docs/developing/test-broker.md.",
    after_help = "\
Examples:
  vltava dev
  vltava dev --nodes 1 --data-dir /tmp/vltava
  vltava dev --port-offset 200 --data-dir ./second      a second cluster on the same machine
  vltava dev --first-port 20000 --data-dir ./third      a third, on the ports from 20000 to 20011
  vltava dev --ephemeral --topic orders:3 --override auto.create.topics.enable=false

Node I, counted from 0, uses these ports: Kafka 9092+I, gRPC 7092+I, controller 7193+I, HTTP 8092+I. With \
--first-port, the Kafka ports of all nodes come first, followed by the gRPC, controller and HTTP ports."
)]
pub struct DevArgs {
    /// Run for a test: use free ports and a temporary directory, print the addresses as one line of JSON when
    /// ready, and stop when the parent process ends
    #[arg(long, conflicts_with_all = ["data_dir", "port_offset", "first_port"])]
    pub ephemeral: bool,

    /// Create this topic at the start unless it exists, as in orders, orders:3 or users:1:cleanup.policy=compact
    /// (repeatable)
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS][:CONFIG=VALUE]...")]
    pub topics: Vec<TopicSpec>,

    /// Set a property of every node's configuration (repeatable)
    #[arg(long = "override", value_name = "NAME=VALUE", value_parser = text::pair)]
    pub overrides: Vec<(String, String)>,

    /// Number of nodes; one by default with --ephemeral
    #[arg(long, default_value_t = 3, default_value_if("ephemeral", "true", "1"), value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,

    /// Data directory for all nodes
    #[arg(long, default_value = "./vltava-data", value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Add this to every port
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(u16).range(..=50_000))]
    pub port_offset: u16,

    /// Use consecutive ports starting at this one, four per node
    #[arg(long, value_name = "PORT", conflicts_with = "port_offset", value_parser = clap::value_parser!(u16).range(1..=65_500))]
    pub first_port: Option<u16>,

    /// Port of the schema registry [default: 8081 plus the offset, if that is free; any free port with --first-port or --ephemeral]
    #[arg(long, value_name = "PORT")]
    pub schema_registry_port: Option<u16>,

    /// Directory with a NAME.properties for each mirror's source (mirror.sources.dir)
    #[arg(long, value_name = "DIR")]
    pub mirror_sources: Option<PathBuf>,

    /// Log format (VLTAVA_LOG sets the level; the default is warnings)
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
}
