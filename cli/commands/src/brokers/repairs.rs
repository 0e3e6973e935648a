//! `vltava brokers waive-rebuild`, `release-replica` and `remove-unknown-data`: what only an operator may decide.

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::{BrokerRepair, RepairBrokerRequest};

use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, counted};
use crate::{client, confirmation};

/// Let a broker report that it is ready without the replicas that it has lost
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  vltava brokers waive-rebuild 3

A broker that started with an empty disk fails /health/ready until it has copied its replicas, which makes a \
rollout wait. Waive that only if the copy cannot finish: replacing the next machine may then destroy the last \
copies. The broker keeps copying, and the waiver ends when it restarts.")]
pub struct WaiveRebuildArgs {
    /// The broker's `node.id`
    id: u32,
}

/// Let halted replicas discard the committed records that their leader lacks
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  vltava brokers release-replica 2 --topic orders --partition 0

A replica halts rather than delete committed records, as after its leader's disk was reverted. `vltava cluster \
health` names such replicas. They may have the only copy of those records, so copy their directories first if you \
need them. The command exits with 3 if none of the selected replicas has halted.")]
pub struct ReleaseReplicaArgs {
    /// The broker's `node.id`
    id: u32,

    /// Topic name
    #[arg(long, value_name = "NAME")]
    topic: String,

    /// Partition number [default: all halted replicas of the topic on this broker]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,

    /// Make them the leaders instead, and discard what was written without them
    #[arg(long)]
    elect: bool,
}

/// Delete the replicas that a broker has set aside because the metadata does not know them
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  vltava brokers remove-unknown-data 3

An old disk may have replicas of topics that were deleted long ago. If the metadata has lost a topic instead, these \
files are its only copy. `vltava cluster health` lists them.")]
pub struct RemoveUnknownDataArgs {
    /// The broker's `node.id`
    id: u32,

    /// Skip the confirmation prompt, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct RepairReport {
    broker: u32,
    replicas: u32,
}

pub async fn waive_rebuild(WaiveRebuildArgs { id }: WaiveRebuildArgs, context: &Context) -> CliResult {
    let sentence = |replicas: &str| format!("Broker {id} no longer waits for {replicas}.\n");
    repair(request(id, BrokerRepair::WaiveRebuild), context, sentence).await
}

pub async fn release_replica(args: ReleaseReplicaArgs, context: &Context) -> CliResult {
    let ReleaseReplicaArgs { id, topic, partition, elect } = args;
    let kind = if elect { BrokerRepair::ElectReplicas } else { BrokerRepair::ReleaseReplicas };
    let verb = if elect { "Elected" } else { "Released" };
    let request = RepairBrokerRequest { topic, partition, ..request(id, kind) };
    repair(request, context, |replicas| format!("{verb} {replicas} on broker {id}.\n")).await
}

pub async fn remove_unknown_data(args: RemoveUnknownDataArgs, context: &Context) -> CliResult {
    let id = args.id;
    let question = format!("Delete the unknown replicas of broker {id} permanently? [y/N] ");
    if !args.yes && confirmation::is_possible() && !confirmation::ask(question).await? {
        return Err(CliError::failed("nothing was deleted"));
    }
    let sentence = |replicas: &str| format!("Deleted {replicas} on broker {id}.\n");
    repair(request(id, BrokerRepair::RemoveUnknownData), context, sentence).await
}

fn request(broker_id: u32, repair: BrokerRepair) -> RepairBrokerRequest {
    RepairBrokerRequest { broker_id, repair: repair.into(), ..RepairBrokerRequest::default() }
}

async fn repair(
    request: RepairBrokerRequest,
    context: &Context,
    sentence: impl Fn(&str) -> String,
) -> CliResult {
    let broker = request.broker_id;
    let is_release = matches!(request.repair(), BrokerRepair::ReleaseReplicas | BrokerRepair::ElectReplicas);
    let replicas = client::admin(context)?.repair_broker(request).await?;
    if is_release && replicas == 0 {
        return Err(CliError::new(
            Failure::NotFound,
            format!(
                "no such replica has halted on broker {broker}; `vltava cluster health` names those that have"
            ),
        ));
    }
    output::print(context.format, &RepairReport { broker, replicas }, |_| {
        sentence(&counted(replicas.into(), "replica"))
    })
}
