//! Topics that refuse clients because their restore has not finished.

use vltava_model::configs::table::RESTORE_IN_PROGRESS;
use vltava_proto::v1::TopicDescription;

use super::{Problem, some_of};

pub(super) const UNFINISHED_RESTORE: &str = "unfinished-restore";

pub fn is_restoring(topic: &TopicDescription) -> bool {
    topic
        .configs
        .get(RESTORE_IN_PROGRESS.name())
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

pub(super) fn problem(topics: &[TopicDescription]) -> Option<Problem> {
    let names =
        Vec::from_iter(topics.iter().filter(|topic| is_restoring(topic)).map(|topic| topic.name.clone()));
    (!names.is_empty()).then(|| {
        Problem::refusing(
            UNFINISHED_RESTORE,
            format!("the restore of {} has not finished", some_of(&names)),
            "wait for `vltava backup restore` or `vltava mirror resync`; if it has stopped, run it again or delete the topics",
        )
    })
}
