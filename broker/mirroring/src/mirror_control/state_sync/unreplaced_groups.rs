//! Reports progress that a drill or a former primary has left, and for which the source has no replacement.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_mirror::Selection;
use vltava_mirror::consumer_groups::Divergence;
use vltava_model::Refusal;
use vltava_proto::v1::{MirrorGroupState, MirrorProblem, MirrorProblemKind};

use super::{Outcome, Round};

/// Runs after the round has stored the source's progress. Nothing is deleted, because no other copy may exist.
pub(super) async fn report(
    round: &Round<'_>,
    selection: &Selection,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let topics: Arc<BTreeSet<_>> = Arc::new(round.topics.values().map(|topic| topic.image.id).collect());
    let found = round
        .ask_coordinators(move |turn| turn.groups.unreplaced_progress(|id| topics.contains(&id)))
        .await?;
    let unread = outcome.groups.iter().filter(|group| group.state() == MirrorGroupState::Unspecified);
    let unread: BTreeSet<_> = unread.map(|group| group.group_id.as_str()).collect();
    for (id, topic) in found.into_iter().flatten() {
        if let Some(topic) = round.view.image.topic(topic)
            && selection.matches(id.as_str())
            && !unread.contains(id.as_str())
        {
            let cause = Divergence::OnlyInCopy.explain(id.as_str());
            let problem = round.view.problem(MirrorProblemKind::Warning, &topic.name, cause);
            outcome.problems.push(MirrorProblem { group_id: id.to_string(), ..problem });
        }
    }
    Ok(())
}
