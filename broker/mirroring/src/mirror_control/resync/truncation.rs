//! Prepares the truncation of a stopped primary: finds the cuts, saves the surplus, and moves the groups back.
//!
//! None of this removes a record. The cuts take effect with the transition that makes the topic follow.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use vltava_broker_core::requests::{Operation, Resource, authorise, may, target};
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_metadata::{BrokerState as RegistrationState, TopicImage};
use vltava_mirror::resync::{Obstacle, PartitionSurvey, check_ends, surplus, surplus_topic_name};
use vltava_model::{ErrorCode, NodeId, Offset, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::cut_step_request::Step;
use vltava_proto::v1::{GroupRewind, LogCut, MirrorTopicChange, MirroredTopicRecord};

use super::RETRY_TIMEOUT;
use super::cut_steps;
use super::surplus_topic::SurplusTopic;
use super::{Candidate, Resync, lost_results};
use crate::mirror_control::source::SourceEnds;
use crate::mirror_control::view::{blocked, partition_offset};

/// Partitions that are inspected at once. Each may read a segment.
const CONCURRENT_SURVEYS: usize = 4;

#[derive(Debug, thiserror::Error)]
pub(super) enum TruncationError {
    /// The topic is copied again.
    #[error(transparent)]
    Impossible(#[from] Obstacle),
    /// The topic is left as it is.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// The partitions that a plan truncates.
pub(super) fn cuts(plan: &MirrorTopicChange, source_version: u64) -> Vec<LogCut> {
    let ranges = if plan.cut_ends.is_empty() { Vec::new() } else { surplus(&plan.ends, &plan.cut_ends) };
    let cuts = ranges.iter().map(|it| LogCut {
        partition: it.partition,
        offset: it.start,
        source_version,
        leader_epoch: 0,
    });
    cuts.collect()
}

impl Resync<'_> {
    /// Turns the plan of a replacement into that of a truncation.
    pub(super) async fn plan_truncation(
        &self,
        topic: &TopicImage,
        cutover: Option<&MirroredTopicRecord>,
        plan: &MirrorTopicChange,
        source_starts: &SourceEnds,
    ) -> Result<MirrorTopicChange, TruncationError> {
        let state = &self.control.state;
        let cutover = cutover.ok_or(Obstacle::NoCutover)?;
        check_ends(&plan.ends, &cutover.ends)?;
        if !plan.missing.is_empty() {
            return Err(Obstacle::Incomplete.into());
        }
        // Clients may have written between that cut and the cutover's ends.
        let record = self.view.image.mirrors().topic(topic.id);
        if record
            .is_some_and(|it| it.truncations.all().iter().any(|cut| cut.source_version == cutover.version))
        {
            return Err(Obstacle::Reopened.into());
        }
        let starts = source_starts.of_name(&topic.name)?;
        let mut cut_ends = plan.ends.clone();
        for ranges in surplus(&plan.ends, &cutover.ends).chunks(CONCURRENT_SURVEYS) {
            let mut surveys = Vec::new();
            for range in ranges {
                let partition = topic.topic_partition(PartitionIndex::new(range.partition));
                let source_start = *starts.get(range.partition as usize).ok_or(Obstacle::Grown)?;
                surveys.push(
                    Retry::within(RETRY_TIMEOUT)
                        .run(move || survey(state, partition, range.start, source_start)),
                );
            }
            for (range, survey) in ranges.iter().zip(try_join_all(surveys).await?) {
                cut_ends[range.partition as usize] = survey.cut_end()?;
            }
        }
        Ok(MirrorTopicChange { is_replaced: false, cut_ends, ..plan.clone() })
    }

    /// Fails unless the caller may create that topic and read the original.
    pub(super) fn name_surplus_topic(
        &self,
        topic: &TopicImage,
        cutover: &MirroredTopicRecord,
        ends: &[u64],
    ) -> Result<String, Refusal> {
        let surplus_topic = surplus_topic_name(&topic.name, topic.id, cutover.version, ends);
        // The new topic has other ACLs than the one whose records it gets.
        authorise(self.caller, Operation::Read, &Resource::Topic(&topic.name))?;
        if !may(self.caller, Operation::Create, &Resource::Cluster) {
            authorise(self.caller, Operation::Create, &Resource::Topic(&surplus_topic))?;
        }
        Ok(surplus_topic)
    }

    /// Drops the topics whose surplus could not be saved.
    pub(super) async fn save_surpluses(&mut self, candidates: &[Candidate]) {
        let by_name: BTreeMap<_, _> = candidates.iter().map(|it| (&it.name, it)).collect();
        for plan in std::mem::take(&mut self.change.topics) {
            if let Some(Candidate { local: Some(original), saved, .. }) = by_name.get(&plan.name)
                && !plan.surplus_topic.is_empty()
            {
                let name = &plan.surplus_topic;
                let ranges = saved.clone();
                let topic = SurplusTopic { state: &self.control.state, name, original, ranges };
                let replicas = match topic.save(self.caller, &self.request.name).await {
                    Ok(saved) => saved.replication_factor(),
                    Err(refusal) => {
                        let cause = refusal.message;
                        self.block(
                            &plan.name,
                            &format!("it is not truncated, because the records that exist only here could not be saved in {name}: {cause}"),
                        );
                        continue;
                    }
                };
                let wanted = original.replication_factor();
                if replicas < wanted {
                    self.change.warnings.push(format!(
                        "topic {name} has a replication factor of {replicas} instead of {wanted}, because too few brokers are \
                         registered: add a broker, and run `vltava topics alter {name} --replication-factor {wanted}`"
                    ));
                }
            }
            self.change.topics.push(plan);
        }
    }

    /// Resets the schedules that deliver to truncated or replaced topics, and the queues of the replaced ones.
    pub(super) async fn reset_lost_results(&self) -> Result<(), Refusal> {
        let mut changed = BTreeSet::new();
        let mut request = GroupRewind::default();
        for plan in self.change.topics.iter().filter(|plan| plan.is_replaced || !plan.cut_ends.is_empty()) {
            changed.insert(plan.name.clone());
            if let Some(topic) = self.view.image.topic_named(&plan.name).filter(|_| plan.is_replaced) {
                // Its own groups need no rewind, because the replacement has another id.
                request
                    .ends
                    .push(partition_offset(topic.topic_partition(PartitionIndex::new(0)), Offset::MAX.get()));
            }
        }
        if !request.ends.is_empty() {
            Retry::within(RETRY_TIMEOUT).run(|| rewind(&self.control.state, &request)).await?;
        }
        let replaced = self.planned(true);
        let kept =
            self.view.filter(|topic| topic.record.state.is_read_only() && !replaced.contains(topic.name()));
        lost_results::reset_schedules(&self.control.schedules, kept, &changed).await
    }

    /// Progress in writable topics is not reset, so it would outlast the results that this resync removes.
    pub(super) fn warn_about_writable_inputs(&mut self) {
        let state = &self.control.state;
        let image = &self.view.image;
        let planned: BTreeSet<_> = self.change.topics.iter().map(|plan| plan.name.as_str()).collect();
        let mut targets = BTreeSet::new();
        let mut may_omit_queue = false;
        for topic in image.stored_topics().filter(|topic| !topic.is_deleted() && !topic.is_internal) {
            if !planned.contains(&*topic.name) && !image.mirrors().is_read_only(topic.id) {
                may_omit_queue = self.is_explicit() || !self.change.blockers.is_empty();
                targets
                    .extend(state.topic_config(topic.id).delivery.as_ref().map(|it| it.target.to_string()));
            }
        }
        for plan in self.change.topics.iter().filter(|plan| plan.is_replaced || !plan.cut_ends.is_empty()) {
            let takes_dead_letters =
                image.topic_named(&plan.name).is_some_and(|it| state.topic_config(it.id).takes_dead_letters);
            if targets.contains(&plan.name) || (takes_dead_letters && may_omit_queue) {
                self.change.warnings.push(format!(
                    "topic {} loses dead letters or scheduled deliveries: resync the topics they came from in the same command, or a \
                     failover skips that work until the source's results are copied",
                    plan.name
                ));
            }
        }
    }

    /// Drops the topics that a consumer group still reads: its members would keep their positions beyond the cut.
    pub(super) async fn rewind_groups(
        &mut self,
        candidates: &mut Vec<Candidate>,
        dry_run: bool,
    ) -> Result<(), Refusal> {
        let mut request = GroupRewind { ends: Vec::new(), dry_run };
        for plan in &self.change.topics {
            let Some(topic) = self.view.image.topic_named(&plan.name) else { continue };
            for cut in cuts(plan, 0) {
                request.ends.push(partition_offset(
                    topic.topic_partition(PartitionIndex::new(cut.partition)),
                    cut.offset,
                ));
            }
        }
        if request.ends.is_empty() {
            return Ok(());
        }
        // A client would retry the original error for its whole timeout.
        let readers = Retry::within(RETRY_TIMEOUT)
            .run(|| rewind(&self.control.state, &request))
            .await
            .map_err(|it| blocked(it.message))?;
        self.change.topics.retain(|plan| !readers.contains_key(&plan.name));
        candidates.retain(|candidate| !readers.contains_key(&candidate.name));
        for (topic, group) in readers {
            let is_visible = may(self.caller, Operation::Describe, &Resource::Group(&group));
            let group = if is_visible { format!("group {group}") } else { "a group".to_owned() };
            self.block(&topic, &format!(
                "{group} still reads it here, and could skip records after the cut: stop its consumers, or wait \
                 for their sessions to expire, and repeat the command"
            ));
        }
        Ok(())
    }
}

async fn survey(
    state: &BrokerState,
    partition: TopicPartition,
    common_end: u64,
    source_start: u64,
) -> Result<PartitionSurvey, Refusal> {
    let image = state.image();
    let no_leader = || target::explain(state, partition, ErrorCode::LeaderNotAvailable);
    let assignment = image.partition(partition).ok_or_else(no_leader)?;
    let mut leader = None;
    let mut replicas = Vec::new();
    for node in &assignment.replicas {
        let mut limits = None;
        if image.broker(*node).is_some_and(|broker| broker.state != RegistrationState::Fenced) {
            limits = cut_steps::request(state, *node, Step::Inspect(partition_offset(partition, common_end)))
                .await?
                .limits;
        }
        if assignment.leader == Some(*node) {
            leader = limits.and_then(|limits| limits.leader);
        }
        replicas.push(limits);
    }
    let config = state.topic_config(partition.topic);
    let has_cleaner = config.cleanup.compact || config.delivery.is_some();
    Ok(PartitionSurvey {
        common_end,
        source_start,
        leader: leader.ok_or_else(no_leader)?,
        replicas,
        has_cleaner,
    })
}

/// Returns an active group for each topic that has one. Fails unless all coordinators have responded.
async fn rewind(state: &BrokerState, request: &GroupRewind) -> Result<BTreeMap<String, String>, Refusal> {
    let image = state.image();
    let mut readers = BTreeMap::new();
    let Some(offsets) = OFFSETS.find(&image) else { return Ok(readers) };
    let nodes: BTreeSet<NodeId> =
        offsets.partitions().filter_map(|(_, partition)| partition.leader).collect();
    let mut covered = BTreeSet::new();
    for node in nodes {
        let response = cut_steps::request(state, node, Step::Rewind(request.clone())).await?;
        readers.extend(response.active_groups);
        covered.extend(response.group_partitions);
    }
    if covered.len() < offsets.partition_count() as usize {
        let message = "some groups have no coordinator, so nothing was removed: see `vltava cluster health`";
        return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message));
    }
    Ok(readers)
}
