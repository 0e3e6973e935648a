//! The periodic rounds of each mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_model::{MirrorState, Refusal};
use vltava_proto::v1::{MirrorGroupState, MirrorGroupStatus, MirrorProblem, MirrorProblemKind as Kind};

use super::memory::Contents;
use super::state_sync::{self, RoundKind};
use super::topic_sync::TopicSync;
use super::view::MirrorView;
use super::{MirrorControl, late_writes, paused_ends};
use crate::groups::topic::OFFSETS;
use crate::supervisor::Tasks;

const STATE_INTERVAL: Duration = Duration::from_secs(5);
const TOPIC_INTERVAL: Duration = Duration::from_secs(30);

/// Runs the rounds of all mirrors, for as long as metadata is published.
pub async fn run(control: Arc<MirrorControl>) {
    let mut published = control.state.metadata_published();
    let mut tasks = Tasks::default();
    let mut running: BTreeMap<Arc<str>, AbortHandle> = BTreeMap::new();
    loop {
        published.borrow_and_update();
        let names: BTreeSet<_> = control.state.image().mirrors().iter().map(|it| it.name.clone()).collect();
        running.retain(|name, task| {
            if !names.contains(name) {
                task.abort();
                control.memories.forget(name);
            }
            names.contains(name)
        });
        for name in names {
            running
                .entry(name.clone())
                .or_insert_with(|| tasks.spawn(Box::pin(run_mirror(control.clone(), name))));
        }
        tokio::select! {
            biased;
            () = tasks.reap() => {}
            changed = published.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

async fn run_mirror(control: Arc<MirrorControl>, name: Arc<str>) {
    let states = async {
        loop {
            if control.state.is_active() {
                sync_states(&control, &name).await;
            }
            tokio::time::sleep(STATE_INTERVAL).await;
        }
    };
    let topics = async {
        let mut due_at = Instant::now();
        loop {
            tokio::time::sleep(STATE_INTERVAL).await;
            if control.state.is_active() && due_at <= Instant::now() && sync_topics(&control, &name).await {
                due_at = Instant::now() + TOPIC_INTERVAL;
            }
        }
    };
    tokio::join!(biased; states, topics);
}

/// Only the coordinator of the mirror's name does this. Returns whether it did so and found nothing wrong.
pub(super) async fn sync_topics(control: &MirrorControl, name: &Arc<str>) -> bool {
    let state = &control.state;
    let memory = control.memories.of(name);
    let _turn = memory.topic_turn.acquire().await;
    let has_coordinators = OFFSETS.ensure(state).await;
    let Ok(view) = MirrorView::find(state, name) else { return false };
    let is_responsible = OFFSETS.coordinator(&view.image, name) == Some(state.node_id);
    let result = match has_coordinators {
        Ok(()) if is_responsible => Box::pin(copy_topics(control, &view)).await,
        other => other.map(|()| Vec::new()),
    };
    let problems = result.unwrap_or_else(|refusal| {
        // Writes that were found remain a problem while they can't be checked again.
        let mut problems = memory.contents().topic_problems.clone();
        problems.retain(|problem| problem.kind() == Kind::LateWrites);
        problems.push(match view.is_promoted() {
            true => {
                let cause = format!("delete the mirror if its source is retired ({})", refusal.message);
                view.problem(Kind::Warning, "", cause)
            }
            false if view.mirror.is_paused => view.problem(Kind::Warning, "", refusal.message),
            false => view.problem(Kind::Stalled, "", refusal.message),
        });
        problems
    });
    let is_clean = problems.iter().all(|problem| problem.kind() == Kind::Warning);
    replace_problems(&mut memory.contents().topic_problems, problems);
    is_responsible && is_clean
}

async fn copy_topics(control: &MirrorControl, view: &MirrorView) -> Result<Vec<MirrorProblem>, Refusal> {
    let source = control.mirrors.cluster(&view.mirror)?;
    let mut sync = TopicSync::begin(control, view, &source).await?;
    sync.copy_all().await?;
    let late_writes = late_writes::find(control, view, &source, &sync).await?;
    sync.problems.extend(late_writes);
    Ok(sync.problems)
}

pub(super) async fn sync_states(control: &MirrorControl, name: &Arc<str>) {
    let memory = control.memories.of(name);
    let _turn = memory.state_turn.acquire().await;
    let Ok(view) = MirrorView::find(&control.state, name) else { return };
    if let Err(refusal) = Box::pin(paused_ends::read(control, &view)).await {
        // The round of topics reports an unavailable source.
        tracing::debug!(mirror = %name, error = refusal.message, "the lag of paused topics is unknown");
    }
    let topics = view.filter(|topic| topic.record.state == MirrorState::Following);
    if topics.is_empty() {
        let mut contents = memory.contents();
        *contents = Contents {
            topic_problems: std::mem::take(&mut contents.topic_problems),
            paused_ends: std::mem::take(&mut contents.paused_ends),
            ..Contents::default()
        };
        return;
    }
    let result = Box::pin(state_sync::run(control, &view, topics, RoundKind::Periodic)).await;
    let mut contents = memory.contents();
    match result {
        Ok(outcome) => {
            contents.groups = outcome.groups;
            replace_problems(&mut contents.state_problems, outcome.problems);
        }
        Err(refusal) => {
            set_unknown(&mut contents.groups, &refusal.message);
            replace_problems(
                &mut contents.state_problems,
                vec![view.problem(Kind::Stalled, "", refusal.message)],
            );
        }
    }
}

/// A group must never appear ready on the strength of an earlier round.
pub(super) fn set_unknown(groups: &mut [MirrorGroupStatus], reason: &str) {
    for group in groups {
        group.set_state(MirrorGroupState::Unspecified);
        reason.clone_into(&mut group.reason);
    }
}

/// Logs only when the number of problems grows, since rounds repeat.
fn replace_problems(stored: &mut Vec<MirrorProblem>, problems: Vec<MirrorProblem>) {
    if problems.len() > stored.len()
        && let Some(new) = problems.iter().find(|problem| !stored.contains(problem))
    {
        tracing::warn!(
            mirror = new.mirror,
            topic = ?new.topic,
            group = ?new.group_id,
            cause = ?new.cause,
            "a mirror needs attention: see `vltava mirror status`"
        );
    }
    *stored = problems;
}
