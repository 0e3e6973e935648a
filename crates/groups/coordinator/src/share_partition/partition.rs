//! One partition in one share group: its members, its timers, its dead letters, and what is stored of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_model::configs::share::AcquirePolicy;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Offset, Time};

use super::allowance::Usage;
use super::settings::Settings;
use super::stored::{InvalidState, StoredState, Version};
use super::window::{DeadLetterCause, Key, MemberNumber, RecordState, Window, WindowRecord};
use crate::MemberId;

#[derive(Clone, Debug)]
pub struct SharePartition {
    pub(super) settings: Settings,
    pub(super) window: Window,
    pub(super) members: BTreeMap<MemberId, Member>,
    last_member: MemberNumber,
    version: Version,
    /// `None` until the start offset is stored: a next leader would choose a later one, and skip records.
    pub(super) stored: Option<Version>,
    pub(super) counters: Counters,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Member {
    pub number: MemberNumber,
    pub usage: Usage,
    /// The record that it was last given to process alone.
    pub isolated: Option<Offset>,
    /// Whether its last report counted this partition towards its pooled part.
    pub is_pooled: bool,
}

/// Numbers of records, since the state machine was made.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counters {
    /// With repeated ones.
    pub deliveries: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub expired_locks: u64,
    /// Given up at the delivery limit.
    pub exhausted: u64,
    /// Given up because their time to live was over.
    pub expired: u64,
}

/// A record whose dead letter is to be written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    pub offset: Offset,
    pub deliveries: u16,
    pub cause: DeadLetterCause,
    /// What the member has said of its last attempt.
    pub reason: Option<Arc<str>>,
    /// Whether it was due before the state was loaded: an earlier leader may have written it.
    pub is_inherited: bool,
}

/// The state, for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// The oldest record that is not finished, if it is below the log end.
    pub start: Offset,
    /// Offsets that wait for a member, with those that have not been read.
    pub waiting: u64,
    pub in_progress: u64,
    /// Those of `waiting` that wait between two attempts.
    pub delayed: u64,
    pub dead_letters: u64,
    pub is_full: bool,
    /// Of a full window, the first record of the key for which most others wait.
    pub blocking_record: Option<Offset>,
    pub counters: Counters,
}

impl SharePartition {
    /// For a group that begins to read a partition, or whose offset was reset.
    pub fn starting_at(offset: Offset, settings: Settings) -> Self {
        Self {
            settings,
            window: Window::load(&StoredState::at(offset)),
            members: BTreeMap::new(),
            last_member: MemberNumber::default(),
            version: Version::default(),
            stored: None,
            counters: Counters::default(),
        }
    }

    /// Goes on from the last stored state. `valid_end` is the end of the log that this state was about: an
    /// unclean election may have replaced the records from there on, and the new ones have to be delivered.
    pub fn load(state: &StoredState, valid_end: Offset, settings: Settings) -> Result<Self, InvalidState> {
        state.check()?;
        let mut loaded = Self { window: Window::load(state), ..Self::starting_at(state.end, settings) };
        if valid_end < state.end {
            loaded.window.records.retain(|record| record.offset < valid_end);
            loaded.window.reasons.retain(|offset, _| *offset < valid_end);
            loaded.window.end = valid_end;
        } else {
            loaded.stored = Some(loaded.version);
        }
        loaded.set_settings(settings);
        Ok(loaded)
    }

    /// Locks and delays that have begun keep their ends.
    pub fn set_settings(&mut self, settings: Settings) {
        self.settings = settings;
        for place in 0..self.window.records.len() {
            let WindowRecord { state, deliveries, .. } = self.window.records[place];
            match state {
                RecordState::Archiving(_) if !settings.has_dead_letters => {
                    self.change(place, RecordState::Finished)
                }
                RecordState::Available | RecordState::Delayed(_) if deliveries >= settings.delivery_limit => {
                    self.retry(place, state);
                }
                _ => {}
            }
        }
    }

    /// The state to store, if the last one that was stored is out of date.
    pub fn unstored(&self) -> Option<(Version, StoredState)> {
        self.has_unstored().then(|| (self.version, self.window.to_stored()))
    }

    pub fn has_unstored(&self) -> bool {
        !self.is_stored(self.version)
    }

    /// Marks the state as changed, so that it is stored again. The coordinator refuses that if another leader has taken over.
    pub fn store_again(&mut self) {
        self.version.0 += 1;
    }

    /// A group without members may have been reset or deleted, so its records are withheld until the next write
    /// succeeds. Call this before a member joins.
    pub fn verify_ownership(&mut self) {
        if self.members.is_empty() {
            self.stored = None;
        }
        self.store_again();
    }

    /// Whether it can be dropped: it has no members, nothing to store, no dead letters to write, and no backoff
    /// delays, which are not stored.
    pub fn is_idle(&self) -> bool {
        self.members.is_empty()
            && !self.has_unstored()
            && self.dead_letters().next().is_none()
            && self.next_tick().is_none()
    }

    /// Whether a member holds any record.
    pub fn is_held_by(&self, member: &MemberId) -> bool {
        self.members.get(member).is_some_and(|member| member.usage.held > 0)
    }

    /// Whether all records below `log_end` are finished, and [`Self::take_usage`] has nothing to report for a member.
    pub fn is_drained_for(&self, member: &MemberId, log_end: Offset) -> bool {
        self.window.records.is_empty()
            && self.window.end >= log_end
            && self.members.get(member).is_some_and(|member| member.usage == Usage::default())
    }

    /// A state of [`Self::unstored`] is durable.
    pub fn stored(&mut self, version: Version) {
        assert!(version <= self.version, "the version is of another state machine");
        self.stored = self.stored.max(Some(version));
        self.window
            .records
            .retain(|record| record.state != RecordState::Finished || record.changed_in > version);
        // Thousands of groups may each have had a full window once.
        if self.window.records.is_empty() && self.members.is_empty() {
            self.window.records.shrink_to_fit();
        }
    }

    pub fn is_stored(&self, version: Version) -> bool {
        Some(version) <= self.stored
    }

    /// Adds a member whose share session has this partition. Changes nothing for one that is there.
    pub fn join(&mut self, member: &MemberId) {
        if !self.members.contains_key(member) {
            self.last_member.0 += 1;
            self.members.insert(member.clone(), Member { number: self.last_member, ..Member::default() });
        }
    }

    /// Reports what a member holds, and what it has done since the last call.
    pub fn take_usage(&mut self, member: &MemberId, log_end: Offset) -> Usage {
        let members = self.members.len();
        let window_part = self.window_part();
        let Some(member) = self.members.get_mut(member) else { return Usage::default() };
        let mut usage = std::mem::take(&mut member.usage);
        member.usage.held = usage.held;
        let window = &self.window;
        member.isolated = member.isolated.filter(|offset| {
            window.records[window.places(*offset, *offset)]
                .iter()
                .any(|record| record.is_held_by(member.number))
        });
        usage.has_isolated_record = member.isolated.is_some();
        let mut backlog = usize::try_from(log_end.since(window.end)).unwrap_or(usize::MAX);
        // With key order, a long backlog does not mean that other members find records here.
        member.is_pooled = backlog >= self.settings.window_max && !self.settings.keeps_key_order;
        if member.is_pooled {
            usage.pooled_part = window_part;
            usage.pooled_held = usage.held;
        } else {
            backlog += window.records.iter().filter(|record| record.state == RecordState::Available).count();
        }
        usage.backlog_part = backlog.div_ceil(members);
        usage
    }

    /// Each member's equal part of the window.
    pub(super) fn window_part(&self) -> usize {
        (self.settings.window_max / self.members.len().max(1)).max(1)
    }

    pub(super) fn is_full(&self) -> bool {
        let size = match self.settings.acquire_policy {
            AcquirePolicy::Adaptive => self.window.records.len() as u64,
            AcquirePolicy::Kafka => self.window.end.since(self.window.start()),
        };
        size >= self.settings.window_max as u64
    }

    /// The first offset that has not been read.
    pub const fn end(&self) -> Offset {
        self.window.end
    }

    /// Releases all that a member holds. The attempts count, or a record that kills its readers would come
    /// back for ever.
    pub fn leave(&mut self, member: &MemberId) {
        let Some(Member { number, .. }) = self.members.remove(member) else { return };
        for place in 0..self.window.records.len() {
            if self.window.records[place].is_held_by(number) {
                self.counters.released += 1;
                self.abandon(place);
            }
        }
    }

    /// Takes back all that a member holds and has not begun. The attempts don't count, which is how they are
    /// stored already.
    pub fn take_back(&mut self, member: &MemberId) {
        let Some(holder) = self.members.get_mut(member) else { return };
        for record in &mut self.window.records {
            if matches!(record.state, RecordState::Acquired { member, .. } if member == holder.number) {
                record.state = RecordState::Available;
                record.deliveries -= 1;
                holder.usage.held -= 1;
            }
        }
    }

    /// When the next lock or delay ends.
    pub fn next_tick(&self) -> Option<Time> {
        let end = |record: &WindowRecord| match record.state {
            RecordState::Delayed(_) if seeded(SeededBug::OversleepsBackoff) => None,
            RecordState::Delayed(until) | RecordState::Acquired { until, .. } => Some(until),
            RecordState::Available | RecordState::Archiving(_) | RecordState::Finished => None,
        };
        self.window.records.iter().filter_map(end).min()
    }

    pub fn tick(&mut self, now: Time) {
        for place in 0..self.window.records.len() {
            match self.window.records[place].state {
                RecordState::Delayed(until) if until <= now => {
                    self.window.records[place].state = RecordState::Available
                }
                RecordState::Acquired { member, until, .. } if until <= now => {
                    let holder = self.members.values_mut().find(|holder| holder.number == member);
                    let usage = &mut holder.expect("a member that leaves holds nothing").usage;
                    usage.held -= 1;
                    usage.has_lost_lock = true;
                    self.counters.expired_locks += 1;
                    self.abandon(place);
                }
                _ => {}
            }
        }
    }

    /// Records below `log_start` were deleted. They get no dead letters; those that members hold stay until
    /// they are given back, and go with the next call.
    pub fn log_starts_at(&mut self, log_start: Offset) {
        let deleted = self.window.records.partition_point(|record| record.offset < log_start);
        for place in 0..deleted {
            if matches!(self.window.records[place].state, RecordState::Available | RecordState::Delayed(_)) {
                self.change(place, RecordState::Finished);
            }
        }
        self.skip_to(log_start);
    }

    /// The dead letters to write now. One may be written twice if the leader changes in between.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        self.window.records.iter().filter_map(|record| match record.state {
            RecordState::Archiving(cause) if self.is_stored(record.changed_in) => {
                let is_inherited = record.changed_in == Version::default();
                let (offset, reason) = (record.offset, self.window.reasons.get(&record.offset).cloned());
                Some(DeadLetter { offset, deliveries: record.deliveries, cause, reason, is_inherited })
            }
            _ => None,
        })
    }

    /// A record's dead letter is durable. Until then it keeps its place in the window.
    pub fn dead_letter_written(&mut self, offset: Offset) {
        for place in self.window.places(offset, offset) {
            if matches!(self.window.records[place].state, RecordState::Archiving(_)) {
                self.change(place, RecordState::Finished);
            }
        }
    }

    pub fn summary(&self, log_end: Offset) -> Summary {
        let records = || self.window.records.iter();
        let count =
            |is_wanted: fn(RecordState) -> bool| records().filter(|it| is_wanted(it.state)).count() as u64;
        let delayed = count(|state| matches!(state, RecordState::Delayed(_)));
        let is_full = self.is_full();
        Summary {
            start: self.window.start(),
            waiting: count(|state| state == RecordState::Available)
                + delayed
                + log_end.since(self.window.end),
            in_progress: count(|state| matches!(state, RecordState::Acquired { .. })),
            delayed,
            dead_letters: count(|state| matches!(state, RecordState::Archiving(_))),
            is_full,
            blocking_record: (is_full && self.settings.keeps_key_order)
                .then(|| self.blocking_record())
                .flatten(),
            counters: self.counters,
        }
    }

    fn blocking_record(&self) -> Option<Offset> {
        let mut keys: BTreeMap<u64, (usize, Offset)> = BTreeMap::new();
        for record in &self.window.records {
            if let (Key::Hash(hash), false) = (record.key, matches!(record.state, RecordState::Archiving(_)))
            {
                keys.entry(hash).or_insert((0, record.offset)).0 += 1;
            }
        }
        keys.into_values().max().filter(|(count, _)| *count > 1).map(|(_, first)| first)
    }

    /// The version with all changes so far.
    pub(super) const fn version(&self) -> Version {
        self.version
    }

    /// Changes a record's state in a way that has to be stored.
    pub(super) fn change(&mut self, place: usize, state: RecordState) {
        self.version.0 += 1;
        let record = &mut self.window.records[place];
        if matches!(record.state, RecordState::Archiving(_)) {
            self.window.reasons.remove(&record.offset);
        }
        (record.state, record.changed_in) = (state, self.version);
    }

    /// Ends an attempt whose member has crashed or hangs.
    pub(super) fn abandon(&mut self, place: usize) {
        self.window.records[place].is_released = false;
        self.retry(place, RecordState::Available);
    }

    /// Ends an attempt that has failed. The record gets the state `next`, unless that was its last one.
    pub(super) fn retry(&mut self, place: usize, next: RecordState) {
        if self.window.records[place].deliveries < self.settings.delivery_limit {
            return self.change(place, next);
        }
        self.counters.exhausted += 1;
        self.give_up(place, DeadLetterCause::DeliveryLimit);
    }

    pub(super) fn give_up(&mut self, place: usize, cause: DeadLetterCause) {
        let state = if self.settings.has_dead_letters {
            RecordState::Archiving(cause)
        } else {
            RecordState::Finished
        };
        self.change(place, state);
    }

    /// Moves the end over offsets that have nothing to deliver. That is stored, or they would count as lag.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        if offset > self.window.end {
            self.window.end = offset;
            self.version.0 += 1;
        }
    }
}
