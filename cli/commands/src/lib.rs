//! The commands of `vltava`. Each command has a module: its flags, its requests, and its output.
//!
//! Commands use a cluster through `vltava-client` only. The stand-ins in `kafka_tools` use the Kafka protocol.

#[macro_use]
mod standard_error;

mod acls;
mod aliases;
mod args;
mod backup;
mod brokers;
mod client;
mod cluster;
mod command_timeout;
mod completions;
mod configs;
mod confirmation;
mod connections;
mod consume;
mod context;
mod contexts;
mod csv;
mod dead_letters;
mod decoding;
mod deploy;
pub mod dev_topics;
mod discovery;
mod disk_usage;
pub mod exit;
mod files;
mod find;
mod global_flags;
mod groups;
mod healing;
mod health;
pub mod home;
mod inspect;
mod kafka_tools;
mod migration;
mod mirror;
mod moves;
pub mod node_args;
pub mod node_config;
pub mod output;
mod perf;
mod primary_args;
mod probe;
mod produce;
mod producers;
mod progress_line;
mod query;
mod quorum;
mod quotas;
mod rebalance;
#[cfg(test)]
mod reference;
mod schedule_warnings;
mod schema_registry;
mod schemas;
mod searching;
mod security;
mod signals;
mod store;
mod support_bundle;
mod table;
mod text;
mod times;
mod top;
mod topics;
mod transactions;
mod upgrade;
mod users;
mod watch;
mod work;

use std::process::ExitCode;

use clap::CommandFactory;
use futures_util::future::LocalBoxFuture;

use crate::args::{Cli, Command};
use crate::command_timeout::WaitMode::{self, Response, Stream, Unlimited};
use crate::command_timeout::{WaitMessage, run_with_timeout};
use crate::context::Context;
pub use crate::contexts::is_default_replaced;
use crate::exit::{CliError, CliResult};
use crate::node_args::{DevArgs, ServerArgs};
use crate::signals::{cancel_on_signal, exit_on_signal};

/// What only the binary knows.
pub struct Program {
    /// The release, and the commit if it is known.
    pub version: &'static str,
    pub run_server: fn(ServerArgs) -> CliResult,
    pub run_dev: fn(DevArgs) -> CliResult,
}

/// Runs the command line of this process.
pub fn main(program: &Program) -> ExitCode {
    if let Some(code) = vltava_schemas::run_if_decoder_process() {
        return code;
    }
    if work::reaper::run_if_requested() {
        return ExitCode::SUCCESS;
    }
    if let Some(code) = kafka_tools::run_if_requested(program.version) {
        return code;
    }
    if let Some(code) = deploy::run_if_requested() {
        return code;
    }
    let mut message = WaitMessage::default();
    let result = run(program, Cli::of_process(program.version), |reason| message.show(reason));
    drop(message);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("vltava: {error}");
            error.exit_code()
        }
    }
}

/// Runs a command. `on_wait` gets the reason while it waits.
fn run(program: &Program, cli: Cli, on_wait: impl FnMut(&str)) -> CliResult {
    let context = &cli.secured_context()?;
    if let Some(name) = &context.name {
        confirmation::name_context(name);
        if cli.flags.invocation.is_read_only {
            return dispatch(program, cli, context, on_wait).map_err(|error| context.named(error));
        }
        eprintln!("vltava: context {name} ({})", context.servers.join(","));
    }
    dispatch(program, cli, context, on_wait)
}

fn dispatch(program: &Program, cli: Cli, context: &Context, on_wait: impl FnMut(&str)) -> CliResult {
    let (mode, command): (WaitMode, LocalBoxFuture<'_, CliResult>) = match cli.command {
        // These have their own runtime, or need none.
        Command::Server(args) => return (program.run_server)(args),
        Command::Dev(args) => return (program.run_dev)(args),
        Command::Probe(args) => return run_on_new_runtime(probe::run(args, context)),
        Command::Inspect(args) => return inspect::run(args, context.format),
        Command::Completions(args) => return completions::run(&args, Cli::command()),
        Command::Context(args) => return contexts::run(&args, &cli.flags),
        Command::Security(args) => return security::run(args, context.format),
        // These continue while the cluster is unavailable, and report that themselves.
        Command::Top(args) if args.is_live(context) => {
            return block_on(context, top::show_live(args, context, on_wait));
        }
        Command::Cluster(args) if args.runs_until_stopped() => {
            return block_on(context, exit_on_signal(cluster::run(args, context)));
        }

        Command::Brokers(args) if args.deletes_data() => {
            (Stream, exit_on_signal(brokers::run(args, context)))
        }
        Command::Topics(args) if args.moves_replicas() => {
            (Stream, cancel_on_signal(topics::run(args, context)))
        }
        Command::Topics(args) if args.asks_for_confirmation() => {
            (Stream, exit_on_signal(topics::run(args, context)))
        }
        Command::Topics(args) => (Response, exit_on_signal(topics::run(args, context))),
        Command::Produce(args) => (Stream, Box::pin(produce::run(args, context))),
        Command::Consume(args) => (Stream, Box::pin(consume::run(args, context))),
        Command::Find(args) => (Stream, Box::pin(find::run(args, cli.flags.output, context))),
        // `--timeout` ends a statement: the thread that runs it needs the runtime until then.
        Command::Query(args) => (Unlimited, exit_on_signal(query::run(args, cli.flags.output, context))),
        // Here `--timeout` is that of a job.
        Command::Work(args) => {
            (Unlimited, Box::pin(async move { work::run(args, &context.without_timeout()).await }))
        }
        Command::Groups(args) => (Response, exit_on_signal(groups::run(args, context))),
        Command::DeadLetters(args) => (Stream, exit_on_signal(dead_letters::run(args, context))),
        // It retries each step until `--timeout`.
        Command::Backup(args) => (Unlimited, Box::pin(backup::run(args, context))),
        Command::Transactions(args) => (Response, exit_on_signal(transactions::run(args, context))),
        Command::Brokers(args) if args.moves_replicas() => {
            (Stream, cancel_on_signal(brokers::run(args, context)))
        }
        Command::Brokers(args) => (Response, exit_on_signal(brokers::run(args, context))),
        Command::Rebalance(args) => (Stream, cancel_on_signal(rebalance::run(args, context))),
        Command::Healing(args) => (Response, exit_on_signal(healing::run(args, context))),
        Command::Quorum(args) => (Response, exit_on_signal(quorum::run(args, context))),
        Command::Configs(args) => (Response, exit_on_signal(configs::run(args, context))),
        // The password is read before the timeout begins.
        Command::Users(args) => (Response, exit_on_signal(users::run(args.with_password()?, context))),
        // It may wait for a confirmation, which `--timeout` does not limit.
        Command::Acls(args) => (Stream, exit_on_signal(acls::run(args, context))),
        // `--timeout` limits each request, so that an import can always restore the registry's mode.
        Command::Schemas(args) => (Unlimited, Box::pin(schemas::run(args, context))),
        Command::Quotas(args) => (Response, exit_on_signal(quotas::run(args, context))),
        Command::Top(args) => (Response, exit_on_signal(top::print_once(args, context))),
        Command::Connections(args) => (Stream, exit_on_signal(connections::run(args, context))),
        Command::Cluster(args) => (Response, exit_on_signal(cluster::run(args, context))),
        Command::Mirror(args) if args.handles_signals() => (Unlimited, Box::pin(mirror::run(args, context))),
        Command::Mirror(args) => (Unlimited, exit_on_signal(mirror::run(args, context))),
        Command::Store(args) => (Response, exit_on_signal(store::run(args, context))),
        Command::Upgrade(args) => (Response, exit_on_signal(upgrade::run(args, context))),
        Command::SupportBundle(args) => {
            (Stream, exit_on_signal(support_bundle::run(args, program.version, context)))
        }
        Command::Perf(args) => (Stream, exit_on_signal(perf::run(args, context))),
    };
    block_on(context, run_with_timeout(context, mode, command, on_wait))
}

/// Runs a client command on its own runtime.
fn block_on(context: &Context, command: impl Future<Output = CliResult>) -> CliResult {
    let command: LocalBoxFuture<'_, CliResult> = Box::pin(async {
        // A slow identity provider would otherwise look like a broker that does not respond. The command's own requests
        // retry or report a failure.
        let _ = tokio::time::timeout(
            context.timeout.unwrap_or(std::time::Duration::MAX),
            context.security.log_in(),
        )
        .await;
        command.await
    });
    match &context.discovery {
        Some(discovery) => run_on_new_runtime(discovery.supervise(command)),
        None => run_on_new_runtime(command),
    }
}

fn run_on_new_runtime(command: impl Future<Output = CliResult>) -> CliResult {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CliError::failed(format!("threads cannot be started: {error}")))?;
    let result = runtime.block_on(command);
    // Does not wait for a thread that still reads standard input.
    runtime.shutdown_background();
    result
}
