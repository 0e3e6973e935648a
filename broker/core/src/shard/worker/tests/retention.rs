//! When retention runs, and retention of a topic that waits for groups.

use super::*;
use crate::state::consumed_offsets::ConsumedOffset;

#[test]
fn retention_needs_the_offsets_of_all_currently_configured_groups() {
    let groups = |names: &[&str]| names.iter().map(|name| (*name).into()).collect::<Arc<[Arc<str>]>>();
    let mut alone = Follower::new(1);
    alone.config.segment_bytes = 100;
    alone.config.retention_bytes = Some(1);
    alone.config.min_insync_replicas = 1;
    alone.config.retention_until_consumed = groups(&["audit"]);
    alone.assign_led_by(ME, vec![ME], 1);
    for end in 1..=5 {
        alone.produce(&[None]);
        alone.wait_until_durable(end);
    }
    let mut start_after = |config: &[&str], asked: &[&str]| {
        let response =
            ConsumedOffset { groups: groups(asked), lowest: Offset::new(3), requested_at: Instant::now() };
        alone.worker.state.consumed.store(Arc::new([(partition(), response)].into()));
        alone.config.retention_until_consumed = groups(config);
        alone.assign_led_by(ME, vec![ME], alone.epoch + 1);
        alone.take(Command::Maintain { retention: true });
        alone.shared.log_start().get()
    };
    assert_eq!(start_after(&["audit", "new"], &["audit"]), 0, "the new one was added since");
    assert_eq!(start_after(&["audit"], &["audit", "old"]), 3);
}

#[test]
fn retention_that_is_requested_during_a_pass_runs_in_the_next_one() {
    let mut alone = Follower::new(1);
    alone.config.segment_bytes = 100;
    alone.config.retention_bytes = Some(1);
    alone.config.min_insync_replicas = 1;
    alone.assign_led_by(ME, vec![ME], 1);
    // So many that one slice cannot even skip them.
    let remaining = std::iter::repeat_n(partition(), 2_000_000).collect();
    alone.worker.file_pass =
        Some(maintenance::FilePass { remaining, has_retention: false, next_slice: Instant::now() });
    for end in 1..=2 {
        alone.produce(&[None]);
        alone.wait_until_durable(end);
    }
    assert!(alone.worker.file_pass.is_some(), "the records waited for the whole pass");
    alone.take(Command::Maintain { retention: true });
    while let Some(pass) = &mut alone.worker.file_pass {
        pass.remaining.truncate(1);
        let _entered = alone.runtime.enter();
        alone.worker.turn();
    }
    assert_eq!(alone.shared.log_start(), Offset::ZERO);
    alone.maintain();
    assert_eq!(alone.shared.log_start(), Offset::new(1));
}

#[test]
fn an_idle_compacted_topic_is_rolled_after_its_maximum_lag() {
    let segments_after = |is_compacted, max_compaction_lag_ms| {
        let mut follower = Follower::new(1);
        follower.config.cleanup.compact = is_compacted;
        follower.config.max_compaction_lag_ms = max_compaction_lag_ms;
        follower.worker.state.clock.update(ME, &[], 1);
        follower.assign(1);
        follower.agree();
        follower.get(0..1, 1);
        // Maintenance compares the clock with the wall clock again, which can set it back by a millisecond.
        let appended_ms = follower.worker.state.clock.now_ms();
        while follower.worker.state.clock.now_ms() <= appended_ms + 2 {
            std::thread::yield_now();
        }
        follower.maintain();
        follower.shared.reader().unwrap().segments_from(Offset::ZERO).unwrap().len()
    };
    assert_eq!(
        [segments_after(true, 0), segments_after(true, 3_600_000), segments_after(false, 0)],
        [2, 1, 1]
    );
}

#[test]
fn a_shard_leaves_the_fsyncs_of_append_times_to_another_thread() {
    let mut alone = Follower::new(1);
    alone.worker.state.clock.update(ME, &[], 1);
    alone.config.min_insync_replicas = 1;
    alone.assign_led_by(ME, vec![ME], 1);
    alone.produce(&[None]);
    alone.wait_until_durable(1);
    let path = std::path::Path::new(DIR).join("last-append-checkpoint");
    let is_saved = |alone: &Follower| vltava_storage::Storage::open(&alone.storage, &path).is_ok();
    alone.take(Command::Maintain { retention: true });
    assert!(!is_saved(&alone));
    alone.worker.state.directories.save_last_appends();
    assert!(is_saved(&alone));
}
