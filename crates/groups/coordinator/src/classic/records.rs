//! Conversion to and from a group's record.

use std::sync::Arc;
use std::time::Duration;

use vltava_model::Time;

use super::{ClassicGroup, ClassicPhase, Member};
use crate::group_step::GroupStep;
use crate::ids::MemberId;
use crate::record::{GroupRecord, MemberRecord};
use crate::request::{Client, Protocol};

/// How many bytes the departures from one generation may write. Each one rewrites all members, so without a limit the
/// cost of stopping a whole group would grow with the square of its size.
const DEPARTURE_BYTES_MAX: usize = 1 << 20;

impl ClassicGroup {
    pub(super) fn to_record(&self) -> GroupRecord {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let member = |(id, member): (&_, &Member)| MemberRecord {
            member: Clone::clone(id),
            instance: member.instance.clone(),
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            rebalance_timeout: member.rebalance_timeout,
            session_timeout: member.session_timeout,
            subscription: member.metadata(protocol),
            assignment: member.assignment.clone(),
        };
        GroupRecord {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since_ms: self.since_ms,
            members: self.members.iter().map(member).collect(),
        }
    }

    /// Ends a member's session in the stored generation. A coordinator that takes over during the rebalance would
    /// otherwise wait for that session, while nobody consumes. Removing the member would not do, because the group
    /// would then be loaded as stable, with partitions that have no owner.
    ///
    /// The first departure is always stored, because it makes the next coordinator rebalance.
    pub(super) fn store_departure(&mut self, step: &mut GroupStep, id: &MemberId) {
        if let Some(stored) = self.stored.as_ref().filter(|it| has_room_for_departure(it))
            && let Some(index) = stored.members.iter().position(|it| it.member == *id)
        {
            let mut record = GroupRecord::clone(stored);
            record.members[index].session_timeout = Duration::ZERO;
            self.store_record(step, record);
        }
    }

    /// Restores a group. Sessions start with [`Self::begin`].
    pub fn from_record(record: GroupRecord) -> Self {
        let mut group = Self::new();
        group.stored = Some(Arc::new(record.clone()));
        group.phase = if record.members.is_empty() { ClassicPhase::Empty } else { ClassicPhase::Stable };
        group.since_ms = record.since_ms;
        group.generation = record.generation;
        group.protocol_type = Some(record.protocol_type).filter(|name| !name.is_empty());
        let name = record.protocol.clone().unwrap_or_default();
        for stored in record.members {
            let member = Member {
                instance: stored.instance,
                client: Client { id: stored.client_id, host: stored.client_host, connection: 0 },
                session_timeout: stored.session_timeout,
                rebalance_timeout: stored.rebalance_timeout,
                protocols: Arc::new([Protocol { name: name.clone(), metadata: stored.subscription }]),
                assignment: stored.assignment,
                joining: None,
                syncing: None,
                has_synced: true,
                is_new: false,
                generation: None,
                expires: Time::default(),
            };
            group.add(stored.member, member);
        }
        group.protocol = record.protocol;
        group.leader = record.leader;
        group
    }

    /// Starts all sessions: members could not send heartbeats while the group had no coordinator.
    pub fn begin(&mut self, now: Time) {
        self.for_each_member(|_, member| member.renew_session(now));
    }
}

fn has_room_for_departure(stored: &GroupRecord) -> bool {
    let departures = stored.members.iter().filter(|it| it.session_timeout.is_zero()).count();
    departures == 0 || (departures + 1).saturating_mul(stored.size()) <= DEPARTURE_BYTES_MAX
}
