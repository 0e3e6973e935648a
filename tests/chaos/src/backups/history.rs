//! The numbers in each topic of the pipeline. Every input has to reach every stage at least once.

use std::collections::BTreeSet;

use super::pipeline::{DUE, INPUT, JOBS, RESULTS};

pub struct Stage {
    pub topic: &'static str,
    /// What writes to the topic.
    writer: &'static str,
}

pub const STAGES: [Stage; 4] = [
    Stage { topic: INPUT, writer: "the producer" },
    Stage { topic: JOBS, writer: "transactions" },
    Stage { topic: RESULTS, writer: "the share group" },
    Stage { topic: DUE, writer: "scheduled delivery" },
];

#[derive(Default)]
pub struct PipelineHistory {
    numbers: [BTreeSet<u64>; STAGES.len()],
    repeats: u64,
}

impl PipelineHistory {
    /// Fails for a value that no committed record has.
    pub fn record(&mut self, stage: usize, value: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(value);
        let number = text
            .parse()
            .map_err(|_| format!("{} has the uncommitted record {text:?}", STAGES[stage].topic))?;
        self.repeats += u64::from(!self.numbers[stage].insert(number));
        Ok(())
    }

    /// A later stage may have more than an earlier one, since partitions are not saved at the same instant.
    pub fn gaps(&self, inputs: &BTreeSet<u64>) -> Vec<String> {
        let mut gaps = Vec::new();
        let mut expected = inputs | &self.numbers[0];
        for (stage, found) in STAGES.iter().zip(&self.numbers) {
            let missing: Vec<_> = expected.difference(found).collect();
            if let Some(first) = missing.first() {
                gaps.push(format!(
                    "{} lacks {} records from {}, the first being {first}",
                    stage.topic,
                    missing.len(),
                    stage.writer
                ));
            }
            // Each gap is reported only at the first stage that has it.
            expected = &expected & found;
        }
        gaps
    }

    pub fn summary(&self) -> String {
        format!("{} inputs, {} repeats", self.numbers[0].len(), self.repeats)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_allowed_and_gaps_are_not() {
        let inputs = BTreeSet::from([7]);
        let mut history = PipelineHistory::default();
        for (index, stage) in STAGES.iter().enumerate() {
            assert!(matches!(&history.gaps(&inputs)[..], [gap] if gap.starts_with(stage.topic)));
            history.record(index, b"7").unwrap();
            history.record(index, b"7").unwrap();
        }
        assert!(history.gaps(&inputs).is_empty());
        assert!(history.record(1, b"aborted").is_err());
    }
}
