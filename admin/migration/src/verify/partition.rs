//! Decides which offsets of a partition are compared, and what it means if the logs end at different ones.

use std::ops::Range;

use vltava_kafka_client::TopicPartition;
use vltava_model::Offset;

use super::Findings;
use super::records::Outcome;
use crate::counted;

/// The offsets must be read in this order, so that the local ones cannot be ahead of the last two.
pub struct LogBounds {
    /// Where the topic was promoted. The logs are independent from there on.
    pub promoted_at: Option<Offset>,
    pub source_stable: Offset,
    pub local: Range<Offset>,
    pub source_start: Offset,
    pub source_high_watermark: Offset,
}

impl LogBounds {
    fn copied_end(&self) -> Offset {
        self.promoted_at.unwrap_or(self.local.end)
    }

    pub fn local_range(&self) -> Range<Offset> {
        self.source_start.max(self.local.start)..self.source_stable.min(self.copied_end()).min(self.local.end)
    }

    pub fn source_range(&self) -> Range<Offset> {
        let local = self.local_range();
        // After the promotion, local retention may be ahead of the source's.
        if self.promoted_at.is_some() { local } else { self.source_start..local.end }
    }

    pub fn uncopied_range(&self) -> Range<Offset> {
        self.local_range().end.max(self.source_start)..self.source_stable
    }

    /// `uncopied` is the offset of the source's first record in [`Self::uncopied_range`].
    pub fn findings(&self, name: &TopicPartition, outcome: &Outcome, uncopied: Option<Offset>) -> Findings {
        let mut findings = Findings { identical: outcome.records, ..Findings::default() };
        if let Some((offset, description)) = outcome.first {
            let count = counted(outcome.differences, "difference");
            findings
                .differences
                .push(format!("{name}: {count}, the first at offset {offset}: {description}"));
        }
        if self.copied_end() > self.source_high_watermark {
            findings.differences.push(format!(
                "{name}: the mirror has copied up to offset {}, but the source ends at {}",
                self.copied_end(),
                self.source_high_watermark
            ));
        }
        if let Some(first) = uncopied {
            let offsets = format!("offsets {first} to {}", self.source_stable.get().saturating_sub(1));
            match self.promoted_at {
                Some(_) => findings
                    .differences
                    .push(format!("{name}: the source's {offsets} were not copied before the promotion")),
                None => findings.not_compared.push(format!("{name}: {offsets} are not copied yet")),
            }
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_ends_the_comparison_and_turns_lag_into_loss() {
        for (promoted_at, local_end, compared, expected) in [
            (None, 20, 2..20, "equal"),
            (None, 15, 2..15, "incomplete"),
            (None, 30, 2..20, "different"),
            (Some(20), 30, 5..20, "equal"),
            (Some(15), 30, 5..15, "different"),
        ] {
            let bounds = LogBounds {
                promoted_at: promoted_at.map(Offset::new),
                source_stable: Offset::new(20),
                local: Offset::new(5)..Offset::new(local_end),
                source_start: Offset::new(2),
                source_high_watermark: Offset::new(22),
            };
            assert_eq!(bounds.source_range(), Offset::new(compared.start)..Offset::new(compared.end));
            let uncopied = Some(bounds.uncopied_range()).filter(|it| !it.is_empty()).map(|it| it.start);
            let name = TopicPartition { topic: "t".to_owned(), partition: 0 };
            assert_eq!(bounds.findings(&name, &Outcome::default(), uncopied).result(), expected);
        }
    }
}
