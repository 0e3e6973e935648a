//! The periodic maintenance of shards and journals, which includes retention.

use std::sync::Arc;
use std::time::Instant;

use vltava_broker_core::configs;
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::{MAINTENANCE_INTERVAL, Shards};
use vltava_broker_groups::groups::{GroupCoordinators, consumed};

pub async fn run(groups: Arc<GroupCoordinators>, shards: Shards) {
    let state = &groups.state;
    let mut ticks = tokio::time::interval(MAINTENANCE_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_retention = Instant::now();
    let mut asker = consumed::ConsumedOffsetsFetcher::default();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = state.clock.corrected.notified() => {}
        }
        let retention = last_retention.elapsed() >= state.options.retention_interval;
        if retention {
            last_retention = Instant::now();
            state.clock.report();
            let image = state.image();
            state.topics.forget(|topic| image.topic_named(topic).is_some());
        }
        asker.refresh(&groups, retention).await;
        for shard in shards.iter() {
            shard.send_waiting(Command::Maintain { retention }).await;
        }
        let journal_bytes = state.limits().journal_bytes;
        let journal_age = state.limits().journal_age;
        let disk_max_percent = configs::healing(&state.image(), &state.options).disk_max_percent;
        let directories = state.directories.clone();
        let reserving = vltava_threads::offload_waiting(move || {
            directories.measure_fullness(disk_max_percent);
            directories.limit_journals(journal_bytes);
            directories.erase_journals(journal_age);
            directories.set_room_aside();
        });
        if let Err(error) = reserving.await {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}
