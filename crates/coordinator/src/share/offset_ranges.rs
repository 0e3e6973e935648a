//! A set of offsets, kept as ranges.

use std::ops::Range;

use vltava_model::Offset;

/// The ranges are in order, not empty, and do not touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OffsetRanges(Vec<Range<Offset>>);

impl OffsetRanges {
    pub fn ranges(&self) -> &[Range<Offset>] {
        &self.0
    }

    pub fn contains(&self, offset: Offset) -> bool {
        self.first_missing(offset) != offset
    }

    /// The first offset from `from` on that is not in the set.
    pub fn first_missing(&self, from: Offset) -> Offset {
        let next = self.0.get(self.0.partition_point(|range| range.end <= from));
        next.filter(|range| range.start <= from).map_or(from, |range| range.end)
    }

    /// Where ranges begin and end, in turn: each as its distance from the one before.
    pub fn distances(&self) -> impl Iterator<Item = u64> {
        let bounds = self.0.iter().flat_map(|range| [range.start, range.end]);
        bounds.scan(Offset::ZERO, |last, bound| Some(bound.since(std::mem::replace(last, bound))))
    }

    /// `None` unless they are [`Self::distances`].
    pub fn from_distances(distances: &[u64]) -> Option<Self> {
        let mut end = Offset::ZERO;
        let range = |pair: &[u64]| {
            let start = end.checked_add(pair[0])?;
            end = start.checked_add(*pair.get(1)?)?;
            Some(start..end)
        };
        distances.chunks(2).map(range).collect()
    }

    pub fn with(&self, more: impl IntoIterator<Item = Range<Offset>>) -> Self {
        self.0.iter().cloned().chain(more).collect()
    }
}

impl FromIterator<Range<Offset>> for OffsetRanges {
    fn from_iter<I: IntoIterator<Item = Range<Offset>>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        // The stable sort takes linear time for a few sorted runs.
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Self(ranges)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn it_is_a_set_in_the_fewest_ranges() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut set, mut model) = (OffsetRanges::default(), BTreeSet::new());
            for _ in 0..12 {
                let start = random.random_range(0..40);
                let end = start + random.random_range(0..6);
                set = set.with(std::iter::once(Offset::new(start)..Offset::new(end)));
                model.extend(start..end);
                for offset in 0..50 {
                    let missing = (offset..).find(|it| !model.contains(it)).unwrap();
                    assert_eq!(set.first_missing(Offset::new(offset)).get(), missing, "seed {seed}: {set:?}");
                }
                let distances: Vec<_> = set.distances().collect();
                assert_eq!(OffsetRanges::from_distances(&distances).as_ref(), Some(&set), "seed {seed}");
                let ends = model.iter().filter(|it| !model.contains(&(*it + 1))).count();
                assert_eq!(set.ranges().len(), ends, "seed {seed}: {set:?}");
            }
        }
    }
}
