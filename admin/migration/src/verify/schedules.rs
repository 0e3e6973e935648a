//! Compares the progress of scheduled delivery, and finds waiting records that the mirror lacks.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use vltava_model::batch::Record;
use vltava_model::{Offset, OffsetRanges};
use vltava_proto::v1::CatalogPartition;
use vltava_schedule::{Effect, Mark, Position, Progress, Timing};

use super::records::Outcome;
use super::{Findings, Readings};

/// Takes at most about 40 MB.
const MISSING_MAX: usize = 300_000;

/// Which records of a partition are delivered.
#[derive(Clone, Default, Debug)]
pub struct Deliveries {
    progress: Progress,
    /// The exceptions: records that are on their way, or that the target has refused.
    pending: OffsetRanges,
}

impl Deliveries {
    /// `None` if the state is malformed.
    pub fn decode(partition: &CatalogPartition) -> Option<Self> {
        let Some(state) = &partition.schedule else { return Some(Self::default()) };
        let marks = state.marks.iter().map(|mark| Mark {
            end: Offset::new(mark.end_offset),
            below: Position { due_ms: mark.due_ms, offset: Offset::new(mark.offset) },
        });
        let step = OffsetRanges::from_distances(state.step.as_ref().map_or(&[], |step| &step.offsets))?;
        Some(Self {
            progress: Progress::from_marks(marks.collect())?,
            pending: OffsetRanges::from_distances(&state.refused)?.with(step.ranges().iter().cloned()),
        })
    }

    fn contains(&self, position: Position) -> bool {
        self.progress.covers(position) && !self.pending.contains(position.offset)
    }

    fn has_reached(&self, other: &Self) -> bool {
        let marks = self.progress.marks();
        other.progress.marks().iter().all(|mark| {
            marks
                .get(marks.partition_point(|own| own.end < mark.end))
                .is_some_and(|own| own.below >= mark.below)
        })
    }
}

/// Takes the deliveries by partition index. The topic's comparison reports a different partition count.
pub fn compare(topic: &str, readings: &Readings<'_, Vec<Deliveries>>) -> Findings {
    let mut findings = Findings::default();
    for (index, ((before, local), after)) in
        readings.before.iter().zip(readings.local).zip(readings.after).enumerate()
    {
        let still_pending = before.pending.without(&before.pending.without(&after.pending));
        let skips_pending = local.has_reached(before) && still_pending.without(&local.pending).count() > 0;
        let repeats_pending = before.has_reached(local) && local.pending.without(&before.pending).count() > 0;
        if !after.has_reached(local) || skips_pending {
            findings.differences.push(format!(
                "schedule {topic}-{index}: a failover would skip records that the source has not delivered"
            ));
        } else if !local.has_reached(before) || repeats_pending {
            findings
                .not_compared
                .push(format!("schedule {topic}-{index}: its latest deliveries are not copied yet"));
        } else {
            findings.identical += 1;
        }
    }
    findings
}

/// The source's undelivered records that the mirror lacks. The cleaner may remove only delivered and replaced ones.
#[derive(Default)]
pub struct MissingRecords {
    hasher: RandomState,
    by_key: HashMap<u64, Vec<Position>>,
    count: usize,
    /// Whether there were too many to track.
    pub has_overflowed: bool,
}

impl MissingRecords {
    /// Takes every record of the source in offset order, also those after the compared range.
    pub fn supersede(&mut self, record: &Record, timing: Timing) {
        if timing.effect != Effect::Add {
            self.count -= self.by_key.remove(&self.hasher.hash_one(&record.key)).map_or(0, |it| it.len());
        }
    }

    /// Takes a record that only the source has, and any earlier state of the source.
    pub fn add(&mut self, record: &Record, timing: Timing, delivered: &Deliveries) {
        let position = Position { due_ms: timing.due_ms, offset: record.offset };
        if timing.effect == Effect::Cancel || delivered.contains(position) {
            return;
        }
        if self.count == MISSING_MAX {
            self.has_overflowed = true;
            return;
        }
        self.by_key.entry(self.hasher.hash_one(&record.key)).or_default().push(position);
        self.count += 1;
    }

    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// `delivered` must be read after the records, because the mirror may have removed some in the meantime.
    pub fn report(&self, delivered: &Deliveries, outcome: &mut Outcome) {
        for position in self.by_key.values().flatten().filter(|position| !delivered.contains(**position)) {
            outcome.add_difference(
                position.offset,
                "the record is not delivered yet, and is missing from the mirror",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{ScheduleMark, ScheduleProgress, ScheduleStep};

    use super::*;

    /// The records below `end_offset` that were due before `due_ms`, except those of an open step.
    fn delivered(end_offset: u64, due_ms: i64, step: &[u64]) -> Deliveries {
        let schedule = ScheduleProgress {
            marks: vec![ScheduleMark { end_offset, due_ms, offset: 0 }],
            step: Some(ScheduleStep { offsets: step.to_vec(), ..ScheduleStep::default() }),
            ..ScheduleProgress::default()
        };
        Deliveries::decode(&CatalogPartition { schedule: Some(schedule), ..Default::default() }).unwrap()
    }

    #[test]
    fn a_copy_must_lie_between_the_readings_of_the_source() {
        let first = delivered(10, 100, &[]);
        let second = delivered(20, 200, &[]);
        let open = delivered(10, 100, &[4, 1]);
        for (case, states, expected) in [
            ("idle", [&first, &first, &first], "equal"),
            ("running", [&first, &delivered(15, 150, &[12, 1]), &second], "equal"),
            ("no state", [&first, &Deliveries::default(), &second], "incomplete"),
            ("ahead in time", [&first, &delivered(10, 101, &[]), &first], "different"),
            ("ahead in the log", [&first, &delivered(11, 100, &[]), &first], "different"),
            ("a pending record is lost", [&open, &first, &open], "different"),
            ("the step ends meanwhile", [&open, &first, &first], "equal"),
            ("the step has ended before", [&first, &open, &first], "incomplete"),
        ] {
            let [before, local, after] = &states.map(|state| vec![state.clone()]);
            assert_eq!(compare("t", &Readings { before, local, after }).result(), expected, "{case}");
        }
    }

    #[test]
    fn only_delivered_and_replaced_records_may_be_missing() {
        let mut missing = MissingRecords::default();
        let log = [
            ("delivered", 50, Effect::Add),
            ("delivered meanwhile", 150, Effect::Add),
            ("cancelled", 900, Effect::Add),
            ("lost", 900, Effect::Add),
            ("lost", 900, Effect::Add),
            ("cancelled", 900, Effect::Cancel),
        ];
        for (offset, (key, due_ms, effect)) in (0..).map(Offset::new).zip(log) {
            let record =
                Record { offset, timestamp_ms: 0, key: Some(key.into()), value: None, headers: vec![] };
            missing.supersede(&record, Timing { due_ms, effect });
            missing.add(&record, Timing { due_ms, effect }, &delivered(10, 100, &[]));
        }
        let mut outcome = Outcome::default();
        missing.report(&delivered(10, 200, &[]), &mut outcome);
        assert_eq!((outcome.differences, outcome.first.unwrap().0), (2, Offset::new(3)));
    }
}
