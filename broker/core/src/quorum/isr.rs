//! Sends the shards' ISR proposals to the active controller in batches, and returns the responses.
//!
//! If a response is lost, the change is reported as failed. The partition's state machine proposes it again,
//! and the controller's compare-and-set makes that safe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tonic::Status;
use vltava_metadata::{Image, PartitionImage};
use vltava_model::{BrokerEpoch, ErrorCode, NodeId, TopicPartition};
use vltava_partition::IsrOutcome;
use vltava_proto::status;
use vltava_proto::v1::{AlterPartition, AlterPartitionResult, AlterPartitionsRequest, IsrMember};

use crate::shard::command::Command;
use crate::shard::convert::partition_state;
use crate::shard::proposal::Proposal;
use crate::state::BrokerState;

/// The most partitions in one request.
const PARTITIONS_PER_REQUEST: usize = 5_000;

/// A proposal may wait for one request before its own, and the state machine relies on no proposal being
/// executed more than ten seconds after it was made.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until all shards are gone.
pub async fn run(state: Arc<BrokerState>, mut proposals: mpsc::UnboundedReceiver<Proposal>) {
    let mut waiting = Vec::new();
    while proposals.recv_many(&mut waiting, PARTITIONS_PER_REQUEST).await > 0 {
        let batch: BTreeMap<TopicPartition, Proposal> =
            waiting.drain(..).map(|proposal| (proposal.partition, proposal)).collect();
        let before = state.image();
        let results = match tokio::time::timeout(CALL_TIMEOUT, call(&state, batch.values())).await {
            Ok(results) => results,
            Err(_) => {
                Err(status::status(ErrorCode::RequestTimedOut, "the controller did not answer in time"))
            }
        };
        if let Ok(results) = &results {
            log_handovers(&before, batch.values().zip(results));
            let applied = batch.values().zip(results).filter(|(_, result)| result.error.is_none());
            log_removals(state.node_id, &before, applied.map(|(proposal, _)| proposal));
        }
        deliver(batch, results).await;
    }
}

/// Replicas that the proposals of one request took out of ISRs.
#[derive(Default)]
struct Removals {
    partitions: Vec<TopicPartition>,
    nodes: BTreeSet<u32>,
}

impl Removals {
    fn add(&mut self, partition: TopicPartition, nodes: &[NodeId]) {
        self.partitions.push(partition);
        self.nodes.extend(nodes.iter().map(|node| node.get()));
    }

    /// The name of the first partition; `None` if nothing was removed.
    fn first(&self, image: &Image) -> Option<String> {
        let first = self.partitions.first()?;
        Some(format!("{}-{}", image.topic(first.topic)?.name, first.partition))
    }
}

/// One line stands for all partitions, because a power failure affects thousands at once.
fn log_handovers<'a>(
    before: &Image,
    results: impl Iterator<Item = (&'a Proposal, &'a AlterPartitionResult)>,
) {
    let mut handovers = Removals::default();
    for (proposal, _) in results.filter(|(_, result)| result.partition.is_some()) {
        if let [(successor, _)] = proposal.isr[..]
            && before.partition(proposal.partition).is_some_and(|known| !known.isr.contains(&successor))
        {
            handovers.add(proposal.partition, &[successor]);
        }
    }
    if let Some(first) = handovers.first(before) {
        tracing::info!(
            successors = ?handovers.nodes,
            partitions = handovers.partitions.len(),
            first,
            "handing over to replicas whose logs extend this broker's: this is normal after several brokers have failed"
        );
    }
}

/// Only the leader knows why an ISR shrinks. One line stands for all partitions: a stalled disk or link
/// affects thousands at once.
fn log_removals<'a>(local: NodeId, before: &Image, applied: impl Iterator<Item = &'a Proposal>) {
    let mut followers = Removals::default();
    let mut leader = Removals::default();
    for proposal in applied {
        let Some(partition) = before.partition(proposal.partition) else { continue };
        let is_removed = |node: &NodeId| proposal.isr.iter().all(|(member, _)| member != node);
        let removed: Vec<NodeId> = partition.isr.iter().copied().filter(is_removed).collect();
        if removed.contains(&local) {
            leader.add(proposal.partition, &removed);
        } else if !removed.is_empty() {
            followers.add(proposal.partition, &removed);
        }
    }
    if let Some(first) = followers.first(before) {
        tracing::info!(
            followers = ?followers.nodes,
            partitions = followers.partitions.len(),
            first,
            "shrinking the ISR: followers have stopped, stalled, lag too far, or have a far slower disk than the others"
        );
    }
    if let Some(first) = leader.first(before) {
        tracing::info!(
            partitions = leader.partitions.len(),
            first,
            "stepping down as leader: this broker's disk is full, stalled or far slower than the others, or too few followers keep up with it \
             (replica.stall.time.max.ms)"
        );
    }
}

async fn call(
    state: &BrokerState,
    batch: impl Iterator<Item = &Proposal>,
) -> Result<Vec<AlterPartitionResult>, Status> {
    let local = (state.node_id, state.broker_epoch());
    let partitions: Vec<_> = batch.map(|proposal| request(proposal, local)).collect();
    let request =
        AlterPartitionsRequest { broker_id: local.0.get(), broker_epoch: local.1.get(), partitions };
    let mut controller = state.controller.controller().await?;
    Ok(controller.alter_partitions(request).await?.into_inner().partitions)
}

/// `local` is this broker's current registration. A partition knows the one under which it was opened, and
/// the replica of a deleted topic stays open while its broker is decommissioned and taken back.
fn request(proposal: &Proposal, local: (NodeId, BrokerEpoch)) -> AlterPartition {
    let members = proposal.isr.iter().map(|member| if member.0 == local.0 { &local } else { member });
    AlterPartition {
        topic_id: proposal.partition.topic.to_wire(),
        partition: proposal.partition.partition.get(),
        leader_epoch: proposal.leader_epoch.get(),
        partition_epoch: proposal.partition_epoch.get(),
        new_isr: members.map(isr_member).collect(),
        ..AlterPartition::default()
    }
}

async fn deliver(
    batch: BTreeMap<TopicPartition, Proposal>,
    results: Result<Vec<AlterPartitionResult>, Status>,
) {
    let mut results = match results {
        Ok(results) => results.into_iter(),
        Err(status) => {
            let code = status::code_of(&status::detail_of(&status));
            tracing::debug!(%status, "ISR changes not recorded");
            for proposal in batch.into_values() {
                send_outcome(&proposal, IsrOutcome::Failed(code)).await;
            }
            return;
        }
    };
    for proposal in batch.into_values() {
        let outcome = results.next().map_or(IsrOutcome::Failed(ErrorCode::UnknownServerError), outcome);
        send_outcome(&proposal, outcome).await;
    }
}

async fn send_outcome(proposal: &Proposal, outcome: IsrOutcome) {
    let command = Command::IsrResponse { partition: proposal.partition, proposal: proposal.id, outcome };
    proposal.shard.send_waiting(command).await;
}

fn outcome(result: AlterPartitionResult) -> IsrOutcome {
    if let Some(error) = result.error {
        tracing::debug!(code = error.code, reason = error.message, "an ISR change is refused");
        return IsrOutcome::Failed(status::code_of(&error));
    }
    match result.partition.as_ref().map(PartitionImage::from_record) {
        Some(Ok((_, image))) => IsrOutcome::Applied(partition_state(&image)),
        Some(Err(_)) | None => IsrOutcome::Failed(ErrorCode::UnknownServerError),
    }
}

fn isr_member((node, epoch): &(NodeId, BrokerEpoch)) -> IsrMember {
    IsrMember { broker_id: node.get(), broker_epoch: epoch.get() }
}
