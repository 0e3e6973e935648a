//! Follows the source's log starts, once this cluster has what became of the deleted records.
//!
//! A deletion waits for a round of all groups that began after it. Otherwise a group's copied offset could be out of
//! range after a failover, and the group would continue at the log end. It then waits for the topics with its results.
//! A log start that has moved because the source lost records is not followed: the topic fails instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use vltava_kafka_client::TopicPartition as SourcePartition;
use vltava_mirror::deferred::Deferred;
use vltava_mirror::log_start_holds::ResultTopics;
use vltava_model::{Backoff, MirrorState, Refusal, TopicId};
use vltava_proto::v1::{self, MirrorTransition};

use super::{Round, RoundKind};
use crate::mirror::LogStartMove;
use crate::mirror_control::memory::LogStartHold;
use crate::mirror_control::view::MirrorView;
use crate::mirror_control::{MirrorControl, brokers, source, transitions};

const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

type Moves = BTreeMap<TopicId, Vec<LogStartMove>>;
type DeferredMoves = BTreeMap<TopicId, Deferred<SourcePartition, Vec<LogStartMove>>>;

/// Runs until it is dropped.
pub async fn run(control: &MirrorControl, name: &Arc<str>) {
    let memory = control.memories.of(name);
    let mut deferred = DeferredMoves::new();
    let mut backoff = POLL_BACKOFF;
    loop {
        tokio::time::sleep(backoff.next_delay()).await;
        let mut moves = Moves::new();
        for step in control.mirrors.pending_log_starts(name) {
            moves.entry(step.handle.partition().topic).or_default().push(step);
        }
        deferred.retain(|topic, _| moves.contains_key(topic));
        let mut causes = BTreeMap::new();
        if !moves.is_empty() {
            causes = Box::pin(follow(control, name, &moves, &mut deferred)).await.unwrap_or_else(|refusal| {
                moves.keys().map(|topic| (*topic, refusal.message.clone())).collect()
            });
        }
        if causes.is_empty() {
            backoff.reset();
        }
        let holds = &mut memory.contents().log_start_holds;
        holds.retain(|topic, _| causes.contains_key(topic));
        for (topic, cause) in causes {
            let since = holds.get(&topic).map_or_else(Instant::now, |hold| hold.since);
            holds.insert(topic, LogStartHold { since, cause });
        }
    }
}

/// Returns the topics that have not advanced, each with the cause.
async fn follow(
    control: &MirrorControl,
    name: &str,
    moves: &Moves,
    deferred: &mut DeferredMoves,
) -> Result<BTreeMap<TopicId, String>, Refusal> {
    let state = &control.state;
    let view = MirrorView::find(state, name)?;
    let round = Round::new(control, &view, RoundKind::Periodic)?;
    let failed = fail_last_copies(&round, moves).await?;
    let groups = match view.mirror.groups.is_empty() {
        true => BTreeMap::new(),
        false => brokers::sync_states(state, name).await?.groups,
    };
    let result_topics = ResultTopics::new(groups.values());
    let mut results = BTreeMap::new();
    for topic in moves.keys().filter(|id| !failed.contains(id)).filter_map(|id| view.image.topic(*id)) {
        let config = state.topic_config(topic.id);
        results
            .insert(topic.id, result_topics.of(&topic.name, config.delivery.as_ref().map(|it| &*it.target)));
    }
    let all_results: BTreeSet<String> = results.values().flatten().cloned().collect();
    let ends = round.read_ends(all_results).await?;
    let mut causes = BTreeMap::new();
    let mut released = Vec::new();
    for (topic, results) in results {
        let required = round.required_ends(&results, &ends);
        match deferred.entry(topic).or_default().offer(moves[&topic].clone(), required, &ends.local).state {
            Some(moves) => released.extend(moves),
            // Whoever may describe this topic sees the cause, so it does not name the others.
            None => {
                _ = causes.insert(
                    topic,
                    "their results may be among the uncopied records of other topics".to_owned(),
                )
            }
        }
    }
    let deletions: Vec<_> = released.iter().map(|step| step.apply(state)).collect();
    let outcomes = join_all(deletions).await;
    for (step, outcome) in released.iter().zip(outcomes) {
        causes.extend(outcome.err().map(|refusal| (step.handle.partition().topic, refusal.message)));
    }
    Ok(causes)
}

/// Returns the topics that hold records which the source has lost. The source records a loss before its log start
/// moves, so a response that is newer than the moves shows it.
async fn fail_last_copies(round: &Round<'_>, moves: &Moves) -> Result<BTreeSet<TopicId>, Refusal> {
    let losses = source::losses(&round.source).await?;
    let mut failed = BTreeSet::new();
    let mut failures = Vec::new();
    for topic in round.view.topics.values() {
        let mut last_copy = None;
        for step in moves.get(&topic.image.id).into_iter().flatten() {
            let partition = step.handle.partition().partition.get();
            let start = step.handle.shared().log_start().get();
            if let Err(reason) = losses.check(topic.record.source_topic_id, partition, start)
                && round.control.mirrors.deletes_records(step).await?
            {
                last_copy = Some(reason);
                break;
            }
        }
        let Some(reason) = last_copy else { continue };
        failed.insert(topic.image.id);
        if topic.record.state == MirrorState::Following {
            tracing::error!(mirror = round.view.name(), topic = topic.name(), %reason, "a mirrored topic has failed");
            let failure = transitions::transition(topic, v1::MirrorState::Failed);
            failures.push(MirrorTransition { reason: reason.to_string(), ..failure });
        }
    }
    transitions::apply(&round.control.state, round.view.name(), failures).await?;
    Ok(failed)
}
