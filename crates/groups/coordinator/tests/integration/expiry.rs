//! Offsets that retention waits for do not expire.

use std::sync::Arc;
use std::time::Duration;

use vltava_coordinator::{Coordinator, GroupId, OffsetAndMetadata, OffsetKey, Output, Record, Settings};
use vltava_model::{Offset, PartitionIndex};

#[test]
fn kept_offsets_do_not_expire() {
    let mut groups = Coordinator::new(Arc::new(Settings::default()));
    let key = |topic: &str| OffsetKey { topic: topic.into(), partition: PartitionIndex::new(0) };
    for (group, topic) in [("billing", "orders"), ("billing", "payments"), ("audit", "orders")] {
        let value = OffsetAndMetadata {
            offset: Offset::new(7),
            leader_epoch: None,
            metadata: "".into(),
            at_ms: 0,
            expires_ms: None,
            topic_id: None,
            is_mirrored: false,
            source: None,
        };
        groups.replay(Record::Offset { group: group.into(), key: key(topic), value: Some(value) });
    }
    let is_kept = |group: &GroupId, key: &OffsetKey| group.as_str() == "billing" && *key.topic == *"orders";
    groups.expire(i64::MAX, is_kept, &mut Output::default());
    let left = |group: &str| {
        groups.all_committed(&group.into()).map(|(key, _)| key.topic.to_string()).collect::<Vec<_>>()
    };
    assert_eq!((left("billing"), left("audit")), (vec!["orders".to_owned()], Vec::new()));

    for (wall_ms, expected) in [(999, 1), (1_000, 0)] {
        groups.expire_after(Duration::from_secs(1), wall_ms, |_, _| false, &mut Output::default());
        assert_eq!(
            groups.all_committed(&"billing".into()).count(),
            expected,
            "another retention limits them"
        );
    }
}
