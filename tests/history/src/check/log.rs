//! A partition's log as consumers read it: one slot for each offset, in pages, so that a few far-off offsets
//! cost little memory.

use std::collections::BTreeMap;

use crate::event::{ClientRef, Reading};

const PAGE: u64 = 1024;

/// Identifies a record within its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordId {
    pub producer: ClientRef,
    pub seq: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SlotContent {
    Record(RecordId),
    /// A record that does not belong here; reported when it was read.
    Invalid,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadBy {
    /// Only consumers during the load.
    Along,
    /// The final read, and possibly others.
    Final,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub content: SlotContent,
    pub read_by: ReadBy,
    /// The first event that read it, preferring one of a `read_committed` consumer.
    pub event: u32,
    /// Whether any `read_committed` consumer received it.
    pub is_delivered: bool,
    /// Whether the final `read_committed` read received it.
    pub is_delivered_finally: bool,
}

#[derive(Default)]
pub(super) struct Log {
    pages: BTreeMap<u64, Box<[Option<Slot>]>>,
}

/// An offset at which two different records were read.
pub(super) struct Conflict {
    pub before: RecordId,
    pub event: u32,
}

impl Log {
    /// Records a read; returns a conflict if a different record was read at `offset` before.
    pub(super) fn record_read(
        &mut self,
        offset: u64,
        content: SlotContent,
        reading: Reading,
        event: u32,
    ) -> Option<Conflict> {
        let page =
            self.pages.entry(offset / PAGE).or_insert_with(|| vec![None; PAGE as usize].into_boxed_slice());
        let slot = &mut page[(offset % PAGE) as usize];
        let read_by = match reading {
            Reading::DuringLoad => ReadBy::Along,
            Reading::Final => ReadBy::Final,
        };
        let Some(known) = slot else {
            *slot = Some(Slot { content, read_by, event, is_delivered: false, is_delivered_finally: false });
            return None;
        };
        let conflict = match (known.content, content) {
            (SlotContent::Record(before), SlotContent::Record(now)) if before != now => {
                Some(Conflict { before, event: known.event })
            }
            _ => None,
        };
        if read_by == ReadBy::Final {
            // The final log is the reference for all other reads.
            known.read_by = ReadBy::Final;
            if known.content != content {
                (known.content, known.event) = (content, event);
            }
        }
        conflict
    }

    /// Records that a `read_committed` consumer received the record at `offset`.
    pub(super) fn deliver(&mut self, offset: u64, reading: Reading, event: u32) {
        let page = self.pages.get_mut(&(offset / PAGE));
        if let Some(slot) = page.and_then(|page| page[(offset % PAGE) as usize].as_mut()) {
            if !slot.is_delivered {
                (slot.is_delivered, slot.event) = (true, event);
            }
            slot.is_delivered_finally |= reading == Reading::Final;
        }
    }

    pub(super) fn get(&self, offset: u64) -> Option<Slot> {
        self.pages.get(&(offset / PAGE))?[(offset % PAGE) as usize]
    }

    /// All offsets that were read, ascending.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, Slot)> + '_ {
        self.pages.iter().flat_map(|(page, slots)| on_page(*page, slots))
    }

    /// All offsets that were read in `from..to`, ascending.
    pub(super) fn range(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, Slot)> + '_ {
        let pages = from / PAGE..=to.max(from) / PAGE;
        let slots = self.pages.range(pages).flat_map(|(page, slots)| on_page(*page, slots));
        slots.filter(move |(offset, _)| (from..to).contains(offset))
    }
}

fn on_page(page: u64, slots: &[Option<Slot>]) -> impl Iterator<Item = (u64, Slot)> + '_ {
    (page * PAGE..).zip(slots).filter_map(|(offset, slot)| slot.map(|slot| (offset, slot)))
}
