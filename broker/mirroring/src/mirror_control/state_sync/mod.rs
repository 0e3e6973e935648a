//! One round of copying progress: the groups that this broker coordinates, and the schedules that it leads.
//!
//! Each kind of state is read before the log ends that it is compared with. So these ends include every record that
//! the state refers to, and every result of the work that it calls done.

mod consumer_groups;
mod group_configs;
pub(super) mod log_start_moves;
mod schedules;
mod share_groups;
mod unlisted_groups;
mod unreplaced_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::job::Turn;
use vltava_broker_groups::groups::requests;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_kafka_client::{Cluster, Group, GroupKind, OffsetKind, TopicPartition as SourcePartition};
use vltava_mirror::Selection;
use vltava_mirror::consumer_groups::Verdict;
use vltava_model::{ErrorClass, ErrorCode, Offset, Refusal, TopicId};
use vltava_proto::v1::{MirrorGroupState, MirrorGroupStatus, MirrorProblem, MirrorProblemKind, MirrorTask};

use super::memory::Memory;
use super::source::{SourceEnds, source_error, source_partition};
use super::view::{LocalTopic, MirrorView, TopicFilter, blocked, images, names};
use super::{MirrorControl, brokers};

/// How many groups are read or stored at once. Each read may need its own connection.
const CONCURRENT_REQUESTS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundKind {
    Periodic,
    /// The last one before a promotion: whatever is not stored is a problem.
    Final,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub groups: Vec<MirrorGroupStatus>,
    pub problems: Vec<MirrorProblem>,
    /// An error that is not reported as a problem, because the next round may not have it.
    pub transient_error: Option<Refusal>,
}

struct Round<'a> {
    control: &'a MirrorControl,
    view: &'a MirrorView,
    memory: Arc<Memory>,
    kind: RoundKind,
    source: Cluster,
    filter: TopicFilter,
    /// The topics whose state is copied, by name.
    topics: BTreeMap<String, LocalTopic>,
}

/// The high watermarks of both clusters.
struct LogEnds {
    source: SourceEnds,
    local: BTreeMap<SourcePartition, Offset>,
}

/// The caller holds the mirror's `state_turn`, and took `view` after acquiring it.
pub(super) async fn run(
    control: &MirrorControl,
    view: &MirrorView,
    topics: Vec<LocalTopic>,
    kind: RoundKind,
) -> Result<Outcome, Refusal> {
    let mut round = Round::new(control, view, kind)?;
    let metadata = round.source.metadata(Some(&names(&topics))).await.map_err(source_error)?;
    for topic in topics {
        if metadata.topic(topic.name()).is_ok_and(|source| topic.has_source(source)) {
            round.topics.insert(topic.name().to_owned(), topic);
        } else if kind == RoundKind::Final {
            return Err(blocked("a topic is not available at the source".to_owned()));
        }
    }
    let mut outcome = Outcome::default();
    schedules::copy(&round, &mut outcome).await;
    if view.mirror.groups.is_empty() {
        return Ok(outcome);
    }
    let selection = Selection::new(&view.mirror.groups, &view.mirror.exclude_groups)?;
    let mut groups = round.source.list_groups(&metadata).await.map_err(source_error)?;
    unlisted_groups::check(&round, &metadata, &selection, &groups, &mut outcome).await?;
    let node = Some(control.state.node_id);
    let is_own = |id: &str| OFFSETS.coordinator(&view.image, id) == node && selection.matches(id);
    groups.retain(|group| is_own(&group.id));
    if let Err(refusal) = Box::pin(group_configs::copy(&round, &groups, is_own, &mut outcome)).await {
        // Offsets are still worth copying.
        let cause = format!("the configs of groups are not copied: {}", refusal.message);
        outcome.problems.push(view.problem(MirrorProblemKind::Stalled, "", cause));
    }
    if kind == RoundKind::Periodic {
        let ids: BTreeSet<&String> = groups.iter().map(|group| &group.id).collect();
        let mut contents = round.memory.contents();
        contents.last_commits.retain(|id, _| ids.contains(id));
        contents.share_groups.retain(|id, _| ids.contains(id));
    }
    let (shares, consumers): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|it| it.kind == GroupKind::Share);
    consumer_groups::copy(&round, &consumers, &mut outcome).await?;
    share_groups::copy(&round, &shares, &mut outcome).await?;
    unreplaced_groups::report(&round, &selection, &mut outcome).await?;
    Ok(outcome)
}

impl<'a> Round<'a> {
    fn new(control: &'a MirrorControl, view: &'a MirrorView, kind: RoundKind) -> Result<Self, Refusal> {
        Ok(Self {
            control,
            view,
            memory: control.memories.of(&view.mirror.name),
            kind,
            source: control.mirrors.cluster(&view.mirror)?,
            filter: TopicFilter::of(&view.mirror)?,
            topics: BTreeMap::new(),
        })
    }

    /// Whether the mirror copies this topic, or is going to.
    fn awaits(&self, topic: &str) -> bool {
        match self.view.topics.get(topic) {
            Some(local) => local.record.state.is_read_only(),
            None => self.filter.matches(topic),
        }
    }

    /// Asks this broker's group coordinators. Only the final round needs all of them to respond.
    async fn ask_coordinators<T: Send + 'static>(
        &self,
        action: impl Fn(&mut Turn<'_>) -> T + Send + Clone + 'static,
    ) -> Result<Vec<T>, Refusal> {
        let mut responses = Vec::new();
        for (_, result) in requests::ask_each(&self.control.groups, action).await {
            match result {
                Ok(response) => responses.push(response),
                Err(_) if self.kind == RoundKind::Periodic => {}
                Err(code) => return Err(blocked(format!("a group coordinator here is not ready: {code}"))),
            }
        }
        Ok(responses)
    }

    async fn read_ends(&self, mut topics: BTreeSet<String>) -> Result<LogEnds, Refusal> {
        topics.retain(|name| self.awaits(name));
        // The end of a former primary's log says nothing about the source's records.
        let local_topics =
            images(&self.view.filter(|topic| topics.contains(topic.name()) && !topic.record.is_demoted));
        let source =
            SourceEnds::read(&self.source, &Vec::from_iter(topics), OffsetKind::HighWatermark).await?;
        let state = &self.control.state;
        let reports = brokers::run(state, self.view.name(), MirrorTask::ReadPartitions, &local_topics).await;
        let mut local = BTreeMap::new();
        for (partition, status) in reports.partitions {
            if let Some((topic, end)) = self.view.image.topic(partition.topic).zip(status.end_offset) {
                local.insert(source_partition(&topic.name, status.partition), Offset::new(end));
            }
        }
        Ok(LogEnds { source, local })
    }

    /// The ends that the local logs must reach before a state that involves these topics is stored. `None` while one
    /// of them is unknown, or its topic does not exist here yet.
    fn required_ends(
        &self,
        topics: &BTreeSet<String>,
        ends: &LogEnds,
    ) -> Option<Vec<(SourcePartition, Offset)>> {
        let mut required = Vec::new();
        for name in topics.iter().filter(|name| self.awaits(name) && !ends.source.is_absent(name)) {
            let source_ends = ends.source.of(self.view.topics.get(name.as_str())?).ok()?;
            required.extend(
                (0..).zip(source_ends).map(|(index, end)| (source_partition(name, index), Offset::new(end))),
            );
        }
        Some(required)
    }

    /// An error that the next round may not have is a problem only in the final one.
    fn report_error(&self, outcome: &mut Outcome, group: &str, refusal: &Refusal) {
        if self.kind == RoundKind::Final || refusal.code.class() == ErrorClass::GiveUp {
            let problem = self.view.problem(MirrorProblemKind::NotCopied, "", &refusal.message);
            outcome.problems.push(MirrorProblem { group_id: group.to_owned(), ..problem });
        } else {
            outcome.transient_error = Some(refusal.clone());
        }
    }

    fn report(&self, outcome: &mut Outcome, group: &Group, result: Result<Verdict, Refusal>) {
        let verdict = result.unwrap_or_else(|refusal| {
            self.report_error(outcome, &group.id, &refusal);
            Verdict::new(MirrorGroupState::Unspecified, refusal.message)
        });
        outcome.groups.push(MirrorGroupStatus {
            group_id: group.id.clone(),
            state: verdict.state.into(),
            reason: verdict.reason,
            has_source_members: group.has_members,
            ..MirrorGroupStatus::default()
        });
    }
}

/// Keeps whether the error is retriable, for [`Round::report`].
fn group_error(error: vltava_kafka_client::Error) -> Refusal {
    match error.is_retriable() {
        true => Refusal { code: ErrorCode::CoordinatorNotAvailable, ..source_error(error) },
        false => source_error(error),
    }
}

/// Called in the coordinator's turn, so that a slow round writes nothing after a cutover.
fn check_current(state: &BrokerState, topics: &BTreeMap<TopicId, LocalTopic>) -> Result<(), Refusal> {
    let image = state.image();
    if topics.values().all(|topic| topic.is_current(&image)) {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, "the mirror state of its topics has just changed"))
}
