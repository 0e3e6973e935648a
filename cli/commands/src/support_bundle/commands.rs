//! The cluster's state for a support bundle: what commands print with `--output json`.

use std::time::Duration;

use clap::{FromArgMatches, Subcommand};
use futures_util::future::join_all;
use vltava_model::ErrorCode;

use super::bundle::Bundle;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::{
    acls, brokers, cluster, configs, groups, healing, mirror, output, quorum, quotas, topics, transactions,
    users,
};

/// Files, and the commands that print them. None of these prints a secret or a record.
pub const COMMANDS: [(&str, &str); 13] = [
    (HEALTH, "cluster health"),
    ("cluster.json", "cluster describe"),
    (QUORUM, "quorum describe"),
    ("brokers.json", "brokers list"),
    ("cluster-configs.json", "configs describe --cluster"),
    ("topics.json", "topics describe"),
    // Without a quorum this still has what was known last.
    ("topic-list.json", "topics list"),
    ("moves.json", "topics reassign --list"),
    ("groups.json", "groups describe"),
    ("transactions.json", "transactions list --open-for 0"),
    ("acls.json", "acls list"),
    ("users.json", "users list"),
    ("quotas.json", "quotas list"),
];

/// These two also fail when they have printed everything, to say that the cluster is not well.
const HEALTH: &str = "health.json";
const QUORUM: &str = "quorum.json";

#[derive(Subcommand)]
enum Command {
    Acls(acls::AclsArgs),
    Brokers(brokers::BrokersArgs),
    Cluster(cluster::ClusterArgs),
    Configs(configs::ConfigsArgs),
    Groups(groups::GroupsArgs),
    Quorum(quorum::QuorumArgs),
    Quotas(quotas::QuotasArgs),
    Topics(topics::TopicsArgs),
    Transactions(transactions::TransactionsArgs),
    Users(users::UsersArgs),
}

/// Runs all commands at once, each for at most `limit`.
pub async fn collect(context: &Context, limit: Duration) -> Bundle {
    let collecting =
        COMMANDS.iter().map(|(file, line)| collect_one(file, Box::pin(run(line, context)), context, limit));
    let mirrors = collect_one("mirrors.json", Box::pin(mirror::diagnostics::print(context)), context, limit);
    let repairs = collect_one("healing.json", Box::pin(healing::print_diagnostics(context)), context, limit);
    let (parts, mirrors, repairs) = tokio::join!(join_all(collecting), mirrors, repairs);
    parts.into_iter().chain([mirrors, repairs]).collect()
}

async fn collect_one(
    file: &str,
    command: impl Future<Output = CliResult>,
    context: &Context,
    limit: Duration,
) -> Bundle {
    let late = |_| {
        let message = format!("no answer from {} within {} s", context.servers.join(","), limit.as_secs());
        CliError::new(Failure::Unavailable, message)
    };
    let limited = async { tokio::time::timeout(limit, command).await.map_err(late)? };
    let (printed, result) = output::capture(limited).await;
    let mut bundle = Bundle::default();
    match result {
        // Without an authorizer there are no ACLs to miss.
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {}
        Err(error) if printed.is_empty() => bundle.missing.push((file.to_owned(), error)),
        Err(error) if ![HEALTH, QUORUM].contains(&file) => {
            bundle.missing.push((format!("part of {file}"), error))
        }
        _ => {}
    }
    if !printed.is_empty() {
        bundle.files.insert(file.to_owned(), printed);
    }
    bundle
}

async fn run(line: &str, context: &Context) -> CliResult {
    let parser = Command::augment_subcommands(clap::Command::new("vltava").no_binary_name(true));
    let matches = parser.try_get_matches_from(line.split(' ')).map_err(CliError::failed)?;
    match Command::from_arg_matches(&matches).map_err(CliError::failed)? {
        Command::Acls(args) => acls::run(args, context).await,
        Command::Brokers(args) => brokers::run(args, context).await,
        Command::Cluster(args) => cluster::run(args, context).await,
        Command::Configs(args) => configs::run(args, context).await,
        Command::Groups(args) => groups::run(args, context).await,
        Command::Quorum(args) => quorum::run(args, context).await,
        Command::Quotas(args) => quotas::run(args, context).await,
        Command::Topics(args) => topics::run(args, context).await,
        Command::Transactions(args) => transactions::run(args, context).await,
        Command::Users(args) => users::run(args, context).await,
    }
}
