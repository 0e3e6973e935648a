//! The decisions of `promote`, `failover` and `reverse`.
//!
//! | module | contents |
//! |---|---|
//! | [`obstacles`] | what blocks a planned cutover, and what any cutover warns about |
//! | [`evidence`] | the problems that a topic's stored state shows |
//! | [`catch_up`] | when the copy has caught up, and when the source is quiet |
//! | [`stops`] | how a primary is stopped and reopened, without both clusters ever accepting writes |
//! | [`abort_plan`] | which topics `reverse --abort` reopens |
//! | [`return_mirror`] | the mirror by which a former primary follows |

pub mod abort_plan;
pub mod catch_up;
pub mod evidence;
pub mod obstacles;
pub mod return_mirror;
pub mod stops;

use vltava_proto::v1::{MirrorState, MirrorTopicStatus};

fn has_state(topic: &MirrorTopicStatus, state: MirrorState) -> bool {
    topic.record.as_ref().is_some_and(|record| record.state() == state)
}

/// Whether the topic has yet to be cut over.
pub fn is_pending(topic: &MirrorTopicStatus) -> bool {
    !has_state(topic, MirrorState::Promoted)
}

/// Whether the topic was stopped in the cluster that was its primary.
pub fn is_demoted(topic: &MirrorTopicStatus) -> bool {
    topic.record.as_ref().is_some_and(|record| record.demoted)
}

/// Why the topic has failed, if it has.
pub fn failure(topic: &MirrorTopicStatus) -> Option<&str> {
    topic.record.as_ref().filter(|record| record.state() == MirrorState::Failed).map(|record| &*record.reason)
}
