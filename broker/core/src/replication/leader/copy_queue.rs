//! The order in which the replicas of one stream are copied: rebuilds before moves, and each kind first come,
//! first served. Every append enqueues its replica again, so no operation scans the queue.

use std::collections::BTreeMap;

use super::subscription::CopyKind;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    kind: CopyKind,
    arrival: u64,
}

#[derive(Default)]
pub(super) struct CopyQueue {
    slots: BTreeMap<Position, u32>,
    positions: BTreeMap<u32, Position>,
    arrivals: u64,
}

impl CopyQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn first(&self) -> Option<(CopyKind, u32)> {
        self.slots.first_key_value().map(|(position, slot)| (position.kind, *slot))
    }

    /// Adds a slot after the others of its kind. One that is queued with that kind keeps its position.
    pub(super) fn push(&mut self, slot: u32, kind: CopyKind) {
        if self.positions.get(&slot).is_some_and(|position| position.kind == kind) {
            return;
        }
        self.remove(slot);
        self.arrivals += 1;
        let position = Position { kind, arrival: self.arrivals };
        self.slots.insert(position, slot);
        self.positions.insert(slot, position);
    }

    pub(super) fn remove(&mut self, slot: u32) -> Option<CopyKind> {
        let position = self.positions.remove(&slot)?;
        self.slots.remove(&position);
        Some(position.kind)
    }

    pub(super) fn move_to_back(&mut self, slot: u32) {
        if let Some(kind) = self.remove(slot) {
            self.push(slot, kind);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebuilds_come_first_and_each_kind_keeps_its_order() {
        let mut queue = CopyQueue::default();
        for (slot, kind) in
            [(9, CopyKind::Move), (1, CopyKind::Move), (5, CopyKind::Rebuild), (3, CopyKind::Rebuild)]
        {
            queue.push(slot, kind);
        }
        queue.push(9, CopyKind::Move);
        queue.move_to_back(5);
        let order: Vec<u32> = std::iter::from_fn(|| {
            let (_, slot) = queue.first()?;
            queue.remove(slot).map(|_| slot)
        })
        .collect();
        assert_eq!(order, [3, 5, 9, 1]);
        assert!(queue.is_empty());
    }
}
