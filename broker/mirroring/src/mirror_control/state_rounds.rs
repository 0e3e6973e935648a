//! Starts the rounds that copy the progress of groups and schedules, and keeps their results.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_model::{Backoff, MirrorState, Refusal, TopicId};
use vltava_proto::v1::{MirrorGroupState, MirrorGroupStatus, MirrorProblem, MirrorProblemKind as Kind};
use vltava_threads::lock;

use super::memory::{Contents, Memory, StateRound};
use super::state_sync::{self, RoundKind, log_start_moves};
use super::view::MirrorView;
use super::{MirrorControl, paused_ends};

pub(super) const STATE_INTERVAL: Duration = Duration::from_secs(5);
/// When a topic begins to follow, its groups' progress should arrive with its first records. Its leaders and the
/// coordinators may still be starting, so one early round is not enough.
const EARLY_INTERVALS: Backoff = Backoff::new(Duration::from_millis(200), STATE_INTERVAL);
/// Rounds on request take about one part in this many of the time, which limits the load on the source.
const PAUSE_FACTOR: u32 = 10;

/// Runs until it is dropped.
pub(super) async fn run(control: &MirrorControl, name: &Arc<str>) {
    tokio::join!(biased; run_periodically(control, name), log_start_moves::run(control, name));
}

async fn run_periodically(control: &MirrorControl, name: &Arc<str>) {
    let mut published = control.state.metadata_published();
    let mut intervals = EARLY_INTERVALS;
    loop {
        let mut known = following_topics(control, name);
        if control.state.is_active() {
            sync_states(control, name).await;
        }
        let due_at = Instant::now() + intervals.next_delay();
        while Instant::now() < due_at {
            match tokio::time::timeout_at(due_at, published.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                Err(_) => break,
            }
            let following = following_topics(control, name);
            if !following.is_subset(&known) {
                // A drill may have changed the local configs.
                lock(&control.memories.of(name).group_configs).values_mut().for_each(|hash| *hash = None);
                intervals.reset();
                break;
            }
            known = following;
        }
    }
}

fn following_topics(control: &MirrorControl, name: &str) -> BTreeSet<TopicId> {
    let image = control.state.image();
    image.mirrors().topics_of(name).filter(|it| it.state == MirrorState::Following).map(|it| it.id).collect()
}

pub(super) async fn sync_states(control: &MirrorControl, name: &Arc<str>) {
    let memory = control.memories.of(name);
    let _turn = memory.state_turn.acquire().await;
    run_round(control, name, &memory).await;
}

/// Returns the groups of a round that began after this call. Concurrent callers share that round.
pub(super) async fn next_round(
    control: &MirrorControl,
    name: &Arc<str>,
) -> Result<Vec<MirrorGroupStatus>, Refusal> {
    let requested_at = Instant::now();
    let memory = control.memories.of(name);
    let last = memory.contents().last_round.clone();
    if let Some(last) = last {
        let pause = (last.ended_at - last.started_at) * PAUSE_FACTOR;
        tokio::time::sleep_until(last.ended_at + pause.min(STATE_INTERVAL)).await;
    }
    let _turn = memory.state_turn.acquire().await;
    if memory.contents().last_round.as_ref().is_none_or(|last| last.started_at <= requested_at) {
        run_round(control, name, &memory).await;
    }
    let contents = memory.contents();
    match contents.last_round.as_ref().and_then(|last| last.error.clone()) {
        Some(refusal) => Err(refusal),
        None => Ok(contents.groups.clone()),
    }
}

async fn run_round(control: &MirrorControl, name: &str, memory: &Memory) {
    let started_at = Instant::now();
    let error = Box::pin(copy_states(control, name, memory)).await.err();
    memory.contents().last_round = Some(StateRound { started_at, ended_at: Instant::now(), error });
}

async fn copy_states(control: &MirrorControl, name: &str, memory: &Memory) -> Result<(), Refusal> {
    // The round of topics reports this error.
    OFFSETS.ensure(&control.state).await?;
    let view = MirrorView::find(&control.state, name)?;
    if let Err(refusal) = Box::pin(paused_ends::read(control, &view)).await {
        // The round of topics reports an unavailable source.
        tracing::debug!(mirror = %name, error = refusal.message, "the lag of paused topics is unknown");
    }
    let topics = view.filter(|topic| topic.record.state == MirrorState::Following);
    if topics.is_empty() {
        let mut contents = memory.contents();
        let is_paused = view.topics.values().any(|topic| topic.record.state == MirrorState::Paused);
        *contents = Contents {
            state_problems: if is_paused { group_problems(&contents) } else { Vec::new() },
            topic_problems: std::mem::take(&mut contents.topic_problems),
            paused_ends: std::mem::take(&mut contents.paused_ends),
            ..Contents::default()
        };
        return Ok(());
    }
    let result = Box::pin(state_sync::run(control, &view, topics, RoundKind::Periodic)).await;
    let mut contents = memory.contents();
    match result {
        Ok(outcome) => {
            contents.groups = outcome.groups;
            replace_problems(&mut contents.state_problems, outcome.problems);
            outcome.transient_error.map_or(Ok(()), Err)
        }
        Err(refusal) => {
            set_unknown(&mut contents.groups, &refusal.message);
            let mut problems = vec![view.problem(Kind::Stalled, "", &refusal.message)];
            problems.extend(group_problems(&contents));
            replace_problems(&mut contents.state_problems, problems);
            Err(refusal)
        }
    }
}

/// These stay while groups can't be checked, because a failover must name the groups whose progress is wrong or missing.
fn group_problems(contents: &Contents) -> Vec<MirrorProblem> {
    contents.state_problems.iter().filter(|problem| !problem.group_id.is_empty()).cloned().collect()
}

/// A group must never appear ready on the strength of an earlier round.
pub(super) fn set_unknown(groups: &mut [MirrorGroupStatus], reason: &str) {
    for group in groups {
        group.set_state(MirrorGroupState::Unspecified);
        reason.clone_into(&mut group.reason);
    }
}

/// Logs only when the number of problems grows, since rounds repeat.
pub(super) fn replace_problems(stored: &mut Vec<MirrorProblem>, problems: Vec<MirrorProblem>) {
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
