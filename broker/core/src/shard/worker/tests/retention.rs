//! Retention of a topic that waits for groups.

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
