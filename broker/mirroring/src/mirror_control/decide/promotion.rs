//! Whether a promotion loses nothing, and how a failover opens a topic.

use std::collections::BTreeMap;

use vltava_mirror::cutover::obstacles::{LOSS_REMEDY, describe, diverged_group, topic_losses};
use vltava_mirror::cutover::stops::StopPurpose;
use vltava_model::{ErrorCode, MirrorState, Refusal};
use vltava_proto::v1::{
    self, MirrorChange, MirrorProblem, MirrorProblemKind, MirrorTopicsRequest, MirrorTransition,
};

use crate::mirror_control::brokers::Reports;
use crate::mirror_control::source::{Lineage, SourceEnds};
use crate::mirror_control::transitions::{topic_change, transition};
use crate::mirror_control::view::{LocalTopic, MirrorView, blocked};

/// The high watermarks that the caller has seen unchanged, by topic.
pub type QuietEnds = BTreeMap<String, Vec<u64>>;

/// A scheduled topic starts delivering when it is promoted, so its target must accept writes by then.
pub fn unpromoted(
    view: &MirrorView,
    request: &MirrorTopicsRequest,
    delivery_target: impl Fn(&LocalTopic) -> Option<String>,
) -> Result<Vec<LocalTopic>, Refusal> {
    let mut topics = view.requested(&request.topics)?;
    topics.retain(|topic| topic.record.state.is_read_only());
    for topic in &topics {
        if let Some(target) = delivery_target(topic)
            && let Some(target) = view.topics.get(target.as_str())
            && target.record.state.is_read_only()
            && !topics.iter().any(|other| other.image.id == target.image.id)
        {
            return Err(blocked(format!(
                "topic {} delivers to {}: include that too",
                topic.name(),
                target.name()
            )));
        }
    }
    Ok(topics)
}

/// A failover may have stopped a topic that had failed.
pub fn check_following(topics: &[LocalTopic]) -> Result<(), Refusal> {
    if let Some(topic) = topics.iter().find(|topic| !topic.is_synced() || topic.record.is_failover) {
        return Err(blocked(format!(
            "topic {} does not follow the source: see `vltava mirror status`",
            topic.name()
        )));
    }
    Ok(())
}

/// Fails if the primary's stop, on which a reversal relies, has been revoked.
pub fn check_stop_versions(
    request: &MirrorTopicsRequest,
    lineages: &BTreeMap<String, Lineage>,
) -> Result<(), Refusal> {
    for topic in request.topics.iter().filter(|topic| topic.stop_version != 0) {
        let version = lineages.get(&topic.name).and_then(|it| StopPurpose::Switch.version(&it.record));
        if version != Some(topic.stop_version) {
            let message = format!("another command has aborted the reversal of topic {}", topic.name);
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    }
    Ok(())
}

pub fn check_losses(
    request: &MirrorTopicsRequest,
    topics: &[LocalTopic],
    reports: &Reports,
) -> Result<(), Refusal> {
    let losses = topics.iter().flat_map(|topic| {
        topic_losses(topic.name(), &topic.record.to_record(), reports.may_lack_tombstones(&topic.image))
    });
    match losses.chain(reports.problems.iter().filter_map(diverged_group)).next() {
        Some(loss) if !request.accept_loss => Err(blocked(format!("{loss}; {LOSS_REMEDY}"))),
        _ => Ok(()),
    }
}

pub fn check_no_problem(problems: &[MirrorProblem]) -> Result<(), Refusal> {
    match problems.iter().find(|problem| problem.kind() != MirrorProblemKind::Warning) {
        Some(problem) => Err(blocked(describe(problem))),
        None => Ok(()),
    }
}

/// Only stable records are copied, so equal ends also mean that the source has no open transaction.
pub fn check_ends(
    source_ends: &SourceEnds,
    topics: &[LocalTopic],
    reports: &Reports,
    quiet: &QuietEnds,
) -> Result<(), Refusal> {
    for topic in topics {
        let name = topic.name();
        let ends = source_ends.of(topic)?;
        if quiet.get(name) != Some(&ends) {
            return Err(blocked(format!(
                "topic {name} is still written to at the source: stop its producers"
            )));
        }
        // Equal ends prove nothing until the fetchers have confirmed that the source still has the same records.
        let is_confirmed = topic.image.partitions().all(|(index, _)| {
            reports
                .partitions
                .get(&topic.image.topic_partition(index))
                .is_some_and(|it| it.source_end_offset.is_some())
        });
        if topic.record.state == MirrorState::Following && !is_confirmed {
            return Err(blocked(format!("the leaders of topic {name} are reconnecting to the source")));
        }
        if reports.settled_ends(&topic.image)? != ends {
            return Err(blocked(format!("topic {name} does not end at the same offsets as at the source")));
        }
    }
    Ok(())
}

pub fn recorded_ends(view: &MirrorView, request: &MirrorTopicsRequest) -> Result<MirrorChange, Refusal> {
    let mut change = MirrorChange::default();
    for topic in view.requested(&request.topics)?.iter().filter(|it| it.record.state == MirrorState::Promoted)
    {
        change
            .topics
            .push(topic_change(topic.name(), topic.record.ends.iter().map(|end| end.get()).collect()));
    }
    Ok(change)
}

/// A stopped primary lacks nothing, and becomes an ordinary topic again.
pub fn failover_opening(topic: &LocalTopic, ends: Vec<u64>) -> MirrorTransition {
    let opening = transition(topic, v1::MirrorState::Promoted);
    match topic.record.is_demoted {
        true => MirrorTransition {
            detach: true,
            ends: topic.record.to_record().ends,
            failover: topic.record.is_failover,
            ..opening
        },
        false => MirrorTransition { ends, failover: true, ..opening },
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::MissedRange;
    use vltava_model::{Offset, PartitionIndex, TopicId};
    use vltava_proto::v1::MirrorPartitionStatus;

    use super::*;
    use crate::mirror_control::decide::testing::*;
    use crate::mirror_control::view::names;

    fn orders(state: MirrorState) -> Vec<LocalTopic> {
        Local::mirroring(&[".*"]).copy("orders", state).view().filter(|_| true)
    }

    #[test]
    fn a_promotion_needs_the_same_ends_at_the_source_in_the_preview_and_here() {
        let quiet = QuietEnds::from([("orders".to_owned(), vec![9])]);
        let check = |state, source_end, status| {
            check_ends(
                &source_offset("orders", source_end),
                &orders(state),
                &reports("orders", status),
                &quiet,
            )
        };
        let following = MirrorState::Following;
        check(following, 9, settled(0, 9)).unwrap();
        assert_refused(check(following, 10, settled(0, 10)), "still written to");
        assert_refused(check(following, 9, settled(0, 8)), "does not end at the same offsets");
        assert_refused(
            check(following, 9, MirrorPartitionStatus { is_settled: false, ..settled(0, 9) }),
            "unreplicated",
        );
        assert_refused(
            check(following, 9, MirrorPartitionStatus { end_offset: None, ..settled(0, 9) }),
            "no leader",
        );

        let unconfirmed = MirrorPartitionStatus { source_end_offset: None, ..settled(0, 9) };
        assert_refused(check(following, 9, unconfirmed.clone()), "reconnecting");
        // A stopped topic has no fetcher that could confirm anything.
        check(MirrorState::Stopped, 9, unconfirmed).unwrap();
    }

    #[test]
    fn a_source_topic_that_was_created_again_or_has_grown_is_not_promoted() {
        let check = |id, ends: &[u64]| {
            let mut metadata = source(&[]);
            metadata.topics.insert("orders".to_owned(), Ok(source_topic(id, ends.len())));
            let quiet = QuietEnds::from([("orders".to_owned(), ends.to_vec())]);
            let ends = SourceEnds::known(metadata, "orders", ends);
            check_ends(&ends, &orders(MirrorState::Following), &reports("orders", settled(0, 9)), &quiet)
        };
        assert_refused(check(TopicId::new(77), &[9]), "created again");
        assert_refused(check(source_id("orders"), &[9, 0]), "does not end at the same offsets");
    }

    #[test]
    fn evidence_of_a_loss_blocks_a_promotion_until_it_is_accepted() {
        let missed =
            MissedRange { partition: PartitionIndex::new(0), start: Offset::new(1), end: Offset::new(4) };
        let lossy = Local::mirroring(&[".*"])
            .copy_with("orders", MirrorState::Following, |it| it.missed = vec![missed]);
        let whole = orders(MirrorState::Following);
        let no_tombstones = MirrorPartitionStatus { may_lack_tombstones: true, ..settled(0, 9) };
        check_losses(&request(&["orders"]), &whole, &reports("orders", settled(0, 9))).unwrap();
        for (topics, status) in [(lossy.view().filter(|_| true), settled(0, 9)), (whole, no_tombstones)] {
            let reports = reports("orders", status);
            assert_refused(check_losses(&request(&["orders"]), &topics, &reports), LOSS_REMEDY);
            let accepting = MirrorTopicsRequest { accept_loss: true, ..request(&["orders"]) };
            check_losses(&accepting, &topics, &reports).unwrap();
        }
    }

    #[test]
    fn only_a_following_topic_or_an_interrupted_promotion_is_promoted() {
        check_following(&orders(MirrorState::Following)).unwrap();
        check_following(&orders(MirrorState::Stopped)).unwrap();
        for state in [MirrorState::Paused, MirrorState::Failed] {
            assert_refused(check_following(&orders(state)), "does not follow");
        }
        let failing_over =
            Local::mirroring(&[".*"]).copy_with("orders", MirrorState::Stopped, |it| it.is_failover = true);
        assert_refused(check_following(&failing_over.view().filter(|_| true)), "does not follow");
    }

    #[test]
    fn a_scheduled_topic_is_not_opened_before_its_target() {
        let topics = |target_state, requested: &[&str]| {
            let view = Local::mirroring(&[".*"])
                .copy("later", MirrorState::Following)
                .copy("jobs", target_state)
                .view();
            let target = |topic: &LocalTopic| (topic.name() == "later").then(|| "jobs".to_owned());
            unpromoted(&view, &request(requested), target).map(|topics| names(&topics))
        };
        assert_refused(topics(MirrorState::Following, &["later"]), "include that too");
        assert_eq!(topics(MirrorState::Following, &[]).unwrap(), ["jobs", "later"]);
        assert_eq!(topics(MirrorState::Promoted, &["jobs", "later"]).unwrap(), ["later"]);
    }

    #[test]
    fn a_reversal_ends_when_the_primarys_stop_is_revoked() {
        let mut reversal = request(&["orders"]);
        reversal.topics[0].stop_version = 3;
        let mut lineages = copied_from_here("orders", MirrorState::Stopped, &[]);
        let record = &mut lineages.get_mut("orders").unwrap().record;
        record.demoted = true;
        record.reason = StopPurpose::Switch.reason().to_owned();
        check_stop_versions(&reversal, &lineages).unwrap();
        lineages.get_mut("orders").unwrap().record.version = 4;
        assert_refused(check_stop_versions(&reversal, &lineages), "aborted the reversal");
        assert_refused(check_stop_versions(&reversal, &BTreeMap::new()), "aborted the reversal");
    }

    #[test]
    fn a_failover_records_where_a_copy_ended_and_releases_a_stopped_primary() {
        let copy = failover_opening(&orders(MirrorState::Stopped)[0], vec![9]);
        assert_eq!((copy.ends, copy.failover, copy.detach), (vec![9], true, false));
        let primary =
            Local::mirroring(&[".*"]).copy_with("orders", MirrorState::Stopped, |it| it.is_demoted = true);
        let primary = failover_opening(&primary.view().topics["orders"], vec![9]);
        assert_eq!((primary.ends, primary.failover, primary.detach), (Vec::new(), false, true));
    }
}
