//! Lists mirrors, and collects a mirror's status from all brokers.

use std::time::Duration;

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may, visibility};
use vltava_broker_grpc::health_reports::may_see_mirror_problem;
use vltava_kafka_client::OffsetKind;
use vltava_mirror::Selection;
use vltava_model::Refusal;
use vltava_proto::v1::{
    DescribeMirrorRequest, ListMirrorsRequest, ListMirrorsResponse, MirrorDescription, MirrorPartitionStatus,
    MirrorProblem, MirrorProblemKind, MirrorRecord, MirrorTask, MirrorTopicStatus,
};

use super::source::SourceEnds;
use super::topic_sync::TopicSync;
use super::view::{LocalTopic, MirrorView, blocked, id_bytes, names};
use super::{MirrorControl, brokers, state_rounds};

const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const SILENT: &str = "the source does not respond";

pub async fn list(
    control: &MirrorControl,
    caller: &Caller,
    _: ListMirrorsRequest,
) -> Result<ListMirrorsResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    control.state.read_index.catch_up_once().await;
    let image = control.state.image();
    control.state.check_metadata(&image)?;
    let views = image.mirrors().iter().map(|mirror| MirrorView::of(image.clone(), mirror.clone()));
    Ok(ListMirrorsResponse { mirrors: views.map(|view| outline(control, caller, &view)).collect() })
}

fn outline(control: &MirrorControl, caller: &Caller, view: &MirrorView) -> MirrorDescription {
    let visible =
        view.topics.values().filter(|it| may(caller, Operation::Describe, &Resource::Topic(it.name())));
    let topics = visible.map(|topic| {
        let config = control.state.topic_config(topic.image.id);
        MirrorTopicStatus {
            name: topic.name().to_owned(),
            record: Some(topic.record.to_record()),
            deliver_to: config
                .delivery
                .as_ref()
                .filter(|delivery| may(caller, Operation::Describe, &Resource::Topic(&delivery.target)))
                .map(|delivery| delivery.target.to_string())
                .unwrap_or_default(),
            partitions: Vec::new(),
        }
    });
    let topics: Vec<_> = topics.collect();
    MirrorDescription {
        settings: Some(visible_settings(caller, view.mirror.to_record())),
        hidden_topics: (view.topics.len() - topics.len()) as u32,
        topics,
        ..MirrorDescription::default()
    }
}

/// Whoever may change the settings gets all of them, because a change replaces them as a whole.
fn visible_settings(caller: &Caller, mut settings: MirrorRecord) -> MirrorRecord {
    if visibility::is_administrator(caller) {
        return settings;
    }
    let may_topic = |name: &str| may(caller, Operation::Describe, &Resource::Topic(name));
    let may_group = |name: &str| may(caller, Operation::Describe, &Resource::Group(name));
    for pattern in settings.topics.iter_mut().chain(&mut settings.exclude_topics) {
        *pattern = Selection::hide_names(pattern, may_topic);
    }
    for pattern in settings.groups.iter_mut().chain(&mut settings.exclude_groups) {
        *pattern = Selection::hide_names(pattern, may_group);
    }
    settings.configs.retain_mut(|config| {
        let Some((pattern, name)) = config.name.rsplit_once(':') else { return true };
        let pattern = Selection::hide_names(pattern, may_topic);
        config.name = format!("{pattern}:{name}");
        pattern.split('|').any(|part| part != Selection::HIDDEN)
    });
    settings.deleted_topics.retain(|name| may_topic(name));
    settings.deleted_copies.retain(|copy| may_topic(&copy.name));
    settings
}

pub async fn describe(
    control: &MirrorControl,
    caller: &Caller,
    request: DescribeMirrorRequest,
) -> Result<MirrorDescription, Refusal> {
    let state = &control.state;
    let name = &request.name;
    let mut view = MirrorView::for_request(state, caller, Operation::Describe, name).await?;
    let is_silent = (request.refresh_groups || request.refresh_ends) && is_silent(control, &view).await;
    let task = if request.refresh_groups && !is_silent { MirrorTask::Sync } else { MirrorTask::Report };
    let mut reports = brokers::run(state, name, task, &[]).await;
    if request.refresh_groups {
        // The round may have added topics and partitions.
        view = MirrorView::for_request(state, caller, Operation::Describe, name).await?;
    }
    let source = if is_silent {
        Some(Err(blocked(SILENT)))
    } else if request.refresh_ends && !view.is_promoted() {
        let ends = tokio::time::timeout(SOURCE_TIMEOUT, CurrentEnds::read(control, &view)).await;
        Some(ends.unwrap_or_else(|_| Err(blocked(SILENT))))
    } else {
        None
    };
    let mut description = outline(control, caller, &view);
    if request.refresh_groups && matches!(source, Some(Ok(_))) {
        description.omissions = Box::pin(omissions(control, &view)).await;
        description.omissions.retain(|omission| may_see_mirror_problem(caller, omission));
    }
    for status in &mut description.topics {
        let Some(topic) = view.topics.get(status.name.as_str()) else { continue };
        for (index, _) in topic.image.partitions() {
            let partition = reports.partitions.remove(&topic.image.topic_partition(index));
            status
                .partitions
                .push(partition.unwrap_or_else(|| missing(topic, index.get(), "it has no leader here")));
        }
        if let Some(source) = source.as_ref().filter(|_| topic.record.state.is_read_only()) {
            let result = source.as_ref().map_err(Refusal::clone).and_then(|ends| ends.fill(topic, status));
            if let Err(refusal) = result {
                status.partitions.iter_mut().for_each(|partition| set_unknown(partition, &refusal.message));
            }
        }
    }
    description.groups = reports.groups.into_values().collect();
    description.groups.retain(|group| may(caller, Operation::Describe, &Resource::Group(&group.group_id)));
    for group in &mut description.groups {
        group.queue_topics.retain(|topic| may(caller, Operation::Describe, &Resource::Topic(topic)));
        if !group.dead_letter_topic.is_empty()
            && !may(caller, Operation::Describe, &Resource::Topic(&group.dead_letter_topic))
        {
            group.dead_letter_topic.clear();
        }
    }
    if is_silent {
        state_rounds::set_unknown(&mut description.groups, SILENT);
    }
    let mut problems = reports.problems;
    problems.extend(
        reports.errors.iter().map(|error| view.problem(MirrorProblemKind::Stalled, "", &error.message)),
    );
    problems.retain(|problem| may_see_mirror_problem(caller, problem));
    problems.sort_by_cached_key(|it| (it.kind, it.topic.clone(), it.group_id.clone(), it.cause.clone()));
    problems.dedup();
    Ok(MirrorDescription { problems, ..description })
}

async fn omissions(control: &MirrorControl, view: &MirrorView) -> Vec<MirrorProblem> {
    let read = async {
        let source = control.mirrors.cluster(&view.mirror)?;
        Ok(TopicSync::begin(control, view, &source).await?.planner.omissions())
    };
    let result = tokio::time::timeout(SOURCE_TIMEOUT, read).await.unwrap_or_else(|_| Err(blocked(SILENT)));
    result.unwrap_or_else(|refusal| {
        let cause = format!("the source may have topics that are not copied: {}", refusal.message);
        vec![view.problem(MirrorProblemKind::Warning, "", cause)]
    })
}

/// In a disaster, the status must not wait for each request to the source to time out.
async fn is_silent(control: &MirrorControl, view: &MirrorView) -> bool {
    let Ok(source) = control.mirrors.cluster(&view.mirror) else { return false };
    tokio::time::timeout(PROBE_TIMEOUT, source.metadata(Some(&[]))).await.is_err()
}

fn missing(topic: &LocalTopic, partition: u32, reason: &str) -> MirrorPartitionStatus {
    let topic_id = id_bytes(topic.image.id);
    MirrorPartitionStatus {
        topic_id,
        partition,
        error: reason.to_owned(),
        ..MirrorPartitionStatus::default()
    }
}

fn set_unknown(partition: &mut MirrorPartitionStatus, reason: &str) {
    partition.source_end_offset = None;
    partition.source_stable_offset = None;
    partition.lag_ms = None;
    reason.clone_into(&mut partition.error);
}

struct CurrentEnds {
    log_starts: SourceEnds,
    last_stable: SourceEnds,
    high_watermarks: SourceEnds,
}

impl CurrentEnds {
    async fn read(control: &MirrorControl, view: &MirrorView) -> Result<Self, Refusal> {
        let source = control.mirrors.cluster(&view.mirror)?;
        let names = names(&view.filter(|topic| topic.record.state.is_read_only()));
        // In this order, a write between the two requests does not look like an open transaction.
        let high_watermarks = SourceEnds::read(&source, &names, OffsetKind::HighWatermark).await?;
        let last_stable = SourceEnds::read(&source, &names, OffsetKind::LastStable).await?;
        let log_starts = SourceEnds::read(&source, &names, OffsetKind::LogStart).await?;
        Ok(Self { log_starts, last_stable, high_watermarks })
    }

    fn fill(&self, topic: &LocalTopic, status: &mut MirrorTopicStatus) -> Result<(), Refusal> {
        let ends = self.high_watermarks.of(topic)?;
        let stable = self.last_stable.of(topic)?;
        // The lag is known even while the source can't read its tier.
        let starts = self.log_starts.of(topic).unwrap_or_default();
        let added = status.partitions.len() as u32..ends.len() as u32;
        status.partitions.extend(added.map(|index| missing(topic, index, "it is not created here yet")));
        for (index, partition) in status.partitions.iter_mut().enumerate() {
            partition.source_log_start_offset = starts.get(index).copied();
            partition.source_stable_offset = stable.get(index).copied();
            partition.source_end_offset = ends.get(index).copied().max(partition.source_stable_offset);
        }
        Ok(())
    }
}
