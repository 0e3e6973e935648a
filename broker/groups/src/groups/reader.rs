//! The member that reads a partition in a group, and the reason for its lag. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::backlog::Backlog;
use vltava_coordinator::{GroupDescription, GroupType, OffsetKey};
use vltava_model::Offset;
use vltava_proto::v1::LagReason;

/// A member with records to read fetches continually. One that has not fetched for this long is not
/// consuming.
const FETCH_IDLE_LIMIT: Duration = Duration::from_secs(30);

/// The protocol type whose assignments have a known format.
const CONSUMER: &str = "consumer";

/// The broker of a `PubSub` subscriber reports these reasons in the metadata of its commits. They thus outlast the
/// member and a move of the coordinator.
const REPORTED_REASONS: [(LagReason, &str); 2] =
    [(LagReason::Overdue, "vltava.overdue-delivery"), (LagReason::Skipped, "vltava.skipped-records")];

/// The metadata of a commit that reports this reason. It is empty for all others.
pub fn metadata_of(reason: LagReason) -> &'static str {
    REPORTED_REASONS.iter().find(|(it, _)| *it == reason).map_or("", |(_, metadata)| metadata)
}

/// The reason that the metadata of a commit reports.
pub fn reported_reason(metadata: &str) -> LagReason {
    REPORTED_REASONS.iter().find(|(_, it)| *it == metadata).map_or(LagReason::None, |(reason, _)| *reason)
}

/// The reader of a partition in a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reader {
    /// The group has no members.
    NoMembers,
    /// The group is rebalancing, or its members are not consumers.
    Unknown,
    /// The member with this `client.id`.
    Client(Arc<str>),
}

/// The readers of all partitions of a group.
pub struct Readers {
    has_members: bool,
    clients: BTreeMap<OffsetKey, Arc<str>>,
}

impl Readers {
    pub fn of(group: &GroupDescription) -> Self {
        let mut clients = BTreeMap::new();
        if *group.protocol_type == *CONSUMER || group.group_type == GroupType::Streams {
            for member in &group.members {
                clients.extend(member.partitions().into_iter().map(|key| (key, member.client_id.clone())));
            }
        }
        Self { has_members: !group.members.is_empty(), clients }
    }

    pub fn of_partition(&self, key: &OffsetKey) -> Reader {
        match self.clients.get(key) {
            Some(client) => Reader::Client(client.clone()),
            None if self.has_members => Reader::Unknown,
            None => Reader::NoMembers,
        }
    }
}

impl Reader {
    pub fn client_id(&self) -> Option<Arc<str>> {
        match self {
            Self::Client(id) => Some(id.clone()),
            Self::NoMembers | Self::Unknown => None,
        }
    }

    /// What keeps it from consuming beyond a committed offset, whose metadata has the `reported` reason.
    pub fn lag_reason(&self, committed: Offset, reported: LagReason, backlog: &Backlog) -> LagReason {
        let next = backlog.first_record.unwrap_or(committed);
        if backlog.records(committed) == 0 {
            LagReason::None
        } else if reported == LagReason::Overdue {
            // This is also why the group may have no members.
            reported
        } else if *self == Self::NoMembers {
            LagReason::NoMembers
        } else if backlog.last_stable.is_some_and(|stable| stable <= next) {
            LagReason::OpenTransaction
        } else if backlog.is_throttled {
            LagReason::Throttled
        } else if reported != LagReason::None {
            reported
        } else if backlog.time_since_fetch >= FETCH_IDLE_LIMIT {
            LagReason::NotFetched
        } else {
            LagReason::None
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A plain backlog of `end` records.
    pub fn backlog(end: u64) -> Backlog {
        Backlog {
            log_start: Offset::ZERO,
            end: Offset::new(end),
            first_record: None,
            timestamp_ms: None,
            invisible: 0,
            last_stable: None,
            is_throttled: false,
            time_since_fetch: Duration::ZERO,
        }
    }

    #[test]
    fn lag_reasons_outside_the_readers_control_come_first() {
        let member = Reader::Client("app".into());
        let reason =
            |reader: &Reader, at: u64, backlog| reader.lag_reason(Offset::new(at), LagReason::None, &backlog);
        assert_eq!(reason(&member, 4, backlog(10)), LagReason::None, "it is only slow");
        assert_eq!(reason(&Reader::NoMembers, 4, backlog(10)), LagReason::NoMembers);
        assert_eq!(reason(&Reader::NoMembers, 10, backlog(10)), LagReason::None, "there is nothing to read");
        let open = Backlog { last_stable: Some(Offset::new(6)), is_throttled: true, ..backlog(10) };
        assert_eq!(reason(&member, 6, open), LagReason::OpenTransaction);
        assert_eq!(reason(&member, 5, open), LagReason::Throttled, "there is a record before it");
        let marker = Backlog { first_record: Some(Offset::new(6)), invisible: 1, ..open };
        assert_eq!(reason(&member, 5, marker), LagReason::OpenTransaction, "it waits behind the marker");
        let paused = Backlog { time_since_fetch: FETCH_IDLE_LIMIT, ..backlog(10) };
        assert_eq!(reason(&member, 4, paused), LagReason::NotFetched);
        assert_eq!(
            reason(&member, 9, Backlog { invisible: 1, ..paused }),
            LagReason::None,
            "a marker is no lag"
        );
    }

    #[test]
    fn a_reported_reason_explains_a_lag() {
        let reason = |reader: &Reader, at: u64, reported| {
            reader.lag_reason(Offset::new(at), reported_reason(metadata_of(reported)), &backlog(10))
        };
        assert_eq!(reason(&Reader::NoMembers, 4, LagReason::Overdue), LagReason::Overdue);
        assert_eq!(reason(&Reader::NoMembers, 4, LagReason::Skipped), LagReason::NoMembers);
        assert_eq!(reason(&Reader::Unknown, 4, LagReason::Skipped), LagReason::Skipped);
        assert_eq!(reason(&Reader::Unknown, 10, LagReason::Overdue), LagReason::None);
        assert_eq!(reported_reason("an application's text"), LagReason::None);
    }
}
