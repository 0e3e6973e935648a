//! Releases excluded topics from their mirror, and forgets deleted ones whose original is gone.

use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_kafka_client::Cluster;
use vltava_metadata::Mirror;
use vltava_mirror::exclusions::{is_original_gone, release_obstacle};
use vltava_model::Refusal;
use vltava_model::configs::table::DELIVER_TO;
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{MirrorState, MirrorTransition};

use super::source::source_error;
use super::transitions::{self, transition};
use super::view::{LocalTopic, MirrorView, TopicFilter, blocked};
use crate::mirror;

/// The read-only copies that the mirror's patterns no longer select, sorted by name.
pub(super) fn excluded_topics(view: &MirrorView) -> Result<Vec<LocalTopic>, Refusal> {
    let filter = TopicFilter::of(&view.mirror)?;
    let is_selected = |name: &str| filter.matches(name) || filter.is_deleted_here(name);
    Ok(view.filter(|it| it.record.state.is_read_only() && !it.record.is_demoted && !is_selected(it.name())))
}

pub(super) fn check_release(view: &MirrorView) -> Result<(), Refusal> {
    let released = excluded_topics(view)?;
    let copies = view.filter(|topic| topic.record.state.is_read_only());
    let deliveries = copies
        .iter()
        .filter_map(|topic| Some((topic.name(), view.image.own_config(&topic.image, DELIVER_TO.name())?)))
        .filter(|(_, target)| view.topics.get(*target).is_some_and(|it| it.record.state.is_read_only()));
    let is_released = |name: &str| released.binary_search_by(|topic| topic.name().cmp(name)).is_ok();
    release_obstacle(deliveries, is_released).map_or(Ok(()), |obstacle| Err(blocked(obstacle)))
}

/// A release is recorded as a failover, because the source may have further records.
pub(super) async fn release(state: &BrokerState, caller: &Caller, view: &MirrorView) -> Result<(), Refusal> {
    let step = |topic: &LocalTopic, target, reason: &str| MirrorTransition {
        failover: true,
        detach: target == MirrorState::Promoted,
        reason: reason.to_owned(),
        ..transition(topic, target)
    };
    let reason = "`vltava mirror alter --release-excluded` has not finished";
    let stops = excluded_topics(view)?.iter().map(|it| step(it, MirrorState::Stopped, reason)).collect();
    let stopped = excluded_topics(&transitions::apply(state, view.name(), stops).await?)?;
    let openings = stopped.iter().map(|it| step(it, MirrorState::Promoted, "")).collect();
    transitions::apply(state, view.name(), openings).await?;
    for topic in &stopped {
        caller.log_change(
            "put_mirror",
            &format!("mirror {}", view.name()),
            &format!("released topic {}", topic.name()),
        );
    }
    Ok(())
}

/// Deleting a copy excludes that topic, but not a later one of the same name. Returns the mirror if it has changed.
pub(super) async fn forget_deleted(
    state: &BrokerState,
    view: &MirrorView,
    source: &Cluster,
) -> Result<Option<MirrorView>, Refusal> {
    let mut names = Vec::from_iter(view.mirror.deleted_topics.iter().cloned());
    names.retain(|name| view.image.topic_named(name).is_none());
    if names.is_empty() || view.mirror.is_paused || view.is_promoted() {
        return Ok(None);
    }
    // By name, because a listing of all topics also omits those that the user may not describe.
    let metadata = source.metadata(Some(&names)).await.map_err(source_error)?;
    let mut settings = Mirror::clone(&view.mirror);
    for name in &names {
        let found = metadata.topic(name).map(|topic| topic.id).map_err(|error| error.code());
        if is_original_gone(settings.deleted_copies.get(name).copied(), found) {
            settings.deleted_topics.remove(name);
        }
    }
    if settings == *view.mirror {
        return Ok(None);
    }
    mirror::change(state, view.name(), Change::Put(settings.to_record())).await?;
    MirrorView::find(state, view.name()).map(Some)
}

#[cfg(test)]
mod tests {
    use vltava_model::MirrorState::{Following, Promoted, Stopped};

    use super::*;
    use crate::mirror_control::decide::testing::*;
    use crate::mirror_control::view::names;

    #[test]
    fn only_copies_that_no_pattern_selects_are_released() {
        let local = Local::mirroring(&["a"]).copy("a", Following).copy("b", Following).copy("c", Promoted);
        let view = local.copy_with("d", Stopped, |it| it.is_demoted = true).view();
        assert_eq!(names(&excluded_topics(&view).unwrap()), ["b"]);
    }

    #[test]
    fn a_scheduled_topic_is_not_released_without_its_target() {
        let check = |patterns: &[&str]| {
            let local = Local::mirroring(patterns).copy("later", Following).copy("jobs", Following);
            check_release(&local.config("later", DELIVER_TO.name(), "jobs").view())
        };
        assert_refused(check(&["jobs"]), "later");
        check(&["other"]).unwrap();
    }
}
