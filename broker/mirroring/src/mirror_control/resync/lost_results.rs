//! Resets the queues and schedules whose results a resync removes. Otherwise a failover would skip that work until the
//! source's results are copied. The mirror's rounds advance them again.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_broker_core::configs;
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::job::Turn;
use vltava_broker_queues::schedules::{Schedules, state_requests};
use vltava_coordinator::share_partition::StoredState;
use vltava_model::{LeaderEpoch, Offset, OffsetRanges, Refusal, TopicPartition};
use vltava_schedule::ScheduleState;

use super::RETRY_TIMEOUT;
use crate::mirror_control::view::LocalTopic;

/// `changed` are the topics that lose records. Only progress in read-only topics is reset.
pub(super) fn reset_queues(
    state: &BrokerState,
    turn: &mut Turn<'_>,
    changed: &BTreeSet<Arc<str>>,
) -> Result<(), Refusal> {
    let image = state.image();
    let is_read_only = |partition: &TopicPartition| image.mirrors().is_read_only(partition.topic);
    for id in turn.groups.share_groups_of(|topic| image.mirrors().is_read_only(topic)) {
        let queues: Vec<_> =
            turn.groups.all_share_progress(&id).map(|(it, _)| it).filter(is_read_only).collect();
        let config = configs::share_group(&image, &state.options, id.as_str());
        let mut jobs = Vec::new();
        if config.dead_letter_topic.as_deref().is_some_and(|topic| changed.contains(topic)) {
            jobs.extend(queues.iter().map(|it| (*it, StoredState::at(Offset::ZERO))));
        }
        // The results of a redrive are in the queue.
        let mut done = Vec::new();
        if queues.iter().filter_map(|it| image.topic(it.topic)).any(|topic| changed.contains(&topic.name)) {
            let partitions = turn.groups.done_dead_letters(&id).map(|(it, _)| it).filter(is_read_only);
            done.extend(partitions.map(|it| (it, OffsetRanges::default())));
        }
        turn.groups.restore_share_group(&mut turn.context, &id, jobs, done, turn.output)?;
    }
    Ok(())
}

pub(super) async fn reset_schedules(
    schedules: &Schedules,
    mut topics: Vec<LocalTopic>,
    changed: &BTreeSet<String>,
) -> Result<(), Refusal> {
    topics.retain(|topic| {
        let config = schedules.state.topic_config(topic.image.id);
        config.delivery.as_ref().is_some_and(|it| changed.contains(&*it.target))
    });
    for topic in topics {
        let epochs: Vec<_> = topic.image.partitions().map(|(index, it)| (index, it.leader_epoch)).collect();
        for (index, epoch) in epochs {
            reset_schedule(schedules, topic.image.topic_partition(index), epoch).await?;
        }
    }
    Ok(())
}

async fn reset_schedule(
    schedules: &Schedules,
    partition: TopicPartition,
    epoch: LeaderEpoch,
) -> Result<(), Refusal> {
    // The later epoch invalidates the leader's index, which lacks the delivered records.
    let empty = ScheduleState { leader_epoch: epoch.next(), ..ScheduleState::default() };
    let attempt = || async {
        let (generation, _) = state_requests::load(schedules, partition, Some(epoch)).await?;
        state_requests::store(schedules, partition, (generation, 1), &empty).await
    };
    // The leader loads the state once after the stop, which can fence the first attempt.
    if attempt().await.is_ok() { Ok(()) } else { Retry::within(RETRY_TIMEOUT).run(attempt).await }
}
