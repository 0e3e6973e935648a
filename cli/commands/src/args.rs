//! The list of commands. It imports all of them, so none of them may import it.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::context::Context;
use crate::exit::{CliError, CliResult, EXIT_CODES};
use crate::global_flags::{GlobalFlags, Invocation, hide_command_config};
use crate::output::OutputFlag;
use crate::{
    acls, brokers, cluster, completions, configs, connections, consume, groups, inspect, node_args, perf,
    produce, quorum, quotas, rebalance, security, top, topics, transactions, upgrade, users,
};
use crate::{
    aliases, backup, contexts, dead_letters, find, healing, mirror, query, schemas, store, support_bundle,
    work,
};

const EXAMPLES: &str = "\
Examples:
  vltava dev                                        a cluster of three nodes in this terminal
  vltava topics create orders --partitions 6 --replication-factor 3
  echo 'hello' | vltava produce orders
  vltava consume orders --from-beginning --max-messages 1
  vltava --server a:7092,b:7092 topics describe orders --output json
  vltava --bootstrap-server localhost:9092 topics list
  vltava --server a:7092 --command-config alice.properties topics list

Environment:
  VLTAVA_SERVER          default for --server
  VLTAVA_COMMAND_CONFIG  default for --command-config
  VLTAVA_CONTEXT         default for --context, unless VLTAVA_SERVER is set
  VLTAVA_GRPC_CA_FILE    authority of a gRPC listener that is discovered from a Kafka address
  VLTAVA_HOME            directory for contexts, saved offsets, query history and mount notes
  VLTAVA_LOG             server log filter, for example info,vltava_broker=debug";

const COMMAND_CONFIG: &str = "\
A --command-config file for TLS and authentication, in Kafka's format (`vltava security init` generates one):
  security.protocol=SASL_SSL
  ssl.truststore.type=PEM
  ssl.truststore.location=ca.pem
  sasl.mechanism=SCRAM-SHA-512
  sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"alice\" password=\"secret\";";

/// A replicated, partitioned commit log: Apache Kafka's job in one binary
#[derive(Parser, Debug)]
#[command(
    name = "vltava",
    version,
    max_term_width = 110,
    after_help = EXAMPLES,
    after_long_help = format!("{EXAMPLES}\n\n{COMMAND_CONFIG}\n\n{EXIT_CODES}"),
    arg_required_else_help = true,
    propagate_version = true,
    infer_subcommands = false,
    mut_subcommands(hide_command_config),
    mut_subcommands(aliases::add)
)]
pub struct Cli {
    #[command(flatten)]
    pub flags: GlobalFlags,

    /// The command to run
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Run a local development cluster in one process
    Dev(node_args::DevArgs),
    /// Run one node: controller, broker or both
    Server(node_args::ServerArgs),
    /// Check that the node on this machine is live or ready
    Probe(crate::probe::ProbeArgs),
    /// Create, describe, alter and delete topics
    Topics(topics::TopicsArgs),
    /// Produce one record per line of standard input
    Produce(produce::ProduceArgs),
    /// Consume records and print one per line
    Consume(consume::ConsumeArgs),
    /// Search topics by key, text, header or JSON field
    Find(find::FindArgs),
    /// Run SQL queries over topics
    Query(query::QueryArgs),
    /// Register, check, compare and import schemas
    Schemas(schemas::SchemasArgs),
    /// Run a program for each record of a queue
    Work(work::WorkArgs),
    /// Inspect consumer groups and their lag, reset offsets, delete groups
    Groups(groups::GroupsArgs),
    /// Inspect, redrive and discard a share group's dead letters
    DeadLetters(dead_letters::DeadLettersArgs),
    /// Inspect and abort transactions
    Transactions(transactions::TransactionsArgs),
    /// Back up and restore topics or a whole cluster
    Backup(backup::BackupArgs),
    /// Migrate from Kafka with the same offsets, or run a standby cluster
    Mirror(mirror::MirrorArgs),
    /// Check or adopt the remote store, and recover tiered partitions from it
    Store(store::StoreArgs),
    /// List, drain and decommission brokers
    Brokers(brokers::BrokersArgs),
    /// Balance leaders, replicas and disk usage across brokers
    Rebalance(rebalance::RebalanceArgs),
    /// Show, approve and configure automatic repairs
    Healing(healing::HealingArgs),
    /// Show and change the controller quorum
    Quorum(quorum::QuorumArgs),
    /// Describe and alter the configs of topics, groups, brokers and the cluster
    Configs(configs::ConfigsArgs),
    /// Generate, renew and inspect TLS certificates
    Security(security::SecurityArgs),
    /// Manage users for password authentication (SCRAM and PLAIN)
    Users(users::UsersArgs),
    /// Manage authorization rules (ACLs)
    Acls(acls::AclsArgs),
    /// Manage client quotas
    Quotas(quotas::QuotasArgs),
    /// Describe the cluster and monitor its health
    Cluster(cluster::ClusterArgs),
    /// Show live throughput and consumer lag
    Top(top::TopArgs),
    /// List and close client connections
    Connections(connections::ConnectionsArgs),
    /// Check and finalize an upgrade
    Upgrade(upgrade::UpgradeArgs),
    /// Collect configs, logs, metrics and state of all nodes in one file
    SupportBundle(support_bundle::SupportBundleArgs),
    /// Save and switch between named cluster connections
    Context(contexts::ContextArgs),
    /// Measure throughput and latency
    Perf(perf::PerfArgs),
    /// Inspect and verify the files of a stopped node
    Inspect(inspect::InspectArgs),
    /// Print a shell's completion script
    Completions(completions::CompletionsArgs),
}

impl Command {
    /// Whether the flags for connections apply.
    const fn uses_cluster(&self) -> bool {
        if let Self::Backup(args) = self {
            return args.uses_cluster();
        }
        !matches!(
            self,
            Self::Dev(_)
                | Self::Server(_)
                | Self::Probe(_)
                | Self::Security(_)
                | Self::Inspect(_)
                | Self::Completions(_)
                | Self::Context(_)
        )
    }
}

impl Cli {
    /// The command line and environment of this process. Ends the process if they are wrong.
    pub fn of_process(version: &'static str) -> Self {
        let matches = Self::command().version(version).get_matches();
        let mut cli = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        cli.flags.invocation = Invocation::of_process(&matches);
        cli
    }

    pub fn context(&self) -> Context {
        Context {
            home: self.flags.invocation.home.clone(),
            servers: self.flags.server.clone(),
            format: self.flags.output.format(),
            timeout: self.flags.timeout,
            ..Context::default()
        }
    }

    /// With the servers of the context in force and the security settings, if the command uses a cluster.
    /// Reads files.
    ///
    /// # Errors
    /// When a file can't be read, a setting is invalid, or the context does not exist.
    pub fn secured_context(&self) -> CliResult<Context> {
        if self.flags.output == OutputFlag::Csv
            && !matches!(self.command, Command::Query(_) | Command::Find(_))
        {
            return Err(CliError::usage(
                "only `vltava query` and `vltava find` have --output csv; this command has table and json",
            ));
        }
        let mut context = self.context();
        if self.command.uses_cluster() {
            let selection = contexts::select(&self.flags)?;
            context.name = selection.name;
            context.schema_registry = selection.connection.schema_registry;
            context.servers = selection.connection.servers;
            context.command_config = selection.connection.command_config;
            context.load_security().map_err(|error| context.named(error))?;
        }
        Ok(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::output::Format;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn global_flags_go_before_and_after_the_command() {
        let before = Cli::try_parse_from(["vltava", "--server", "a:1,b:2", "topics", "list"]).unwrap();
        assert_eq!(before.context().servers, ["a:1", "b:2"]);
        let alias =
            Cli::try_parse_from(["vltava", "topics", "list", "--bootstrap-server", "PLAINTEXT://a:1"]);
        assert_eq!(alias.unwrap().context().servers, ["a:1"]);
        let after = Cli::try_parse_from(["vltava", "topics", "list", "--output", "json"]).unwrap();
        assert_eq!(after.context().format, Format::Json);
        assert_eq!(after.context().servers, ["127.0.0.1:7092"]);
        let timeout = |text| {
            Cli::try_parse_from(["vltava", "topics", "list", "--timeout", text]).unwrap().flags.timeout
        };
        assert_eq!(
            (timeout("90"), timeout("2m")),
            (Some(Duration::from_secs(90)), Some(Duration::from_secs(120)))
        );
        let wrong = Cli::try_parse_from(["vltava", "--server", "nowhere", "topics", "list"]).unwrap_err();
        assert!(wrong.to_string().contains("has no port: write HOST:PORT"), "{wrong}");
    }

    #[test]
    fn only_commands_that_ask_a_server_show_the_flag_for_it() {
        let mut cli = Cli::command();
        cli.build();
        for command in cli.get_subcommands_mut().filter(|command| command.get_name() != "help") {
            let local = ["dev", "server", "probe", "security", "inspect", "completions"];
            let hide_server_flag = local.contains(&command.get_name());
            let help = command.render_long_help().to_string();
            assert_eq!(help.contains("--server <"), !hide_server_flag, "{}", command.get_name());
            assert_eq!(help.contains("--context <"), !hide_server_flag, "{}", command.get_name());
            assert_eq!(help.contains("--command-config <"), !hide_server_flag, "{}", command.get_name());
        }
        assert!(Cli::try_parse_from(["vltava", "--server", "a:1", "inspect", "journal", "d"]).is_ok());
        assert!(Cli::try_parse_from(["vltava", "inspect", "--server", "a:1", "journal", "d"]).is_ok());
    }

    #[test]
    fn the_file_of_command_config_is_read_for_commands_that_ask_a_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("alice.properties");
        std::fs::write(&file, "security.protocol=SSL\nssl.truststore.location=none.pem").unwrap();
        let context = |command: &[&str]| {
            let flags = ["vltava", "--command-config", file.to_str().unwrap()];
            Cli::try_parse_from(flags.iter().chain(command)).unwrap().secured_context().map(drop)
        };
        let error = context(&["topics", "list"]).unwrap_err().to_string();
        assert!(error.contains("alice.properties") && error.contains("none.pem"), "{error}");
        assert!(context(&["inspect", "journal", "d"]).is_ok());
        std::fs::write(&file, "security.protocol=PLAINTEXT").unwrap();
        assert!(context(&["topics", "list"]).is_ok());
        let none = Cli::try_parse_from(["vltava", "--command-config", "", "topics", "list"]).unwrap();
        assert!(none.secured_context().is_ok());
    }

    #[test]
    fn a_mistyped_command_or_flag_is_answered_with_the_nearest() {
        let said = |args: &[&str]| {
            Cli::try_parse_from(std::iter::once("vltava").chain(args.iter().copied()))
                .unwrap_err()
                .to_string()
        };
        assert!(said(&["topcis", "list"]).contains("'topics'"), "{}", said(&["topcis", "list"]));
        assert!(said(&["produce", "t", "--akcs", "all"]).contains("'--acks'"));
        assert!(
            said(&["produce", "t", "--acks", "two"]).contains("all, 1, 0"),
            "{}",
            said(&["produce", "t", "--acks", "two"])
        );
    }

    #[test]
    fn every_command_shows_an_example_in_its_help() {
        for command in Cli::command().get_subcommands_mut() {
            let name = command.get_name().to_owned();
            let help = command.render_long_help().to_string();
            assert!(help.contains("Example"), "{name} has no example:\n{help}");
            for inner in command.get_subcommands_mut() {
                let help = inner.render_long_help().to_string();
                assert!(
                    help.contains("Example") || inner.get_name() == "help",
                    "{name} {}:\n{help}",
                    inner.get_name()
                );
            }
        }
    }

    #[test]
    fn the_long_help_documents_exit_codes_and_the_environment() {
        let help = Cli::command().render_long_help().to_string();
        for expected in [
            "Exit codes:",
            "VLTAVA_SERVER",
            "VLTAVA_COMMAND_CONFIG",
            "security.protocol=SASL_SSL",
            "VLTAVA_LOG",
            "127.0.0.1:7092",
            "vltava dev",
        ] {
            assert!(help.contains(expected), "{expected}\n{help}");
        }
    }
}
