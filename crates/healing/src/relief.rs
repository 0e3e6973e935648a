//! Moves replicas off disks that are nearly full: to the broker's other disks, then to other brokers.
//!
//! Relief starts above the high limit and ends at the low one. It fills no target beyond the low limit and never
//! narrows a partition's rack spread, so no repair has a reason to move a replica back.

use std::collections::BTreeSet;

use vltava_model::{DirectoryId, NodeId, TopicPartition};
use vltava_planner::Relocation;
use vltava_proto::v1::RepairKind;

use crate::reports::{FillLimit, LocalMove, ReportedDisk};
use crate::review::leaving;
use crate::round::HealingRound;
use crate::status::{RepairCause, RepairVerdict, RepairWork};

/// Replicas below this fraction of their disk stay, because moving them would not help.
const NEGLIGIBLE_DIVISOR: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct DiskRelief {
    /// The disks on their way down to the low limit.
    relieving: BTreeSet<DirectoryId>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SizedReplica {
    bytes: u64,
    of: TopicPartition,
}

impl DiskRelief {
    pub fn plan(&mut self, round: &mut HealingRound) {
        let percent = round.input.config.disk_max_percent;
        let mut unfinished = std::mem::take(&mut self.relieving);
        unfinished.extend(sources_in_flight(round));
        for (node, report) in round.reports {
            for disk in report.disks.iter() {
                let excess = disk.used.saturating_sub(disk.limit(FillLimit::Low, percent));
                let is_urgent = disk.is_filling || disk.used > disk.limit(FillLimit::High, percent);
                if excess == 0 || !(is_urgent || disk.directories.iter().any(|id| unfinished.contains(id))) {
                    continue;
                }
                round.tally.full_disks.entry(*node).or_default().push(disk.path.clone());
                let cause = RepairCause::new(RepairKind::FullDisk, *node);
                let mut shedding = Shedding { cause, node: *node, disk, excess, example: None };
                let result = shedding.plan(round);
                if round.is_on() && result != Err(RepairVerdict::NoRoom) {
                    self.relieving.insert(disk.id());
                }
                // A disk that is stuck between the limits needs nobody's attention.
                if let Err(verdict) = result
                    && (is_urgent || verdict != RepairVerdict::NoRoom)
                {
                    let work = RepairWork { cause, of: shedding.example, bytes: Some(shedding.excess) };
                    round.tally.add(work, verdict);
                }
            }
        }
    }
}

/// A new controller learns from these which disks its predecessor was relieving.
fn sources_in_flight(round: &HealingRound) -> Vec<DirectoryId> {
    let mut sources = Vec::new();
    let reassigning = round.image.reassigning_partitions().map(|of| round.partition(of));
    for partition in reassigning.filter(|it| it.repair == Some(RepairKind::FullDisk)) {
        sources.extend(leaving(partition).filter_map(|node| partition.directory_of(node)));
    }
    for (node, report) in round.reports {
        for it in report.moves.iter().filter(|it| it.is_automatic) {
            let current = round.image.partition(it.of).and_then(|partition| partition.directory_of(*node));
            sources.extend(current.filter(|directory| *directory != it.to));
        }
    }
    sources
}

/// The relief of one disk.
struct Shedding<'a> {
    cause: RepairCause,
    node: NodeId,
    disk: &'a ReportedDisk,
    /// The bytes for which no move is planned yet.
    excess: u64,
    /// A partition that is held back by something other than a lack of room.
    example: Option<TopicPartition>,
}

impl Shedding<'_> {
    fn plan(&mut self, round: &mut HealingRound) -> Result<(), RepairVerdict> {
        let percent = round.input.config.disk_max_percent;
        let outgoing = round.ledger.disk(self.node, self.disk.id()).map(|account| account.outgoing);
        self.excess = self.excess.saturating_sub(outgoing.unwrap_or(0));
        if self.excess == 0 {
            round.plan.wants_replicas = true;
            return Ok(());
        }
        // If all disks are full, the brokers need not keep measuring their replicas.
        let mut disks = round.reports.values().flat_map(|report| report.disks.iter());
        if disks.all(|disk| disk.room(FillLimit::Low, percent) == 0) {
            return Err(RepairVerdict::NoRoom);
        }
        let unmeasured = round.await_reports();
        if outgoing.is_none() || self.disk.is_deleting {
            return Err(unmeasured);
        }
        let mut obstacle = RepairVerdict::NoRoom;
        for attempt in [Self::move_locally, Self::move_away] {
            let mut candidates = self.candidates(round);
            while let Some(replica) = self.take_next(&mut candidates) {
                match attempt(self, round, replica) {
                    Ok(()) => {
                        self.excess = self.excess.saturating_sub(replica.bytes);
                        round.tally.add(round.work(self.cause, replica.of), round.unobstructed());
                    }
                    Err(RepairVerdict::NoRoom) => {}
                    Err(verdict) => {
                        obstacle = verdict;
                        self.example = Some(replica.of);
                    }
                }
            }
        }
        if self.excess == 0 { Ok(()) } else { Err(obstacle) }
    }

    /// The replicas that are worth moving and that nothing else moves, sorted by size.
    fn candidates(&self, round: &HealingRound) -> Vec<SizedReplica> {
        let moving: BTreeSet<TopicPartition> =
            round.reports[&self.node].moves.iter().map(|it| it.of).collect();
        let replicas = self.disk.replicas.iter().map(|(of, it)| SizedReplica { bytes: it.bytes, of: *of });
        let mut candidates: Vec<SizedReplica> = replicas.collect();
        candidates.retain(|SizedReplica { bytes, of }| {
            let partition = round.image.topic(of.topic).and_then(|topic| topic.partition(of.partition));
            let directory =
                partition.filter(|it| !it.is_reassigning()).and_then(|it| it.directory_of(self.node));
            *bytes > self.disk.size / NEGLIGIBLE_DIVISOR
                && directory.is_some_and(|id| self.disk.directories.contains(&id))
                && !moving.contains(of)
                && !round.claimed.contains(of)
        });
        candidates.sort_unstable();
        candidates
    }

    /// The largest replica within the excess, or else the smallest one, so that little more is copied than needed.
    fn take_next(&self, candidates: &mut Vec<SizedReplica>) -> Option<SizedReplica> {
        let fitting = candidates.partition_point(|replica| replica.bytes <= self.excess);
        (self.excess > 0 && !candidates.is_empty()).then(|| candidates.remove(fitting.saturating_sub(1)))
    }

    fn move_locally(&self, round: &mut HealingRound, replica: SizedReplica) -> Result<(), RepairVerdict> {
        let of = replica.of;
        // A replica that has fallen behind grows to the size of the others.
        let bytes = replica.bytes.max(round.ledger.size(of).unwrap_or(0));
        let to = round.ledger.reserve(self.node, bytes, FillLimit::Low).ok_or(RepairVerdict::NoRoom)?;
        round.claimed.insert(of);
        if round.try_start(self.node, bytes) {
            let started = LocalMove { of, to, copied_bytes: 0, is_automatic: true };
            round.plan.local_moves.entry(self.node).or_default().push(started);
        }
        Ok(())
    }

    fn move_away(&self, round: &mut HealingRound, replica: SizedReplica) -> Result<(), RepairVerdict> {
        round.size(replica.of)?;
        let index = round.prepare_placer(replica.of, FillLimit::Low);
        let to = round.placer.alternative(index, self.node).ok_or(RepairVerdict::NoRoom)?;
        round.check_optional_move(replica.of, Some(self.node))?;
        round.relocate(self.cause, index, Relocation { from: self.node, to }, FillLimit::Low);
        Ok(())
    }
}
