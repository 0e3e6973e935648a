//! The task of a queue: loads its state, stores each change, and runs its timers, until it is idle or no longer this
//! leader's.

use std::sync::Arc;

use vltava_broker_core::configs;
use vltava_broker_core::requests::inspect;
use vltava_broker_core::requests::offsets::{self, OffsetSpec};
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::supervisor::Tasks;
use vltava_broker_groups::coordinators::host::RETRY_BACKOFF;
use vltava_broker_groups::groups::share_requests;
use vltava_coordinator::share_partition::SharePartition;
use vltava_coordinator::{LoadedShareState, ShareWrite};
use vltava_model::configs::share::OffsetReset;
use vltava_model::{ErrorClass, ErrorCode, LeaderEpoch, Offset, Refusal};

use super::dead_letters;
use super::queue::Queue;
use super::registry::Queues;

/// Gives each queue its task, for as long as the broker runs.
pub async fn run_all(queues: Arc<Queues>) {
    let mut tasks = Tasks::default();
    loop {
        tokio::select! {
            biased;
            () = tasks.reap() => {}
            opened = queues.next_opened() => {
                for queue in opened {
                    tasks.spawn(run(queues.clone(), queue));
                }
            }
        }
    }
}

async fn run(queues: Arc<Queues>, queue: Arc<Queue>) {
    let ended = tokio::select! {
        biased;
        why = follow_metadata(&queues.state, &queue) => Err(why),
        served = serve(&queues, &queue) => served,
        why = dead_letters::writer::run(&queues.state, &queue) => Err(why),
    };
    if let Err(why) = ended {
        tracing::debug!(group = %queue.group, partition = queue.handle.shared().name(), %why, "closing a queue");
        queues.close(&queue, why);
    }
}

/// Applies changes of the group's configs. Returns when this broker no longer leads.
async fn follow_metadata(state: &BrokerState, queue: &Queue) -> Refusal {
    let mut published = state.metadata_published();
    loop {
        published.borrow_and_update();
        match queue.check_leader(state) {
            Ok(epoch) if epoch != queue.epoch() || check_not_mirrored(state, queue).is_err() => {
                queue.wake_host()
            }
            Ok(_) => {}
            Err(why) => return why,
        }
        queue.set_config(configs::share_group(&state.image(), &state.options, queue.group.as_str()));
        if published.changed().await.is_err() {
            return Refusal::new(ErrorCode::NotLeaderOrFollower, "the broker is stopping");
        }
    }
}

/// Returns `Ok` when it has closed the queue because it is idle.
async fn serve(queues: &Queues, queue: &Arc<Queue>) -> Result<(), Refusal> {
    let mut loaded = loop {
        match load(queues, queue).await {
            Ok(loaded) => break loaded,
            Err(refusal) => wait_to_retry(queue, refusal).await?,
        }
        if queues.close_if_idle(queue) {
            return Ok(());
        }
    };
    let mut sequence = 0;
    loop {
        check_not_mirrored(&queues.state, queue)?;
        let epoch = queue.check_leader(&queues.state)?;
        if epoch != queue.epoch() {
            match reload(queues, queue, epoch, &loaded).await {
                Ok(reloaded) => loaded = reloaded,
                Err(refusal) => wait_to_retry(queue, refusal).await?,
            }
            continue;
        }
        let due = queue.with(|machine, now| machine.next_tick().map(|due| (due, due <= now)))?.flatten();
        if due.is_some_and(|(_, is_due)| is_due) {
            queue.change(|machine, now| machine.tick(now))?;
            continue;
        }
        // Changes that come during a write share the next one.
        if let Some((version, records)) = queue.with(|machine, _| machine.unstored())?.flatten() {
            sequence += 1;
            let write = ShareWrite { owner: loaded.owner, sequence, records };
            match share_requests::store_state(&queues.groups, &queue.group, queue.handle.partition(), &write)
                .await
            {
                Ok(()) => _ = queue.change(|machine, _| machine.stored(version))?,
                Err(refusal) => wait_to_retry(queue, refusal).await?,
            }
        } else if queues.close_if_idle(queue) {
            return Ok(());
        } else if let Some((due, _)) = due {
            // Either way, the next round finds out what to do.
            let _ = tokio::time::timeout_at(queue.instant(due), queue.has_work()).await;
        } else {
            queue.has_work().await;
        }
    }
}

/// Until promotion, the jobs of a mirrored topic belong to the source's workers, and the mirror writes the queue's state.
fn check_not_mirrored(state: &BrokerState, queue: &Queue) -> Result<(), Refusal> {
    if state.image().mirrors().is_read_only(queue.handle.partition().topic) {
        let message = "the topic is mirrored, and share groups get its records after promotion";
        return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message));
    }
    Ok(())
}

/// Fails if the error is final for this queue.
async fn wait_to_retry(queue: &Queue, refusal: Refusal) -> Result<(), Refusal> {
    let is_fenced = matches!(refusal.code, ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch);
    if is_fenced || refusal.code.class() == ErrorClass::GiveUp {
        return Err(refusal);
    }
    let partition = queue.handle.shared().name();
    tracing::debug!(group = %queue.group, partition, %refusal, "a share group's state can't be loaded or stored now");
    tokio::time::sleep(RETRY_BACKOFF).await;
    Ok(())
}

async fn load(queues: &Queues, queue: &Queue) -> Result<LoadedShareState, Refusal> {
    let state = &queues.state;
    queue.set_epoch(queue.check_leader(state)?);
    check_not_mirrored(state, queue)?;
    let loaded =
        share_requests::load_state(&queues.groups, &queue.group, queue.handle.partition(), queue.epoch())
            .await?;
    let settings = (&**queue.config.load()).into();
    let machine = match &loaded.progress {
        None => SharePartition::starting_at(start_offset(state, queue).await?, settings),
        Some(progress) => {
            let valid_end = valid_end(state, queue, progress.leader_epoch).await?;
            SharePartition::load(&progress.records, valid_end, settings).map_err(|error| {
                let message = format!("{error}: reset the offsets of share group '{}'", queue.group);
                Refusal::new(ErrorCode::UnknownServerError, message)
            })?
        }
    };
    queue.begin(machine);
    Ok(loaded)
}

/// Continues in a later epoch with the same locks, as after a follower was moved. The state has to be stored under that
/// epoch, or the next leader would cut it at the end of the earlier one.
async fn reload(
    queues: &Queues,
    queue: &Queue,
    epoch: LeaderEpoch,
    before: &LoadedShareState,
) -> Result<LoadedShareState, Refusal> {
    let loaded =
        share_requests::load_state(&queues.groups, &queue.group, queue.handle.partition(), epoch).await?;
    // This broker may have missed epochs in which another one led, and the group may have been reset.
    let is_own = loaded.progress.as_ref().is_some_and(|progress| {
        progress.leader_epoch == Some(queue.epoch()) || Some(progress) == before.progress.as_ref()
    });
    let valid_end = valid_end(&queues.state, queue, Some(queue.epoch())).await?;
    if !is_own || queue.with(|machine, _| machine.end())? > Some(valid_end) {
        let message =
            format!("the state of share group '{}' has changed in another leader epoch", queue.group);
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, message));
    }
    queue.set_epoch(epoch);
    queue.change(|machine, _| machine.store_again())?;
    Ok(loaded)
}

/// Where a group begins that has not read the partition before.
async fn start_offset(state: &BrokerState, queue: &Queue) -> Result<Offset, Refusal> {
    let find = |at| offsets::find(state, &queue.handle, Some(queue.epoch()), at, queue.isolation());
    // First, or a record that is appended between the two lookups would be skipped.
    let latest = find(OffsetSpec::Latest).await?.offset;
    // Users set the config and start a member right away. Beginning by an older one would skip records for good.
    state.read_index.catch_up().await;
    let reset = configs::share_group(&state.image(), &state.options, queue.group.as_str()).offset_reset;
    let found = match reset {
        OffsetReset::Latest => None,
        OffsetReset::Earliest => find(OffsetSpec::Earliest).await?.offset,
        OffsetReset::ByDuration(age) => {
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            find(OffsetSpec::Timestamp(state.clock.now_ms().saturating_sub(age_ms).max(0))).await?.offset
        }
    };
    Ok(found.or(latest).expect("a log has an end"))
}

/// The offset up to which this log still has the records that a stored state refers to. An unclean election replaces records.
async fn valid_end(
    state: &BrokerState,
    queue: &Queue,
    stored_in: Option<LeaderEpoch>,
) -> Result<Offset, Refusal> {
    let end = match stored_in {
        Some(epoch) => inspect::epoch_end(state, &queue.handle, None, epoch).await?,
        None => None,
    };
    Ok(end.map_or_else(|| queue.handle.shared().log_end(), |end| end.end))
}
