//! A broker reports that a replica is damaged, has started empty, was restored, or is ahead of its leader.
//!
//! A damaged replica does not count until it has started empty and caught up. While the partition has no
//! leader, it may be the only one with all records, so no other replica is elected cleanly in its place. A
//! report names the leader epoch that its sender knows: late and repeated reports find another epoch and
//! change nothing.

use vltava_metadata::{PartitionImage, record};
use vltava_model::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{
    MetadataRecord, ReplicaCondition, ReplicaReport, ReplicaReportResult, ReportReplicasRequest,
    ReportReplicasResponse,
};

use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View};
use crate::elections::LogDefect;

/// The longest description of a damage, in bytes: a record must stay small.
const DESCRIPTION_BYTES_MAX: usize = 500;

/// Records the condition of replicas; each report succeeds or fails by itself.
///
/// # Errors
/// STALE_BROKER_EPOCH; INVALID_REQUEST when a partition is named twice.
pub fn decide(
    view: &View,
    request: &ReportReplicasRequest,
) -> Result<Decision<ReportReplicasResponse>, Refusal> {
    let node = NodeId::new(request.broker_id);
    view.check_epoch(node, BrokerEpoch::new(request.broker_epoch))?;
    let mut seen = std::collections::BTreeSet::new();
    let mut records = Vec::new();
    let mut results = Vec::with_capacity(request.replicas.len());
    for report in &request.replicas {
        if !seen.insert((report.topic_id.clone(), report.partition)) {
            let what = format!("partition {} of a topic is named twice", report.partition);
            return Err(Refusal::new(ErrorCode::InvalidRequest, what));
        }
        let error = match apply_report(view, node, report) {
            Ok(record) => {
                records.extend(record);
                None
            }
            Err(refusal) => Some(refusal.into()),
        };
        results.push(ReplicaReportResult { error });
    }
    let mut decision = Decision { records, response: ReportReplicasResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

/// The record for a report, if it changes anything.
fn apply_report(
    view: &View,
    node: NodeId,
    report: &ReplicaReport,
) -> Result<Option<MetadataRecord>, Refusal> {
    let id = TopicId::from_slice(&report.topic_id)
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
    let of = TopicPartition::new(id, PartitionIndex::new(report.partition));
    let topic = view
        .image
        .stored_topic(id)
        .ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicId, format!("no topic has the id {id}")))?;
    let image = topic.partition(of.partition).filter(|image| image.has_replica(node)).ok_or_else(|| {
        let what = format!("broker {node} holds no replica of partition {of}");
        Refusal::new(ErrorCode::UnknownTopicOrPartition, what)
    })?;
    check_epoch(image, LeaderEpoch::new(report.leader_epoch))?;
    let rules = TopicRules::of(view, topic).elections();
    // A leader that lacks committed records has a reverted disk. Once other replicas have followed it, either history
    // may have acknowledged records, and an operator must choose.
    let is_refuted = report.condition() == ReplicaCondition::AheadOfLeader && image.isr.len() == 1;
    let deposed = image.leader.filter(|leader| is_refuted && *leader != node);
    let may_lead = |other: NodeId| Some(other) != deposed && view.may_lead(other, image);
    let change = view.change(image, rules, &may_lead);
    let change = match report.condition() {
        ReplicaCondition::Damaged => change.damaged(node, truncate(&report.what).into()),
        // Only a replica that is recorded as damaged can be emptied or restored.
        ReplicaCondition::BegunAnew | ReplicaCondition::Whole if !image.is_damaged(node) => return Ok(None),
        ReplicaCondition::BegunAnew => change.with_defect(node, LogDefect::Empty),
        ReplicaCondition::Whole => change.restored(node),
        ReplicaCondition::AheadOfLeader => match deposed {
            Some(leader) => change.with_defect(leader, LogDefect::Empty),
            None => return Ok(None),
        },
        ReplicaCondition::Chosen if image.leader == Some(node) => return Ok(None),
        ReplicaCondition::Chosen if may_lead(node) && !image.is_damaged(node) => change.choosing(node),
        ReplicaCondition::Chosen => {
            let what = format!("broker {node} cannot lead partition {of} now: see `vltava cluster health`");
            return Err(Refusal::new(ErrorCode::EligibleLeadersNotAvailable, what));
        }
        ReplicaCondition::Unspecified => {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "unknown condition of a replica"));
        }
    };
    Ok(change.build().map(|after| record::partition(of, &after)))
}

fn check_epoch(image: &PartitionImage, known: LeaderEpoch) -> Result<(), Refusal> {
    if known > image.leader_epoch {
        // Epochs come from committed records: a broker that knows greater ones has heard from a newer
        // controller.
        return Err(Refusal::new(
            ErrorCode::NotController,
            "the broker has newer metadata than this controller",
        ));
    }
    if known < image.leader_epoch {
        let what = format!("the leader epoch is {}, not {known}", image.leader_epoch);
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, what));
    }
    Ok(())
}

/// Truncates at a character boundary.
fn truncate(what: &str) -> &str {
    let mut end = what.len().min(DESCRIPTION_BYTES_MAX);
    while !what.is_char_boundary(end) {
        end -= 1;
    }
    &what[..end]
}
