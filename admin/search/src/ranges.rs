//! The offsets that a search has before it. They are noted at its start, so it ends beside a producer, and its text is where
//! another search goes on.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRange {
    pub topic: Arc<str>,
    pub partition: u32,
    pub offsets: Range<u64>,
}

/// As text: `orders/0:120-500,1:0-77,payments/0:3-9`, without the empty ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ranges(pub Vec<PartitionRange>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid resume position: expected a value such as orders/0:120-500,1:0-77")]
pub struct InvalidRanges;

impl Ranges {
    pub fn offset_count(&self) -> u64 {
        self.0
            .iter()
            .fold(0, |sum, range| sum.saturating_add(range.offsets.end.saturating_sub(range.offsets.start)))
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = None;
        for PartitionRange { topic, partition, offsets } in
            self.0.iter().filter(|range| !range.offsets.is_empty())
        {
            match previous.replace(topic) {
                None => write!(out, "{topic}/")?,
                Some(previous) if previous != topic => write!(out, ",{topic}/")?,
                Some(_) => out.write_str(",")?,
            }
            write!(out, "{partition}:{}-{}", offsets.start, offsets.end)?;
        }
        Ok(())
    }
}

impl FromStr for Ranges {
    type Err = InvalidRanges;

    fn from_str(text: &str) -> Result<Self, InvalidRanges> {
        let mut topic: Option<Arc<str>> = None;
        let range = |mut item: &str| {
            if let Some((name, rest)) = item.split_once('/') {
                (topic, item) = (Some(name.into()), rest);
            }
            let (partition, offsets) = item.split_once(':')?;
            let (start, end) = offsets.split_once('-')?;
            let offset = |text: &str| text.parse::<i64>().ok().and_then(|offset| u64::try_from(offset).ok());
            let offsets = Some(offset(start)?..offset(end)?).filter(|offsets| !offsets.is_empty())?;
            Some(PartitionRange { topic: topic.clone()?, partition: partition.parse().ok()?, offsets })
        };
        text.split(',').map(range).collect::<Option<_>>().map(Self).ok_or(InvalidRanges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_they_are_written() {
        let text = "orders/0:120-500,7:0-77,a-b.c/0:3-9";
        let mut ranges: Ranges = text.parse().unwrap();
        assert_eq!((ranges.to_string().as_str(), ranges.offset_count()), (text, 463));
        ranges.0[0].offsets = 500..500;
        assert_eq!(ranges.to_string(), "orders/7:0-77,a-b.c/0:3-9");
        for wrong in ["", "0:1-2", "t/0:2-1", "t/0:1", "t/x:1-2", "t/0:1-2,", "t/0:1-18446744073709551615"] {
            assert_eq!(wrong.parse::<Ranges>(), Err(InvalidRanges), "{wrong}");
        }
    }
}
