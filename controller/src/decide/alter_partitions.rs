//! ISR changes proposed by leaders: compare-and-set on leader epoch and partition epoch.
//!
//! A leader that leaves itself out steps down: it can't lead, or it has no followers. The controller accepts
//! that if enough others are in sync and sent a heartbeat recently, so that a leader does not hand over to
//! replicas that died before it.
//!
//! A leader that names only a replica outside the ISR hands over to it: it has found that replica's log to contain its own,
//! and appends nothing until the proposal is decided.
//!
//! The change that brings the last awaited replica in sync also ends the partition's reassignment.
//!
//! A retried request, whose first response was lost, is answered from the state that it caused. Errors tell
//! the leader what to do: ask the new leader, refresh the partition, wait, or ask another controller.

use vltava_metadata::{BrokerState, LeaderRecovery, PartitionImage, record};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{
    BrokerEpoch, ErrorCode, LeaderEpoch, Level, NodeId, PartitionEpoch, PartitionIndex, TopicId,
    TopicPartition,
};
use vltava_proto::v1::{
    AlterPartition, AlterPartitionResult, AlterPartitionsRequest, AlterPartitionsResponse, MetadataRecord,
};

use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View, schema_topic_rules};
use crate::election_rules::ElectionRules;

/// Changes ISRs; each partition succeeds or fails by itself.
///
/// The response's stamp is left to the caller.
///
/// # Errors
/// STALE_BROKER_EPOCH when the leader has another registration, or is fenced; INVALID_REQUEST when a
/// partition is named twice.
pub fn decide(
    view: &View,
    request: &AlterPartitionsRequest,
) -> Result<Decision<AlterPartitionsResponse>, Refusal> {
    let node = NodeId::new(request.broker_id);
    view.check_epoch(node, BrokerEpoch::new(request.broker_epoch))?;
    let mut seen = std::collections::BTreeSet::new();
    let mut records = Vec::new();
    let mut partitions = Vec::with_capacity(request.partitions.len());
    for proposal in &request.partitions {
        if !seen.insert((proposal.topic_id.clone(), proposal.partition)) {
            let what = format!("partition {} of a topic is named twice", proposal.partition);
            return Err(Refusal::new(ErrorCode::InvalidRequest, what));
        }
        let result = alter(view, node, proposal);
        partitions.push(match result {
            Ok(altered) => {
                records.extend(schema_topic_rules::mark_unclean_election(
                    view,
                    altered.of,
                    &altered.partition,
                ));
                records.extend(altered.record);
                match altered.new_leader {
                    None => AlterPartitionResult {
                        partition: Some(altered.partition.to_record(altered.of)),
                        error: None,
                    },
                    Some(leader) => AlterPartitionResult {
                        partition: Some(altered.partition.to_record(altered.of)),
                        error: Some(new_leader_elected(leader).into()),
                    },
                }
            }
            Err(refusal) => AlterPartitionResult { partition: None, error: Some(refusal.into()) },
        });
    }
    Ok(Decision { records, response: AlterPartitionsResponse { partitions, stamp: None } })
}

/// Whether the leader has given up a partition with this request.
pub fn has_stepped_down(request: &AlterPartitionsRequest, response: &AlterPartitionsResponse) -> bool {
    request.partitions.iter().zip(&response.partitions).any(|(proposal, result)| {
        result.partition.is_some()
            && proposal.new_isr.iter().all(|member| member.broker_id != request.broker_id)
    })
}

struct AlterOutcome {
    of: TopicPartition,
    /// The state after the request.
    partition: PartitionImage,
    /// `None` if the change was made before.
    record: Option<MetadataRecord>,
    /// Set if the change elects another leader.
    new_leader: Option<NodeId>,
}

fn new_leader_elected(leader: NodeId) -> Refusal {
    Refusal::new(ErrorCode::NewLeaderElected, format!("the ISR was changed, and broker {leader} leads now"))
}

fn alter(view: &View, node: NodeId, proposal: &AlterPartition) -> Result<AlterOutcome, Refusal> {
    let id = TopicId::from_slice(&proposal.topic_id)
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
    let of = TopicPartition::new(id, PartitionIndex::new(proposal.partition));
    let topic = view
        .image
        .stored_topic(id)
        .ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicId, format!("no topic has the id {id}")))?;
    let image = topic.partition(of.partition).ok_or_else(|| {
        Refusal::new(ErrorCode::UnknownTopicOrPartition, format!("partition {of} does not exist"))
    })?;
    let isr: Vec<_> = proposal.new_isr.iter().map(|member| NodeId::new(member.broker_id)).collect();
    let recovery = LeaderRecovery::from_number(proposal.leader_recovery)
        .map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))?;
    if check_epochs(image, node, proposal, &isr, recovery)? == EpochMatch::AlreadyApplied {
        let partition = PartitionImage::clone(image);
        return Ok(AlterOutcome { of, partition, record: None, new_leader: None });
    }
    let rules = TopicRules::of(view, topic).elections();
    check_members(image, &isr)?;
    let successor = match isr[..] {
        [only] if !image.isr.contains(&only) => Some(only),
        _ => None,
    };
    match successor {
        Some(successor) => check_handover(view, image, successor)?,
        None if isr.contains(&node) => check_recovery(image, &isr, recovery)?,
        None => check_step_down(view, image, rules, &isr, recovery)?,
    }
    check_eligible(view, image, node, proposal)?;

    let may_lead = |other: NodeId| view.may_lead(other, image);
    let change = view.change(image, rules, &may_lead);
    let after = if let Some(successor) = successor {
        change.handing_over(successor).build()
    } else {
        // A leader that shuts down hands over as soon as another replica is in sync.
        let others: Vec<_> = isr.iter().copied().filter(|member| may_lead(*member)).collect();
        let target = if others.is_empty() { isr } else { others };
        change.with_isr(in_order(image, &target)).with_recovery(recovery).build()
    };
    let Some(after) = after else {
        let partition = PartitionImage::clone(image);
        return Ok(AlterOutcome { of, partition, record: None, new_leader: None });
    };
    let new_leader = after.leader.filter(|leader| *leader != node);
    let record = Some(record::partition(of, &after));
    Ok(AlterOutcome { of, partition: after, record, new_leader })
}

/// Members that are in the ISR stay in their order; new ones follow in the order of the assignment.
fn in_order(image: &PartitionImage, isr: &[NodeId]) -> Vec<NodeId> {
    let stay = image.isr.iter().filter(|member| isr.contains(member));
    let join = image.replicas.iter().filter(|member| isr.contains(member) && !image.isr.contains(member));
    stay.chain(join).copied().collect()
}

#[derive(PartialEq, Eq)]
enum EpochMatch {
    Current,
    AlreadyApplied,
}

/// Compares the epochs that the leader knows with the partition's.
fn check_epochs(
    image: &PartitionImage,
    node: NodeId,
    proposal: &AlterPartition,
    isr: &[NodeId],
    recovery: LeaderRecovery,
) -> Result<EpochMatch, Refusal> {
    let leader_epoch = LeaderEpoch::new(proposal.leader_epoch);
    let partition_epoch = PartitionEpoch::new(proposal.partition_epoch);
    if leader_epoch > image.leader_epoch || partition_epoch > image.partition_epoch {
        // Epochs come from committed records: a broker that knows greater ones has heard from a newer
        // controller.
        return Err(Refusal::new(
            ErrorCode::NotController,
            "the broker has newer metadata than this controller",
        ));
    }
    if leader_epoch < image.leader_epoch {
        return Err(Refusal::new(
            ErrorCode::FencedLeaderEpoch,
            format!("the leader epoch is {}, not {leader_epoch}", image.leader_epoch),
        ));
    }
    if image.leader != Some(node) {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("broker {node} does not lead the partition"),
        ));
    }
    if partition_epoch == image.partition_epoch || seeded(SeededBug::IgnoresPartitionEpoch) {
        return Ok(EpochMatch::Current);
    }
    let same_members = isr.len() == image.isr.len() && isr.iter().all(|member| image.isr.contains(member));
    let is_retry = same_members && !seeded(SeededBug::RefusesRepeatedChange);
    if is_retry && recovery == image.leader_recovery {
        return Ok(EpochMatch::AlreadyApplied);
    }
    Err(Refusal::new(
        ErrorCode::InvalidUpdateVersion,
        format!("the partition epoch is {}, not {partition_epoch}", image.partition_epoch),
    ))
}

/// Checks that the new ISR is a non-empty set of the partition's replicas.
fn check_members(image: &PartitionImage, isr: &[NodeId]) -> Result<(), Refusal> {
    if isr.is_empty() {
        return Err(invalid("the proposed ISR is empty"));
    }
    if let Some(non_replica) = isr.iter().find(|member| !image.has_replica(**member)) {
        return Err(invalid(format!("broker {non_replica} holds no replica of the partition")));
    }
    if let Some(duplicate) = isr.iter().enumerate().find(|(i, member)| isr[..*i].contains(member)) {
        return Err(invalid(format!("broker {} is named twice", duplicate.1)));
    }
    Ok(())
}

/// Checks that the leader's recovery state is possible.
fn check_recovery(image: &PartitionImage, isr: &[NodeId], recovery: LeaderRecovery) -> Result<(), Refusal> {
    if recovery == LeaderRecovery::Recovering && image.leader_recovery == LeaderRecovery::Recovered {
        return Err(invalid("the leader has recovered already"));
    }
    if recovery == LeaderRecovery::Recovering && isr.len() > 1 {
        return Err(invalid("a recovering leader must be the only member of the ISR"));
    }
    Ok(())
}

fn check_handover(view: &View, image: &PartitionImage, successor: NodeId) -> Result<(), Refusal> {
    if view.image.level() < Level::LEADER_HANDOVER || image.leader_recovery == LeaderRecovery::Recovering {
        return Err(ineligible_replica(format!("broker {successor} is not in sync")));
    }
    check_alive(view, successor)
}

fn check_alive(view: &View, node: NodeId) -> Result<(), Refusal> {
    match view.liveness.has_recent_heartbeat(node, view.now) {
        true => Ok(()),
        false => Err(ineligible_replica(format!("broker {node} has sent no recent heartbeat"))),
    }
}

/// Checks that a leader may step down for this ISR: its members are enough to commit more, and they seem alive.
/// As in any other change, those that join have all committed records.
fn check_step_down(
    view: &View,
    image: &PartitionImage,
    rules: ElectionRules,
    isr: &[NodeId],
    recovery: LeaderRecovery,
) -> Result<(), Refusal> {
    if recovery != image.leader_recovery {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "a leader that steps down can't change the recovery state",
        ));
    }
    if !rules.is_enough(isr, image.effective_replica_count(), &view.racks_for(rules, isr)) {
        return Err(ineligible_replica(format!(
            "the leader can't step down with only {} other in-sync replicas: they do not satisfy \
             min.insync.replicas and min.insync.racks",
            isr.len()
        )));
    }
    if !isr.iter().any(|member| image.isr.contains(member)) {
        return Err(ineligible_replica("none of the leader's successors is in sync".to_owned()));
    }
    isr.iter().try_for_each(|member| check_alive(view, *member))
}

/// Checks that every member may be in an ISR: not fenced or shutting down, and still under the registration
/// that the leader saw, since a broker that registered again may have lost its disk. The leader itself may be
/// shutting down while no other replica is in sync.
fn check_eligible(
    view: &View,
    image: &PartitionImage,
    node: NodeId,
    proposal: &AlterPartition,
) -> Result<(), Refusal> {
    for member in &proposal.new_isr {
        let id = NodeId::new(member.broker_id);
        let ineligible = |why: &str| {
            Err(Refusal::new(ErrorCode::IneligibleReplica, format!("broker {id} cannot be in sync: {why}")))
        };
        let Some(broker) = view.image.broker(id) else { return ineligible("it is not registered") };
        let seen = BrokerEpoch::new(member.broker_epoch);
        if broker.broker_epoch != seen && !seeded(SeededBug::AdmitsOldRegistrations) {
            return ineligible("it has registered again since the leader saw its broker epoch");
        }
        if !broker.serves_directory(image.directory_of(id)) {
            return ineligible("its directory failed");
        }
        if image.is_damaged(id) {
            return ineligible("it is corrupted");
        }
        match broker.state {
            BrokerState::Active => {}
            BrokerState::ShuttingDown if id == node => {}
            BrokerState::Fenced if seeded(SeededBug::AdmitsFencedMembers) => {}
            BrokerState::Fenced => return ineligible("it is fenced"),
            BrokerState::ShuttingDown => return ineligible("it is shutting down"),
        }
    }
    Ok(())
}

fn invalid(what: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what)
}

fn ineligible_replica(what: String) -> Refusal {
    Refusal::new(ErrorCode::IneligibleReplica, what)
}
