//! Elections requested by an administrator: of the preferred replica, or, at the price of lost records, of
//! any live one.

use std::collections::BTreeSet;

use vltava_metadata::{PartitionImage, TopicImage, record};
use vltava_model::{ErrorCode, NodeId, PartitionIndex};
use vltava_proto::v1::{
    ElectLeadersRequest, ElectLeadersResponse, ElectionResult, ElectionType, MetadataRecord, NamedPartition,
};

use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View};
use crate::election_rules::{ElectionRules, UncleanElection};

/// Elects leaders; each partition succeeds or fails by itself. A request for all partitions reports only
/// those that need an election.
///
/// # Errors
/// INVALID_REQUEST for an unknown kind of election.
pub fn decide(view: &View, request: &ElectLeadersRequest) -> Result<Decision<ElectLeadersResponse>, Refusal> {
    let kind = ElectionType::try_from(request.r#type)
        .map_err(|_| Refusal::new(ErrorCode::InvalidRequest, "unknown kind of election"))?;
    let mut records = Vec::new();
    let mut results = Vec::new();
    if request.partitions.is_empty() {
        for (named, elected) in elect_all(view, kind) {
            results.push(result(named, elected, &mut records));
        }
    }
    let mut seen = BTreeSet::new();
    for named in &request.partitions {
        let elected = match seen.insert((&named.topic, named.partition)) {
            true => elect_named(view, kind, named),
            false => Err(Refusal::new(ErrorCode::InvalidRequest, "the partition is named twice")),
        };
        results.push(result(named.clone(), elected, &mut records));
    }
    let mut decision = Decision { records, response: ElectLeadersResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

type Election = (MetadataRecord, NodeId);

fn result(
    partition: NamedPartition,
    elected: Result<Election, Refusal>,
    records: &mut Vec<MetadataRecord>,
) -> ElectionResult {
    let partition = Some(partition);
    match elected {
        Ok((record, leader)) => {
            records.push(record);
            ElectionResult { partition, leader: Some(leader.get()), error: None }
        }
        Err(refusal) => ElectionResult { partition, leader: None, error: Some(refusal.into()) },
    }
}

/// Every partition in which that kind of election could change something.
fn elect_all(view: &View, kind: ElectionType) -> Vec<(NamedPartition, Result<Election, Refusal>)> {
    let candidates: Vec<_> = match kind {
        ElectionType::Preferred => {
            view.image.imbalanced_partitions().chain(view.image.leaderless_partitions()).collect()
        }
        ElectionType::Unclean => view.image.leaderless_partitions().collect(),
    };
    let elect_one = |of: vltava_model::TopicPartition| {
        let topic = view.image.topic(of.topic).expect("indexed partitions have a topic");
        let image = topic.partition(of.partition).expect("indexed partitions exist");
        let named = NamedPartition { topic: topic.name.to_string(), partition: of.partition.get() };
        (named, elect(view, kind, topic, of.partition, image))
    };
    candidates.into_iter().map(elect_one).collect()
}

fn elect_named(view: &View, kind: ElectionType, named: &NamedPartition) -> Result<Election, Refusal> {
    let (topic, index, image) = view.partition_named(named)?;
    elect(view, kind, topic, index, image)
}

fn elect(
    view: &View,
    kind: ElectionType,
    topic: &TopicImage,
    index: PartitionIndex,
    image: &PartitionImage,
) -> Result<Election, Refusal> {
    let rules = TopicRules::of(view, topic).elections();
    let may_lead = |node: NodeId| view.may_lead(node, image);
    let change = match (kind, image.leader) {
        (ElectionType::Preferred, leader) => {
            let preferred = view.image.preferred_leader(rules.preferred_racks, image);
            if leader.is_some() && leader == preferred {
                return Err(not_needed("the preferred replica leads"));
            }
            if let Some(drained) = preferred.filter(|node| view.is_drained(*node)) {
                let what = format!(
                    "the preferred replica is on broker {drained}, which is drained: `vltava brokers drain {drained} --undo`"
                );
                return Err(Refusal::new(ErrorCode::PreferredLeaderNotAvailable, what));
            }
            if !preferred.is_some_and(|node| image.isr.contains(&node) && may_lead(node)) {
                return Err(Refusal::new(
                    ErrorCode::PreferredLeaderNotAvailable,
                    "The preferred leader was not available: the preferred replica is not in sync, or may not lead now",
                ));
            }
            view.change(image, rules, &may_lead).preferring(preferred)
        }
        (ElectionType::Unclean, Some(leader)) => return Err(not_needed(&format!("broker {leader} leads"))),
        (ElectionType::Unclean, None) => {
            let rules = ElectionRules { unclean: UncleanElection::Forced, ..rules };
            view.change(image, rules, &may_lead)
        }
    };
    let after = change.build().and_then(|after| after.leader.map(|leader| (after, leader)));
    match after {
        Some((after, leader)) => Ok((record::partition(topic.topic_partition(index), &after), leader)),
        None => Err(Refusal::new(
            ErrorCode::EligibleLeadersNotAvailable,
            "Eligible topic partition leaders are not available: no replica may lead now",
        )),
    }
}

fn not_needed(why: &str) -> Refusal {
    let what = format!("Leader election not needed for topic partition: {why}");
    Refusal::new(ErrorCode::ElectionNotNeeded, what)
}
