//! Changes the states of a mirror's topics at the controller.

use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::Refusal;
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{
    MirrorChange, MirrorState, MirrorTopicChange, MirrorTopicsRequest, MirrorTransition, MirrorTransitions,
};

use super::view::{LocalTopic, MirrorView, id_bytes};
use crate::mirror;

/// The controller refuses it if another request has changed the topic's state first.
pub(super) fn transition(topic: &LocalTopic, state: MirrorState) -> MirrorTransition {
    MirrorTransition {
        topic_id: id_bytes(topic.image.id),
        state: state.into(),
        expected_version: Some(topic.record.version),
        ..MirrorTransition::default()
    }
}

/// Applies all transitions or none, and returns the mirror as it is afterwards.
pub(super) async fn apply(
    state: &BrokerState,
    name: &str,
    mut topics: Vec<MirrorTransition>,
) -> Result<MirrorView, Refusal> {
    for topic in &mut topics {
        topic.time_ms = Some(state.clock.now_ms());
    }
    if !topics.is_empty() {
        mirror::change(state, name, Change::Transitions(MirrorTransitions { topics })).await?;
    }
    MirrorView::find(state, name)
}

pub(super) fn topic_change(name: &str, ends: Vec<u64>) -> MirrorTopicChange {
    MirrorTopicChange { name: name.to_owned(), ends, ..MirrorTopicChange::default() }
}

pub(super) fn blocked_change(refusal: Refusal) -> MirrorChange {
    MirrorChange { blockers: vec![refusal.message], ..MirrorChange::default() }
}

/// The controller logs these changes as the broker's, so the user is recorded here.
pub(super) fn audit(
    caller: &Caller,
    operation: &'static str,
    request: &MirrorTopicsRequest,
    change: &MirrorChange,
) {
    if !request.dry_run {
        for topic in &change.topics {
            let fate = if topic.is_replaced { ", deleted and copied again" } else { "" };
            caller.log_change(
                operation,
                &format!("mirror {}", request.name),
                &format!("topic {}{fate}", topic.name),
            );
        }
    }
}
