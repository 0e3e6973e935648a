//! Opens mirrored topics for writes: `promote` with the source, and `failover` without it.
//!
//! Both first stop the topics, which fences the fetchers. If the broker dies after that, the topics stay stopped, and
//! the same request at any broker continues from there.

use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_registry::id_reservation;
use vltava_kafka_client::{Cluster, OffsetKind};
use vltava_mirror::cutover::obstacles::diverged_group;
use vltava_model::{ErrorCode, MirrorState, Refusal};
use vltava_proto::v1::{self, MirrorChange, MirrorTask, MirrorTopicsRequest, MirrorTransition};

use super::brokers::{self, Reports};
use super::decide::promotion::{
    QuietEnds, check_ends, check_following, check_losses, check_no_problem, check_stop_versions,
    failover_opening, recorded_ends, unpromoted,
};
use super::source::{SourceEnds, check_coordinators, lineages};
use super::topic_sync::TopicSync;
use super::transitions::{self, audit, blocked_change, topic_change, transition};
use super::view::{LocalTopic, MirrorView, blocked, images, names};
use super::{MirrorControl, log_starts};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cutover {
    Promotion,
    Failover,
}

pub async fn promote(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let state = &control.state;
    let view = MirrorView::for_request(state, caller, Operation::Alter, &request.name).await?;
    if request.topics.is_empty() {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "a promotion needs topics with their end offsets",
        ));
    }
    let topics = unpromoted(&view, &request, |topic| delivery_target(control, topic))?;
    check_following(&topics)?;
    if topics.is_empty() {
        return recorded_ends(&view, &request);
    }
    if !request.dry_run && topics.iter().any(|topic| topic.record.state == MirrorState::Stopped) {
        // Only the fetchers compare records, and the source may have changed since they were stopped.
        let blocker = blocked("an earlier promotion was interrupted, so the logs are compared again");
        return keep_following(control, &request, &topics, blocker).await;
    }
    let source = control.mirrors.cluster(&view.mirror)?;
    check_source_stopped(&source, &request).await?;
    let quiet: QuietEnds = request.topics.iter().map(|it| (it.name.clone(), it.ends.clone())).collect();
    let reports = brokers::read_settled(state, view.name(), &images(&topics)).await;
    if let Err(refusal) = check_losses(&request, &topics, &reports) {
        return Ok(blocked_change(refusal));
    }
    if let Err(refusal) = compare(&source, &topics, &reports, &quiet).await {
        return Ok(blocked_change(refusal));
    }
    if let Err(refusal) = log_starts::check(control, &source, &topics, &reports).await {
        return Ok(blocked_change(refusal));
    }
    if request.dry_run {
        let topics = quiet.into_iter().map(|(name, ends)| topic_change(&name, ends)).collect();
        return Ok(MirrorChange { topics, ..MirrorChange::default() });
    }
    let (view, topics) = stop(control, &view, &topics, Cutover::Promotion).await?;
    let reports = match Box::pin(finish_copy(control, &request, &view, &source, &topics, &quiet)).await {
        Ok(reports) => reports,
        Err(refusal) => return keep_following(control, &request, &topics, refusal).await,
    };
    let mut openings = Vec::new();
    for topic in &topics {
        let ends = reports.settled_ends(&topic.image)?;
        openings.push(MirrorTransition { ends, ..transition(topic, v1::MirrorState::Promoted) });
    }
    let view = transitions::apply(state, view.name(), openings).await?;
    let mut change = recorded_ends(&view, &request)?;
    change.warnings.extend(reports.problems.iter().filter_map(diverged_group));
    for group in reports.groups.values().filter(|group| group.has_source_members) {
        let id = &group.group_id;
        change
            .warnings
            .push(format!("group {id} still has members at the source, whose commits are no longer copied"));
    }
    audit(caller, "promote_mirror", &request, &change);
    Ok(change)
}

fn delivery_target(control: &MirrorControl, topic: &LocalTopic) -> Option<String> {
    control.state.topic_config(topic.image.id).delivery.as_ref().map(|delivery| delivery.target.to_string())
}

/// Returns the mirror and the same topics as they are afterwards.
async fn stop(
    control: &MirrorControl,
    view: &MirrorView,
    topics: &[LocalTopic],
    cutover: Cutover,
) -> Result<(MirrorView, Vec<LocalTopic>), Refusal> {
    let reason = match cutover {
        Cutover::Promotion => "a promotion has not finished",
        Cutover::Failover => "a failover has not finished",
    };
    let mut stops = Vec::new();
    for topic in topics.iter().filter(|topic| topic.record.state != MirrorState::Stopped) {
        stops.push(MirrorTransition {
            reason: reason.to_owned(),
            // A failover also stops failed topics, which a promotion must not take for complete.
            failover: cutover == Cutover::Failover,
            ..transition(topic, v1::MirrorState::Stopped)
        });
    }
    let view = transitions::apply(&control.state, view.name(), stops).await?;
    let mut stopped = Vec::new();
    for before in topics {
        match view.topics.get(before.name()) {
            Some(topic) if topic.record.state == MirrorState::Stopped => stopped.push(topic.clone()),
            _ => {
                let message = format!("another request has changed topic {}: try again", before.name());
                return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message));
            }
        }
    }
    Ok((view, stopped))
}

async fn keep_following(
    control: &MirrorControl,
    request: &MirrorTopicsRequest,
    topics: &[LocalTopic],
    blocker: Refusal,
) -> Result<MirrorChange, Refusal> {
    let mut resumptions = Vec::new();
    for topic in topics.iter().filter(|it| it.record.state == MirrorState::Stopped && !request.dry_run) {
        resumptions.push(transition(topic, v1::MirrorState::Following));
    }
    transitions::apply(&control.state, &request.name, resumptions).await?;
    Ok(blocked_change(blocker))
}

/// Copies the last configs and states, and confirms that nothing was written meanwhile.
async fn finish_copy(
    control: &MirrorControl,
    request: &MirrorTopicsRequest,
    view: &MirrorView,
    source: &Cluster,
    topics: &[LocalTopic],
    quiet: &QuietEnds,
) -> Result<Reports, Refusal> {
    let state = &control.state;
    // Only this check, after the stop, excludes an undo.
    check_source_stopped(source, request).await?;
    let mut sync = TopicSync::begin(control, view, source).await?;
    if !view.mirror.groups.is_empty() {
        check_coordinators(&sync.planner.metadata)?;
    }
    sync.copy(&names(topics)).await?;
    check_no_problem(&sync.planner.problems)?;
    let images = images(topics);
    brokers::read_settled(state, view.name(), &images).await;
    let reports = brokers::run(state, view.name(), MirrorTask::FinalSync, &images).await;
    reports.check_groups(state)?;
    check_no_problem(&reports.problems)?;
    check_losses(request, topics, &reports)?;
    compare(source, topics, &reports, quiet).await?;
    Ok(reports)
}

/// In a reversal, checks that the primary's stop has not been revoked.
async fn check_source_stopped(source: &Cluster, request: &MirrorTopicsRequest) -> Result<(), Refusal> {
    if request.topics.iter().all(|topic| topic.stop_version == 0) {
        return Ok(());
    }
    check_stop_versions(request, &lineages(source).await?.unwrap_or_default())
}

async fn compare(
    source: &Cluster,
    topics: &[LocalTopic],
    reports: &Reports,
    quiet: &QuietEnds,
) -> Result<(), Refusal> {
    let source_ends = SourceEnds::read(source, &names(topics), OffsetKind::HighWatermark).await?;
    check_ends(&source_ends, topics, reports, quiet)
}

/// A topic with an offline partition stays stopped and is a blocker, but does not hold up the others.
pub async fn fail_over(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let state = &control.state;
    let view = MirrorView::for_request(state, caller, Operation::Alter, &request.name).await?;
    let mut topics = unpromoted(&view, &request, |topic| delivery_target(control, topic))?;
    let mut change = recorded_ends(&view, &request)?;
    // A repeated failover reports its topics again, but not those that were promoted without loss.
    change
        .topics
        .retain(|it| view.topics.get(it.name.as_str()).is_some_and(|topic| topic.record.is_failover));
    let reports = if request.dry_run {
        brokers::run(state, view.name(), MirrorTask::ReadPartitions, &images(&topics)).await
    } else {
        (_, topics) = stop(control, &view, &topics, Cutover::Failover).await?;
        brokers::read_settled(state, view.name(), &images(&topics)).await
    };
    let mut openings = Vec::new();
    for topic in &topics {
        let ends = match request.dry_run || topic.record.is_demoted {
            true => reports.ends(&topic.image),
            false => reports.settled_ends(&topic.image),
        };
        match ends {
            Ok(ends) => {
                change.topics.push(topic_change(topic.name(), ends.clone()));
                openings.push(failover_opening(topic, ends));
            }
            Err(refusal) => change.blockers.push(refusal.message),
        }
    }
    if !request.dry_run {
        if topics.iter().any(|topic| !topic.record.is_demoted) {
            id_reservation::skip_unmirrored(state).await?;
        }
        transitions::apply(state, view.name(), openings).await?;
    }
    audit(caller, "fail_over_mirror", &request, &change);
    Ok(change)
}
