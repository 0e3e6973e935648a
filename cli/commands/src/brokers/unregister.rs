//! `vltava brokers unregister`.

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::{BrokerMetadata, BrokerState, MetadataResponse, TopicMetadata};

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output;

/// Forget a broker that left for good and holds nothing
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava brokers unregister 4
  vltava brokers unregister 4 --force

`vltava brokers decommission 4` first moves all replicas to other brokers, even if the machine is lost, \
and then unregisters the broker. To replace a machine, do not unregister it: start the new one with the \
same node.id and an empty disk, and it takes over the replicas.")]
pub struct UnregisterArgs {
    /// The broker's `node.id`
    id: u32,

    /// Unregister even if it holds replicas. Those partitions stay under-replicated until they are reassigned
    /// or a broker with this ID starts
    #[arg(long)]
    force: bool,
}

#[derive(Serialize)]
struct UnregisterReport {
    id: u32,
}

pub async fn run(args: UnregisterArgs, context: &Context) -> CliResult {
    if !args.force {
        check_is_empty(args.id, &client::metadata(context).await?)?;
    }
    client::admin(context)?.unregister_broker(args.id).await?;
    output::print(context.format, &UnregisterReport { id: args.id }, |view| {
        format!("Broker {} is forgotten.\n", view.id)
    })
}

/// Refuses to unregister a stopped broker that has replicas. The controller itself refuses a running or
/// unknown one.
fn check_is_empty(id: u32, metadata: &MetadataResponse) -> CliResult {
    const NAMES_MAX: usize = 5;
    let is_stopped = |broker: &BrokerMetadata| broker.node_id == id && broker.state() == BrokerState::Fenced;
    let has_replica =
        |topic: &&TopicMetadata| topic.partitions.iter().any(|partition| partition.replicas.contains(&id));
    let mut topics: Vec<&str> =
        metadata.topics.iter().filter(has_replica).map(|topic| topic.name.as_str()).collect();
    if topics.is_empty() || !metadata.brokers.iter().any(is_stopped) {
        return Ok(());
    }
    topics.sort_unstable();
    let more = match topics.len().saturating_sub(NAMES_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    topics.truncate(NAMES_MAX);
    Err(CliError::failed(format!(
        "broker {id} holds replicas of {}{more}: their partitions would be under-replicated\n  \
         to move them to other brokers and then unregister it: vltava brokers decommission {id}\n  \
         to replace its machine, start another one with node.id = {id} and an empty disk: it takes the replicas over\n  \
         to unregister it anyway: --force",
        topics.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::PartitionMetadata;

    use super::*;

    #[test]
    fn a_stopped_broker_with_replicas_is_not_forgotten_by_mistake() {
        let broker = |node_id, state: BrokerState| BrokerMetadata {
            node_id,
            state: state.into(),
            ..BrokerMetadata::default()
        };
        let topic = |name: String| TopicMetadata {
            name,
            partitions: vec![PartitionMetadata { replicas: vec![1, 4], ..PartitionMetadata::default() }],
            ..TopicMetadata::default()
        };
        let metadata = MetadataResponse {
            brokers: vec![
                broker(1, BrokerState::Active),
                broker(4, BrokerState::Fenced),
                broker(5, BrokerState::Fenced),
            ],
            topics: (0..7).map(|n| topic(format!("t{n}"))).collect(),
            ..MetadataResponse::default()
        };
        let error = check_is_empty(4, &metadata).unwrap_err().to_string();
        assert!(error.contains("t0, t1, t2, t3, t4 and 2 more") && error.contains("--force"), "{error}");
        for id in [1, 5, 9] {
            check_is_empty(id, &metadata).unwrap();
        }
    }
}
