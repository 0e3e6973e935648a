//! The periodic rounds of each mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_broker_core::supervisor::Tasks;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_model::Refusal;
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind as Kind};

use super::state_rounds::{self, STATE_INTERVAL, replace_problems};
use super::topic_sync::TopicSync;
use super::view::MirrorView;
use super::{MirrorControl, exclusions, late_writes};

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
    let states = state_rounds::run(&control, &name);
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
    let changed = exclusions::forget_deleted(&control.state, view, &source).await?;
    let view = changed.as_ref().unwrap_or(view);
    let mut sync = TopicSync::begin(control, view, &source).await?;
    sync.copy_all().await?;
    let late_writes = late_writes::find(control, view, &source, &sync).await?;
    sync.planner.problems.extend(late_writes);
    Ok(sync.planner.problems)
}
