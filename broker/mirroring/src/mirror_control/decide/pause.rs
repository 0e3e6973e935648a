//! Which topics a pause or a resumption changes.

use vltava_mirror::resync::{FAILOVER_ADVICE, is_failed_over};
use vltava_model::{MirrorState, Refusal};
use vltava_proto::v1::{MirrorChange, MirrorTopicsRequest, MirrorTransition};

use crate::mirror_control::transitions::{topic_change, transition};
use crate::mirror_control::view::MirrorView;

pub struct StateChange {
    /// The response.
    pub change: MirrorChange,
    pub changes: Vec<MirrorTransition>,
}

pub fn plan(
    view: &MirrorView,
    request: &MirrorTopicsRequest,
    target: MirrorState,
) -> Result<StateChange, Refusal> {
    let is_pause = target == MirrorState::Paused;
    let mut change = MirrorChange::default();
    if !is_pause && view.requested(&request.topics)?.iter().any(|it| is_failed_over(&it.record.to_record())) {
        change.warnings.push(FAILOVER_ADVICE.to_owned());
    }
    let mut changes = Vec::new();
    for topic in view.requested(&request.topics)? {
        let name = topic.name();
        let current = topic.record.state;
        if topic.record.is_demoted {
            change.blockers.push(format!(
                "topic {name} was stopped as a primary: repeat `vltava mirror reverse` or `resync`, or undo the \
                 reversal with `reverse --abort` on the standby"
            ));
        } else if current == MirrorState::Promoted || (is_pause && current == MirrorState::Failed) {
            if !request.topics.is_empty() {
                change.blockers.push(format!("topic {name} is {current}"));
            }
        } else {
            changes.push(MirrorTransition { clear_missed: !is_pause, ..transition(&topic, target.into()) });
            let clears_missed = !is_pause && !topic.record.missed.is_empty();
            if clears_missed {
                change.warnings.push(format!(
                    "topic {name} lacks records that the source deleted before they were copied: resuming acknowledges this"
                ));
            }
            if current != target || clears_missed {
                change.topics.push(topic_change(name, Vec::new()));
            }
        }
    }
    Ok(StateChange { change, changes })
}

#[cfg(test)]
mod tests {
    use vltava_metadata::MissedRange;
    use vltava_model::MirrorState::{Failed, Following, Paused, Promoted, Stopped};
    use vltava_model::{Offset, PartitionIndex};

    use super::*;
    use crate::mirror_control::decide::testing::*;

    #[test]
    fn a_topic_that_cannot_change_is_a_blocker_only_if_it_was_named() {
        let view =
            Local::mirroring(&[".*"]).copy("a", Following).copy("b", Failed).copy("c", Promoted).view();
        let outcome = |names: &[&str], target| {
            let change = plan(&view, &request(names), target).unwrap().change;
            (Vec::from_iter(change.topics.into_iter().map(|it| it.name)).join(" "), change.blockers.len())
        };
        assert_eq!(outcome(&[], Paused), ("a".to_owned(), 0));
        assert_eq!(outcome(&["a", "b", "c"], Paused), ("a".to_owned(), 2));
        assert_eq!(outcome(&["a", "b", "c"], Following), ("b".to_owned(), 1));
        assert_refused(plan(&view, &request(&["d"]), Paused), "has no topic");
    }

    #[test]
    fn a_stopped_primary_is_never_resumed() {
        let view = Local::mirroring(&[".*"]).copy_with("a", Stopped, |it| it.is_demoted = true).view();
        let StateChange { change, changes } = plan(&view, &request(&[]), Following).unwrap();
        assert_eq!((changes.len(), change.blockers.len()), (0, 1));
    }

    #[test]
    fn only_a_resumption_acknowledges_missed_offsets_and_it_says_so() {
        let missed =
            MissedRange { partition: PartitionIndex::new(0), start: Offset::new(1), end: Offset::new(4) };
        let view = Local::mirroring(&[".*"]).copy_with("a", Following, |it| it.missed = vec![missed]).view();
        for (target, is_acknowledged) in [(Paused, false), (Following, true)] {
            let StateChange { change, changes } = plan(&view, &request(&[]), target).unwrap();
            assert_eq!([changes[0].clear_missed, !change.warnings.is_empty()], [is_acknowledged; 2]);
        }
    }
}
