//! Starts or cancels partition reassignments (KIP-455).
//!
//! This only starts a reassignment. The ISR change that brings the last replica in sync completes it, in the
//! same record. All state is in the partition's record, so a reassignment survives the failure of any
//! controller or broker. A request for a partition that is being reassigned replaces its target.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_metadata::{BrokerState, PartitionImage, TopicImage, record};
use vltava_model::{ErrorCode, NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{
    MetadataRecord, NamedPartition, PartitionReassignment, ReassignPartitionsRequest,
    ReassignPartitionsResponse, ReassignmentResult, ReplicaAssignment,
};

use super::create_topics::{check_brokers, only_directory};
use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View, rack_rules};
use crate::election_rules::ElectionRules;
use crate::placement::CordonedBrokers;
use crate::reassignment;

/// How many reassignments in progress an error message names.
const NAMES_SHOWN: usize = 3;

/// Reassigns partitions; each succeeds or fails by itself.
///
/// # Errors
///  POLICY_VIOLATION beyond the limit of one
/// request; REASSIGNMENT_IN_PROGRESS when `alone` is set and other manual reassignments are in progress.
pub fn decide(
    view: &View,
    request: &ReassignPartitionsRequest,
) -> Result<Decision<ReassignPartitionsResponse>, Refusal> {
    let limit = view.settings.max_partitions_per_request;
    if request.partitions.len() > limit as usize {
        let what = format!("a request can reassign at most {limit} partitions: send the rest in another one");
        return Err(Refusal::new(ErrorCode::PolicyViolation, what));
    }
    let mut reassigner = Reassigner::new(view, request);
    if request.alone {
        reassigner.check_alone()?;
    }
    let mut seen = BTreeSet::new();
    let mut records = Vec::new();
    let mut results = Vec::with_capacity(request.partitions.len());
    for wanted in &request.partitions {
        let named = wanted.partition.clone().unwrap_or_default();
        let reassigned = match seen.insert((named.topic.clone(), named.partition)) {
            true => reassigner.reassign(&named, wanted),
            false => Err(Refusal::new(ErrorCode::InvalidRequest, "the partition is named twice")),
        };
        let error = reassigned.map(|record| records.extend(record)).err();
        results.push(ReassignmentResult { partition: Some(named), error: error.map(Into::into) });
    }
    if request.validate_only {
        records.clear();
    }
    let mut decision =
        Decision { records, response: ReassignPartitionsResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

/// The records that cancel all reassignments of a topic.
pub(super) fn cancel_all(view: &View, topic: &TopicImage) -> Vec<MetadataRecord> {
    let rules = TopicRules::of(view, topic).elections();
    let cancel = |(index, image): (PartitionIndex, &Arc<PartitionImage>)| {
        let cancelled = reassignment::towards(image, &image.original().collect::<Vec<_>>(), |_| None);
        let after = with_replicas(view, image, rules, cancelled)?;
        Some(record::partition(topic.topic_partition(index), &after))
    };
    topic.partitions().filter(|(_, image)| image.is_reassigning()).filter_map(cancel).collect()
}

/// The partitions whose automatic moves a request cancels.
pub fn cancelled_repairs(
    view: &View,
    request: &ReassignPartitionsRequest,
) -> impl Iterator<Item = TopicPartition> {
    let cancellations = request.partitions.iter().filter(|it| it.target.is_none() && !request.validate_only);
    cancellations.filter_map(|wanted| {
        let (topic, index, image) = view.partition_named(wanted.partition.as_ref()?).ok()?;
        image.repair.map(|_| topic.topic_partition(index))
    })
}

/// The partition's next state with the replicas of `reassigned`; `None` if nothing changes.
pub(super) fn with_replicas(
    view: &View,
    image: &PartitionImage,
    rules: ElectionRules,
    reassigned: PartitionImage,
) -> Option<PartitionImage> {
    let may_lead = |node: NodeId| view.may_lead(node, image);
    view.change(image, rules, &may_lead).reassigned(reassigned).build()
}

/// The state shared by all partitions of a request.
struct Reassigner<'a> {
    view: &'a View<'a>,
    request: &'a ReassignPartitionsRequest,
    cordoned: BTreeSet<NodeId>,
    available_racks: BTreeSet<&'a str>,
    /// Cached for the last partition's topic: requests name one topic after the other.
    rules: Option<(TopicId, ElectionRules<'a>)>,
}

impl<'a> Reassigner<'a> {
    fn new(view: &'a View<'a>, request: &'a ReassignPartitionsRequest) -> Self {
        let brokers = view.image.brokers().map(|broker| broker.node_id);
        let cordoned = brokers.filter(|node| view.image.is_cordoned(*node)).collect();
        Self { view, request, cordoned, available_racks: rack_rules::available_racks(view), rules: None }
    }

    fn rules_of(&mut self, topic: &'a TopicImage) -> ElectionRules<'a> {
        match self.rules {
            Some((known, rules)) if known == topic.id => rules,
            _ => {
                let rules = TopicRules::of(self.view, topic).elections();
                self.rules = Some((topic.id, rules));
                rules
            }
        }
    }

    /// Refuses while a partition is being reassigned manually that the request does not name.
    fn check_alone(&self) -> Result<(), Refusal> {
        let view = self.view;
        let named = |wanted: &PartitionReassignment| {
            let named = wanted.partition.as_ref()?;
            let topic = view.image.topic_named(&named.topic)?;
            Some(topic.topic_partition(PartitionIndex::new(named.partition)))
        };
        let requested: BTreeSet<TopicPartition> = self.request.partitions.iter().filter_map(named).collect();
        let mut others: Vec<_> = view.image.reassigning_partitions().collect();
        others.retain(|of| {
            !requested.contains(of) && view.image.partition(*of).is_some_and(|it| it.repair.is_none())
        });
        if others.is_empty() {
            return Ok(());
        }
        let is_being_removed = |node: &NodeId| {
            let removes_node = |of: &TopicPartition| {
                view.image.partition(*of).is_some_and(|image| image.removing.contains(node))
            };
            others.iter().any(removes_node)
        };
        let count = match others.len() {
            1 => "1 partition".to_owned(),
            count => format!("{count} partitions"),
        };
        let (what, cancel) = match self.cordoned.iter().copied().find(is_being_removed) {
            Some(node) => (
                format!("the decommission of broker {node} ({count})"),
                format!("vltava brokers decommission {node} --cancel"),
            ),
            None => {
                let name = |of: &TopicPartition| {
                    Some(format!("{}-{}", view.image.topic(of.topic)?.name, of.partition))
                };
                let names: Vec<String> = others.iter().take(NAMES_SHOWN).filter_map(name).collect();
                let more = match others.len().saturating_sub(NAMES_SHOWN) {
                    0 => String::new(),
                    more => format!(" and {more} more"),
                };
                (
                    format!("a move of {count} ({}{more})", names.join(", ")),
                    "vltava topics reassign --cancel".to_owned(),
                )
            }
        };
        let what = format!(
            "{what} is in progress: wait for it with `vltava topics reassign --list --wait`, or cancel it \
             with `{cancel}`"
        );
        Err(Refusal::new(ErrorCode::ReassignmentInProgress, what))
    }

    /// The record that reassigns a partition; `None` if that is in progress or complete already.
    fn reassign(
        &mut self,
        named: &NamedPartition,
        wanted: &PartitionReassignment,
    ) -> Result<Option<MetadataRecord>, Refusal> {
        let view = self.view;
        let (topic, index, image) = view.partition_named(named)?;
        let target = match &wanted.target {
            Some(target) => self.check(image, target)?,
            None if image.is_reassigning() => image.original().collect(),
            None => {
                let what =
                    "No partition reassignment is in progress for this partition: there is nothing to cancel";
                return Err(Refusal::new(ErrorCode::NoReassignmentInProgress, what));
            }
        };
        let rules = self.rules_of(topic);
        if wanted.target.is_some() {
            rack_rules::check_reassignment(view, rules, image, &target)?;
        }
        let mut reassigned = reassignment::towards(image, &target, |node| only_directory(view, node));
        // Growth would undo an administrator's choice of fewer replicas at once, such as the cancellation of its copy.
        reassigned.is_growing &= target.len() >= image.target().count();
        // A cancellation, or a mere reordering as by a drain, does not choose the partition's brokers.
        let has_other_brokers = BTreeSet::from_iter(image.target()) != target.iter().copied().collect();
        let adopts_repair = image.repair.is_some() && image.target().eq(target.iter().copied());
        if wanted.target.is_some() && (has_other_brokers || adopts_repair) {
            reassigned.repair = None;
            reassigned.has_pinned_racks = view.image.could_span_more_racks(&target, &self.available_racks);
        }
        let after = with_replicas(view, image, rules, reassigned);
        Ok(after.map(|after| record::partition(topic.topic_partition(index), &after)))
    }

    /// Checks a partition's target brokers. Those that have a replica already may be down: the reassignment
    /// then waits for them. Unless `min.insync.racks` forbids it, all may be in one rack: an operator who
    /// names brokers by hand may intend it.
    fn check(&self, image: &PartitionImage, target: &ReplicaAssignment) -> Result<Vec<NodeId>, Refusal> {
        let view = self.view;
        let target = check_brokers(view, target)?;
        for node in &target {
            match view.image.broker(*node).map(|broker| broker.state) {
                Some(BrokerState::Fenced) if !image.has_replica(*node) => {
                    return Err(invalid(format!("broker {node} is down: start it, or name another one")));
                }
                Some(BrokerState::ShuttingDown) if !image.has_replica(*node) => {
                    return Err(invalid(format!("broker {node} is shutting down: name another one")));
                }
                Some(_) if !image.has_replica(*node) && self.cordoned.contains(node) => {
                    return Err(invalid(format!("{}: name another one", CordonedBrokers(vec![*node]))));
                }
                Some(_) | None => {}
            }
        }
        let original_count = image.original().count();
        if target.len() < original_count && !self.request.allow_fewer_replicas {
            let what = format!(
                "the partition has {original_count} replicas and would have {}: name as many brokers, or allow fewer replicas",
                target.len()
            );
            return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, what));
        }
        Ok(target)
    }
}

fn invalid(what: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidReplicaAssignment, what)
}
