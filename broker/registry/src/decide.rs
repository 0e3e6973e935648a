//! The decisions of the registry's writer. They make no request and read no clock.

use vltava_broker_groups::coordinators::topic::MESSAGE_MAX;
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ClusterId, ErrorCode, LeaderEpoch, Refusal};
use vltava_proto::v1::ListGroupsResponse;
use vltava_registry::{NUMBER_MAX, Record};

const BATCH_BYTES: usize = 1 << 20;
/// A batch grows up to this size so that it does not end within the versions of one subject.
const SUBJECT_BATCH_BYTES: usize = MESSAGE_MAX - 2 * BATCH_BYTES;

/// One in this many registrations waits for the controller to extend the reservation of ids.
const RESERVATION_BLOCK: u32 = 1_000;

/// The protocol type of the group in which the instances of Confluent's registry or of Karapace elect their leader.
const PROTOCOL_TYPE: &str = "sr";

pub fn read_only(why: &str) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, format!("the schema registry is read-only {why}"))
}

/// What the metadata say about `_schemas`.
#[derive(Clone, Copy)]
pub struct TopicHistory<'a> {
    pub cluster: ClusterId,
    /// The topic's `schema.registry.owner`; empty if no registry of Vltava has written to it here.
    pub owner: &'a str,
    /// The version of the topic's mirror state, if a failover has opened it.
    pub failover_version: Option<u64>,
    /// The metadata show an unclean election until the ISR grows, and then the controller changes the owner.
    pub unclean_epoch: Option<LeaderEpoch>,
    pub is_restored: bool,
}

/// What must happen before this cluster's first write to a topic that is new, that others have written, or that has
/// had an unclean election.
pub struct Takeover {
    /// The new value of `schema.registry.owner`. It names a failover, so that each one skips ids once.
    pub owner: String,
    /// The topic is a copy that may lack the last registrations, whose ids clients still hold.
    pub is_incomplete_copy: bool,
}

impl Takeover {
    pub fn pending(topic: &TopicHistory<'_>) -> Option<Self> {
        let mut owner = topic.cluster.to_string();
        if let Some(version) = topic.failover_version {
            owner += &format!(":failover-{version}");
        }
        if let Some(epoch) = topic.unclean_epoch {
            owner += &format!(":unclean-{}", epoch.get());
        }
        let is_incomplete_copy =
            topic.failover_version.is_some() || (topic.is_restored && topic.owner.is_empty());
        (topic.owner != owner).then_some(Self { owner, is_incomplete_copy })
    }
}

/// The contents of a `_schemas` that has no owner yet.
pub struct ForeignTopic {
    pub has_other_records: bool,
    pub has_schemas: bool,
    pub has_doubtful_offsets: bool,
}

pub fn check_adoptable(topic: &ForeignTopic) -> Result<(), Refusal> {
    if topic.has_other_records && !topic.has_schemas {
        // Compaction would destroy another application's records.
        return Err(read_only(&format!(
            "because topic {TOPIC} holds other records than schemas: move them, and delete it"
        )));
    }
    if topic.has_doubtful_offsets {
        return Err(read_only(&format!(
            "because {TOPIC} was copied from Redpanda without its offsets, on which the ids depend: delete and purge \
             the topic, and use `vltava schemas import` or `vltava mirror`"
        )));
    }
    Ok(())
}

/// The group of a running external registry. An incomplete listing without one proves nothing, and is an error.
pub fn external_group(listing: ListGroupsResponse) -> Result<Option<String>, Refusal> {
    let active = listing.groups.into_iter().find(|group| {
        group.protocol_type == PROTOCOL_TYPE && !matches!(group.state.as_str(), "Empty" | "Dead")
    });
    if let (None, Some(error)) = (&active, listing.error) {
        let message = format!("can't tell whether another schema registry is running: {}", error.message);
        return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message));
    }
    Ok(active.map(|group| group.group_id))
}

/// The reservation that covers the id after `highest_id`.
pub fn reservation_above(highest_id: u32) -> u32 {
    (highest_id / RESERVATION_BLOCK + 1).saturating_mul(RESERVATION_BLOCK).min(NUMBER_MAX)
}

/// Takes the records of one batch from the front of `remaining`.
pub fn next_batch(remaining: &mut &[Record], now_ms: i64) -> Result<BatchBuilder, Refusal> {
    let mut batch = BatchBuilder::new(Compression::None);
    while batch.encoded_len_estimate() < SUBJECT_BATCH_BYTES
        && let Some(record) = remaining.split_off_first()
    {
        batch.append(now_ms, Some(&record.key), record.value.as_deref(), &[])?;
        if batch.encoded_len_estimate() >= BATCH_BYTES
            && !remaining.first().is_some_and(|next| next.is_of_same_subject(record))
        {
            break;
        }
    }
    Ok(batch)
}

/// Only the client may repeat a change that can be in the log.
pub fn in_doubt(refusal: Refusal) -> Refusal {
    if refusal.code == ErrorCode::MessageTooLarge {
        // No retry helps until the topic's config is corrected.
        return Refusal::new(refusal.code, format!("{TOPIC} refuses the change: {}", refusal.message));
    }
    Refusal::new(ErrorCode::RequestTimedOut, refusal.message)
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::ListedGroup;

    use super::*;

    const NEW: TopicHistory<'static> = TopicHistory {
        cluster: ClusterId::new(5),
        owner: "",
        failover_version: None,
        unclean_epoch: None,
        is_restored: false,
    };

    /// Whether the takeover skips ids. Checks that it happens exactly once.
    fn take_over(topic: TopicHistory<'_>) -> bool {
        let takeover = Takeover::pending(&topic).expect("a takeover is pending");
        assert!(Takeover::pending(&TopicHistory { owner: &takeover.owner, ..topic }).is_none());
        takeover.is_incomplete_copy
    }

    #[test]
    fn ids_are_skipped_once_after_each_failover_and_after_a_restore() {
        assert!(!take_over(NEW));
        assert!(take_over(TopicHistory { is_restored: true, ..NEW }));
        let failed_over = TopicHistory { failover_version: Some(3), ..NEW };
        assert!(take_over(failed_over));
        let owner = Takeover::pending(&failed_over).unwrap().owner;
        assert!(take_over(TopicHistory { owner: &owner, failover_version: Some(7), ..NEW }));
    }

    #[test]
    fn an_unclean_election_needs_a_takeover_but_repeats_no_skip() {
        let owner = NEW.cluster.to_string();
        let unclean_epoch = Some(LeaderEpoch::new(4));
        assert!(!take_over(TopicHistory { owner: &owner, unclean_epoch, is_restored: true, ..NEW }));
    }

    #[test]
    fn another_applications_topic_or_one_with_moved_offsets_is_not_adopted() {
        let is_adopted = |has_other_records, has_schemas, has_doubtful_offsets| {
            check_adoptable(&ForeignTopic { has_other_records, has_schemas, has_doubtful_offsets }).is_ok()
        };
        assert!(is_adopted(false, false, false));
        assert!(is_adopted(true, true, false));
        assert!(!is_adopted(true, false, false));
        assert!(!is_adopted(false, true, true));
    }

    #[test]
    fn only_a_complete_listing_shows_that_no_other_registry_runs() {
        let find = |protocol_type: &str, state: &str, is_complete: bool| {
            let group = ListedGroup {
                group_id: "schema-registry".to_owned(),
                protocol_type: protocol_type.to_owned(),
                state: state.to_owned(),
                ..Default::default()
            };
            let error = (!is_complete).then(|| Refusal::new(ErrorCode::NotCoordinator, "moved").into());
            external_group(ListGroupsResponse { groups: vec![group], covered: Vec::new(), error })
                .map(|it| it.is_some())
                .ok()
        };
        assert_eq!(find("sr", "Stable", true), Some(true));
        assert_eq!(find("sr", "Stable", false), Some(true));
        assert_eq!(find("sr", "Empty", true), Some(false));
        assert_eq!(find("consumer", "Stable", true), Some(false));
        assert_eq!(find("consumer", "Stable", false), None);
    }

    #[test]
    fn the_reservation_always_covers_the_next_id() {
        assert_eq!([0, 999, 1_000, NUMBER_MAX - 1].map(reservation_above), [1_000, 1_000, 2_000, NUMBER_MAX]);
    }

    #[test]
    fn a_batch_ends_within_a_subject_only_at_the_topics_size_limit() {
        let sizes = |subjects: &[&str]| {
            let record = |subject: &&str| Record {
                key: format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#).into(),
                value: Some(vec![b' '; BATCH_BYTES / 2].into()),
            };
            let records: Vec<_> = subjects.iter().map(record).collect();
            let mut remaining = &records[..];
            let mut sizes = Vec::new();
            while let before @ 1.. = remaining.len() {
                assert!(next_batch(&mut remaining, 0).unwrap().encoded_len_estimate() <= MESSAGE_MAX);
                sizes.push(before - remaining.len());
            }
            sizes
        };
        assert_eq!(sizes(&["a", "b", "c", "d", "e"]), [2, 2, 1]);
        assert_eq!(sizes(&["a", "b", "b", "b", "c"]), [4, 1]);
        assert_eq!(sizes(&["a"; 40]), [28, 12]);
    }

    #[test]
    fn a_change_that_may_be_written_is_not_reported_as_a_moved_leader() {
        let code = |code| in_doubt(Refusal::new(code, "")).code;
        assert_eq!(code(ErrorCode::NotLeaderOrFollower), ErrorCode::RequestTimedOut);
        assert_eq!(code(ErrorCode::MessageTooLarge), ErrorCode::MessageTooLarge);
    }
}
