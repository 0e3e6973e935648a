//! `vltava brokers`: lists, drains, decommissions and unregisters brokers, and moves replicas between their disks.

mod decommission;
mod drain;
pub mod move_replica;
mod repairs;
mod show;
mod unregister;

use clap::{Args, Subcommand};
use vltava_client::{Admin, ClientError};
use vltava_model::configs::ConfigKey;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

pub use self::show::state;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::numbers;

/// Show brokers, empty them, and let them leave
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava brokers list
  vltava brokers drain 3             move leadership away until `--undo`
  vltava brokers decommission 3      move its replicas away and remove it")]
pub struct BrokersArgs {
    #[command(subcommand)]
    command: BrokersCommand,
}

#[derive(Subcommand, Debug)]
enum BrokersCommand {
    /// List brokers with their leader and replica counts
    #[command(after_help = "\
Examples:
  vltava brokers list
  vltava brokers list --output json

A cordoned broker receives no new replicas. A drained broker leads a partition only if no other in-sync \
replica can.")]
    List,
    /// Show one broker and the partitions on it
    #[command(after_help = "Example:\n  vltava brokers describe 2")]
    Describe {
        /// The broker's `node.id`
        id: u32,
    },
    /// Move leadership off a broker or a rack, leaving its replicas in place
    Drain(drain::DrainArgs),
    /// Move all replicas off a broker and remove it from the cluster
    Decommission(decommission::DecommissionArgs),
    /// Move replicas to another log directory of their broker
    MoveReplica(move_replica::MoveReplicaArgs),
    /// Remove the registration of an empty broker that is permanently gone
    Unregister(unregister::UnregisterArgs),
    /// Let a broker report that it is ready without the replicas that it has lost
    WaiveRebuild(repairs::WaiveRebuildArgs),
    /// Let halted replicas discard the committed records that their leader lacks
    ReleaseReplica(repairs::ReleaseReplicaArgs),
    /// Delete the replicas that a broker has set aside because the metadata does not know them
    RemoveUnknownData(repairs::RemoveUnknownDataArgs),
}

impl BrokersArgs {
    /// Whether it may wait for copies of replicas, and not only for a response.
    pub const fn moves_replicas(&self) -> bool {
        matches!(
            self.command,
            BrokersCommand::Drain(_) | BrokersCommand::Decommission(_) | BrokersCommand::MoveReplica(_)
        )
    }

    /// Whether it may wait for an answer on the terminal, or for large files to be deleted.
    pub const fn deletes_data(&self) -> bool {
        matches!(self.command, BrokersCommand::RemoveUnknownData(_))
    }
}

/// Sets or clears a config of some brokers, atomically.
async fn configure(
    admin: &Admin,
    ids: &[u32],
    key: &ConfigKey,
    value: Option<&str>,
) -> Result<(), ClientError> {
    let name = key.cluster_name.to_owned();
    let request = AlterConfigsRequest {
        target: Some(config_target(ids)),
        clear: if value.is_none() { vec![name.clone()] } else { Vec::new() },
        set: value.map(|value| (name, value.to_owned())).into_iter().collect(),
        validate_only: false,
    };
    admin.alter_configs(request).await.map(drop)
}

fn config_target(ids: &[u32]) -> ConfigTarget {
    ConfigTarget { resource: ConfigResource::Broker.into(), name: numbers(ids) }
}

pub async fn run(args: BrokersArgs, context: &Context) -> CliResult {
    match args.command {
        BrokersCommand::List => show::list(context).await,
        BrokersCommand::Describe { id } => show::describe(id, context).await,
        BrokersCommand::Drain(args) => drain::run(args, context).await,
        BrokersCommand::Decommission(args) => decommission::run(args, context).await,
        BrokersCommand::MoveReplica(args) => move_replica::run(args, context).await,
        BrokersCommand::Unregister(args) => unregister::run(args, context).await,
        BrokersCommand::WaiveRebuild(args) => repairs::waive_rebuild(args, context).await,
        BrokersCommand::ReleaseReplica(args) => repairs::release_replica(args, context).await,
        BrokersCommand::RemoveUnknownData(args) => repairs::remove_unknown_data(args, context).await,
    }
}
