//! Stops the writes to a primary's topics, so that its standby can be promoted without loss.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_groups::transactions::holds;
use vltava_broker_queues::schedules::state_requests;
use vltava_metadata::TopicImage;
use vltava_mirror::cutover::obstacles::describe;
use vltava_mirror::cutover::stops::StopPurpose;
use vltava_model::{ErrorCode, Refusal, TopicId};
use vltava_proto::v1::{
    MirrorChange, MirrorProblemKind, MirrorTask, MirrorTaskResponse, MirrorTopicChange, MirrorTopicsRequest,
};

use super::decide::demotion::{self, Demotion};
use super::transitions::{self, audit, blocked_change, topic_change};
use super::view::MirrorView;
use super::{MirrorControl, brokers, source};

/// How often and how long one request polls the open transactions.
const DRAIN_INTERVAL: Duration = Duration::from_millis(50);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Responds with blockers until all topics are stopped and their ends are final. The caller repeats it until then.
pub async fn demote(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let state = &control.state;
    let view = MirrorView::for_request(state, caller, Operation::Alter, &request.name).await?;
    if request.topics.is_empty() {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "a demotion needs topics"));
    }
    let lineages = match source::lineages(&control.mirrors.cluster(&view.mirror)?).await {
        Ok(lineages) => lineages.unwrap_or_default(),
        Err(refusal) => return Ok(blocked_change(refusal)),
    };
    let Demotion { topics, mut attachments, claims } = demotion::plan(&view, &request, &lineages)?;
    let mut change = MirrorChange::default();
    if request.dry_run {
        change.topics = topics.iter().map(|topic| topic_change(&topic.name, Vec::new())).collect();
        return Ok(change);
    }
    if !attachments.is_empty() {
        change.blockers = drain_transactions(control, &view, &topics).await;
        if !change.blockers.is_empty() {
            return Ok(change);
        }
    }
    for target in busy_targets(control, &view, &topics).await {
        attachments.remove(&target);
        change.blockers.push(format!("scheduled delivery to topic {target} is finishing"));
    }
    let stopped = attachments.keys().map(|name| topic_change(name, Vec::new())).collect();
    let view =
        transitions::apply(state, view.name(), attachments.into_values().chain(claims).collect()).await?;
    audit(caller, "demote_topics", &request, &MirrorChange { topics: stopped, ..MirrorChange::default() });
    if !change.blockers.is_empty() {
        return Ok(change);
    }
    let reports = brokers::read_settled(state, view.name(), &topics).await;
    for topic in &topics {
        let stop_version = view.stop_version(&topic.name, StopPurpose::Switch)?;
        match reports.settled_ends(topic) {
            Ok(ends) => {
                change.topics.push(MirrorTopicChange { stop_version, ..topic_change(&topic.name, ends) })
            }
            Err(refusal) => change.blockers.push(refusal.message),
        }
    }
    Ok(change)
}

/// Holds the topics on all brokers, and returns blockers if transactions are still open after a moment.
async fn drain_transactions(
    control: &MirrorControl,
    view: &MirrorView,
    topics: &[Arc<TopicImage>],
) -> Vec<String> {
    let started_at = Instant::now();
    loop {
        let reports = brokers::run(&control.state, view.name(), MirrorTask::HoldTransactions, topics).await;
        if reports.problems.is_empty() || started_at.elapsed() > DRAIN_TIMEOUT {
            // Skipping a broker is safe, because stopped topics settle only without transactions.
            for error in &reports.errors {
                tracing::warn!(mirror = view.name(), %error, "cannot delay new transactions on a broker, so the cutover may interrupt them");
            }
            return Vec::from_iter(reports.problems.iter().map(describe).collect::<BTreeSet<_>>());
        }
        tokio::time::sleep(DRAIN_INTERVAL).await;
    }
}

/// This broker's part of [`drain_transactions`].
pub(super) async fn hold_transactions(
    control: &MirrorControl,
    view: &MirrorView,
    ids: &BTreeSet<TopicId>,
) -> MirrorTaskResponse {
    let cause = "an open transaction has not ended yet (see `vltava transactions list`)";
    let topics = holds::renew(&control.transactions, ids).await;
    let problems =
        topics.iter().map(|topic| view.problem(MirrorProblemKind::Stalled, topic, cause)).collect();
    MirrorTaskResponse { problems, ..MirrorTaskResponse::default() }
}

/// The targets that must stay open: a delivery step that was cut off would be repeated in the other cluster.
async fn busy_targets(
    control: &MirrorControl,
    view: &MirrorView,
    topics: &[Arc<TopicImage>],
) -> BTreeSet<String> {
    let mut targets = BTreeSet::new();
    for topic in topics {
        let config = control.state.topic_config(topic.id);
        if let Some(delivery) = &config.delivery
            && !(view.image.mirrors().is_read_only(topic.id) && has_finished_delivery(control, topic).await)
        {
            targets.insert(delivery.target.to_string());
        }
    }
    targets
}

/// A state of the current epoch was saved by a leader that knows of the stop, and so begins no further step.
async fn has_finished_delivery(control: &MirrorControl, topic: &TopicImage) -> bool {
    let epochs: Vec<_> =
        topic.partitions().map(|(index, partition)| (index, partition.leader_epoch)).collect();
    for (index, epoch) in epochs {
        let stored = state_requests::load(&control.schedules, topic.topic_partition(index), None).await;
        if !stored.is_ok_and(|(_, state)| state.leader_epoch >= epoch && state.step.is_none()) {
            return false;
        }
    }
    true
}
