//! The three requests that undo a reversal. [`stops`] explains why their order keeps one cluster read-only.

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_mirror::cutover::stops::{self, StopPurpose};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{MirrorChange, MirrorTopicChange, MirrorTopicsRequest};

use super::MirrorControl;
use super::transitions::{self, audit, topic_change};
use super::view::{MirrorView, blocked};

/// Unlike other requests, these must never act on stale metadata, which could hide a promotion.
async fn current_view(
    control: &MirrorControl,
    caller: &Caller,
    request: &MirrorTopicsRequest,
) -> Result<MirrorView, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    if request.dry_run || request.topics.is_empty() {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "undoing a reversal needs topics, and has no dry run",
        ));
    }
    if !control.state.read_index.catch_up().await {
        return Err(blocked("the broker has no contact with its controller: see `vltava cluster health`"));
    }
    MirrorView::find(&control.state, &request.name)
}

/// Responds with those of the topics that are stopped as a primary.
pub async fn revoke_demotion(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let before = current_view(control, caller, &request).await?;
    let topics = request.topics.iter().filter_map(|topic| before.topics.get(topic.name.as_str()));
    let topics: Vec<_> = topics.filter(|topic| topic.record.is_demoted).collect();
    let claims =
        topics.iter().filter_map(|topic| StopPurpose::Undo.claim(&topic.record.to_record())).collect();
    let view = transitions::apply(&control.state, before.name(), claims).await?;
    let mut change = MirrorChange::default();
    for topic in topics {
        let stop_version = view.stop_version(topic.name(), StopPurpose::Undo)?;
        change.topics.push(MirrorTopicChange { stop_version, ..topic_change(topic.name(), Vec::new()) });
    }
    audit(caller, "revoke_demotion", &request, &change);
    Ok(change)
}

pub async fn cancel_promotion(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let view = current_view(control, caller, &request).await?;
    let mut change = MirrorChange::default();
    let mut cancellations = Vec::new();
    for topic in view.requested(&request.topics)? {
        match stops::cancellation(&topic.record.to_record()) {
            Ok(cancellation) => {
                cancellations.extend(cancellation);
                change.topics.push(topic_change(topic.name(), Vec::new()));
            }
            Err(error) => change.blockers.push(format!("topic {}: {error}", topic.name())),
        }
    }
    transitions::apply(&control.state, view.name(), cancellations).await?;
    audit(caller, "cancel_promotion", &request, &change);
    Ok(change)
}

pub async fn reopen_topics(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let view = current_view(control, caller, &request).await?;
    let mut change = MirrorChange::default();
    let mut openings = Vec::new();
    for requested in &request.topics {
        let name = requested.name.as_str();
        // An earlier attempt has taken a reopened topic out of the mirror.
        let topic = view.topics.get(name);
        match topic.map(|it| stops::reopening(&it.record.to_record(), requested.stop_version)).transpose() {
            Ok(opening) => {
                openings.extend(opening);
                change.topics.push(topic_change(name, Vec::new()));
            }
            Err(error) => change.blockers.push(format!("topic {name}: {error}")),
        }
    }
    transitions::apply(&control.state, view.name(), openings).await?;
    audit(caller, "reopen_topics", &request, &change);
    Ok(change)
}
