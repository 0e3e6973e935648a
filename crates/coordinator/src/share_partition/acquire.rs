//! Which records a fetch gets: the lowest that are available, as many as the member may hold.

use std::ops::Range;

use fnv::FnvHashSet;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Offset, Time};

use super::partition::SharePartition;
use super::window::{DeadLetterCause, Key, MemberNumber, RecordState, WindowRecord};
use crate::MemberId;

/// A part of the log.
#[derive(Clone, Debug)]
pub struct LogSlice<'a> {
    /// The offsets that were read.
    pub offsets: Range<Offset>,
    /// Those of them that are for this group, in order. The others are finished: markers, aborted records,
    /// and what compaction has removed.
    pub records: &'a [LogRecord],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogRecord {
    pub offset: Offset,
    /// Must have been read if the group keeps the order of keys.
    pub key: Key,
    /// Whether its time to live is over.
    pub is_expired: bool,
}

/// Consecutive records that a member has acquired. Those of one fetch are in order, and do not overlap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AcquiredRecords {
    pub first: Offset,
    pub last: Offset,
    /// 1 for the first attempt.
    pub deliveries: u16,
}

/// Follows the window from its start, and knows for which keys a record is not finished.
struct KeyOrder {
    is_kept: bool,
    busy: FnvHashSet<u64>,
    /// After a record whose key has not been read, any key may be busy.
    is_unsure: bool,
}

impl KeyOrder {
    /// Whether the next record of the window may be delivered as far as keys are concerned. One whose key is
    /// unread counts as free, so that it is read.
    fn pass(&mut self, record: &WindowRecord, is_stored: bool) -> bool {
        let has_freed_key = is_stored && matches!(record.state, RecordState::Archiving(_));
        if !self.is_kept || has_freed_key {
            return true;
        }
        if seeded(SeededBug::FreesKeyDuringBackoff) && matches!(record.state, RecordState::Delayed(_)) {
            return true;
        }
        let was_sure = !self.is_unsure;
        self.is_unsure |= record.key == Key::Unread;
        was_sure
            && match record.key {
                Key::Hash(hash) => self.busy.insert(hash),
                Key::Null | Key::Unread => true,
            }
    }
}

/// The records of one fetch while they are chosen.
struct Delivery {
    member: MemberNumber,
    until: Time,
    /// How many more it may get.
    room: usize,
    /// The earlier attempts of its first record.
    first_attempts: Option<u16>,
    acquired: Vec<AcquiredRecords>,
}

impl Delivery {
    /// A record that has failed often may be what kills its readers, along with all that comes with it. So
    /// from half the limit on such records come apart from others, half as many each time, and alone at last.
    fn admits(&mut self, attempts: u16, limit: u16) -> bool {
        let suspect_from = limit.div_ceil(2).max(2);
        let is_suspect = |attempts| attempts >= suspect_from;
        match self.first_attempts {
            Some(first) => first == attempts || !(is_suspect(first) || is_suspect(attempts)),
            None => {
                if is_suspect(attempts) {
                    let halved = self.room.checked_shr(u32::from(attempts - suspect_from) + 1).unwrap_or(0);
                    self.room = if attempts + 1 >= limit { 1 } else { halved.max(1) };
                }
                self.first_attempts = Some(attempts);
                true
            }
        }
    }

    fn add(&mut self, record: &mut WindowRecord) {
        record.deliveries += 1;
        record.state = RecordState::Acquired { member: self.member, until: self.until };
        self.room -= 1;
        let (offset, deliveries) = (record.offset, record.deliveries);
        match self.acquired.last_mut() {
            Some(run) if offset.since(run.last) == 1 && run.deliveries == deliveries => run.last = offset,
            _ => self.acquired.push(AcquiredRecords { first: offset, last: offset, deliveries }),
        }
    }
}

impl SharePartition {
    /// From where the log has to be read for a member's fetch; `None` if it can get nothing now.
    pub fn next_offset(&self, member: &MemberId) -> Option<Offset> {
        if self.room_of(member) == 0 {
            return None;
        }
        let mut order = self.key_order();
        let mut records = self.window.records.iter();
        let next = records.find(|record| self.is_deliverable(record, &mut order));
        next.map(|record| record.offset).or_else(|| self.may_grow(&order).then_some(self.window.end))
    }

    /// Acquires at most `records_max` records of `slice` for a member that has joined.
    pub fn acquire(
        &mut self,
        member: &MemberId,
        slice: &LogSlice<'_>,
        records_max: usize,
        now: Time,
    ) -> Vec<AcquiredRecords> {
        let room = self.room_of(member).min(records_max);
        let Some(number) = self.members.get(member).map(|member| member.number).filter(|_| room > 0) else {
            return Vec::new();
        };
        self.compare_with_log(slice);
        let until = now.after(self.settings.lock_duration);
        let mut delivery =
            Delivery { member: number, until, room, first_attempts: None, acquired: Vec::new() };
        let mut order = self.key_order();
        let mut unread =
            &slice.records[slice.records.partition_point(|record| record.offset < self.window.end)..];
        let mut place = 0;
        while delivery.room > 0 {
            if place == self.window.records.len() && !self.grow(slice, &mut unread, &order) {
                break;
            }
            let record = self.window.records[place];
            if record.offset >= slice.offsets.end {
                break;
            }
            let has_key = !order.is_kept || record.key != Key::Unread;
            if self.is_deliverable(&record, &mut order) && has_key && record.offset >= slice.offsets.start {
                if !delivery.admits(record.deliveries, self.settings.delivery_limit) {
                    break;
                }
                delivery.add(&mut self.window.records[place]);
            }
            place += 1;
        }
        let count: u64 = delivery.acquired.iter().map(|run| run.last.since(run.first) + 1).sum();
        self.counters.deliveries += count;
        self.members.get_mut(member).expect("it was found above").allowance.take(count as usize);
        delivery.acquired
    }

    /// How many more records a member may take: each has an equal part of the window at most.
    pub fn room_of(&self, member: &MemberId) -> usize {
        let member = self.members.get(member).filter(|_| self.stored.is_some());
        member.map_or(0, |member| member.allowance.room(self.settings.window_max / self.members.len()))
    }

    fn key_order(&self) -> KeyOrder {
        KeyOrder { is_kept: self.settings.keeps_key_order, busy: FnvHashSet::default(), is_unsure: false }
    }

    /// Has to be called for each record of the window in turn.
    fn is_deliverable(&self, record: &WindowRecord, order: &mut KeyOrder) -> bool {
        let is_stored = self.is_stored(record.changed_in);
        order.pass(record, is_stored) && is_stored && record.state == RecordState::Available
    }

    fn may_grow(&self, order: &KeyOrder) -> bool {
        self.window.records.len() < self.settings.window_max && !order.is_unsure
    }

    /// Adds the next record of `unread` to the window, if there is one, and room for it.
    fn grow(&mut self, slice: &LogSlice<'_>, unread: &mut &[LogRecord], order: &KeyOrder) -> bool {
        if !self.may_grow(order) || !slice.offsets.contains(&self.window.end) {
            return false;
        }
        let Some(LogRecord { offset, key, is_expired }) = unread.split_off_first().copied() else {
            self.skip_to(slice.offsets.end);
            return false;
        };
        self.skip_to(offset);
        self.window.records.push(WindowRecord::new(offset, key));
        self.window.end = Offset::new(offset.get() + 1);
        if is_expired {
            self.expire(self.window.records.len() - 1);
        }
        true
    }

    fn expire(&mut self, place: usize) {
        self.counters.expired += 1;
        self.give_up(place, DeadLetterCause::Expired);
    }

    /// Learns the keys of the window's records, and ends those that wait and have expired, or are no longer in the log.
    fn compare_with_log(&mut self, slice: &LogSlice<'_>) {
        let first = self.window.records.partition_point(|record| record.offset < slice.offsets.start);
        let mut logged = slice.records.iter().peekable();
        for place in first..self.window.records.partition_point(|record| record.offset < slice.offsets.end) {
            let record = &mut self.window.records[place];
            while logged.next_if(|logged| logged.offset < record.offset).is_some() {}
            match (logged.next_if(|logged| logged.offset == record.offset), record.state) {
                (Some(logged), RecordState::Available | RecordState::Delayed(_)) if logged.is_expired => {
                    record.key = logged.key;
                    self.expire(place);
                }
                (Some(logged), _) if logged.key != Key::Unread => record.key = logged.key,
                (None, RecordState::Available | RecordState::Delayed(_)) => {
                    self.change(place, RecordState::Finished)
                }
                _ => {}
            }
        }
    }
}
