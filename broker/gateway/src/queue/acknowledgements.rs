//! The acknowledgements of one share session, from the worker's message to the leader's result. They are collected, so that
//! many share one message.

use std::collections::VecDeque;

use vltava_broker_grpc::share::messages::partition_to_proto;
use vltava_model::{Level, TopicPartition};
use vltava_proto::v1::{
    AcknowledgeRecords, AcknowledgedRange, JobResult, PartitionAcknowledgements, RecordsAcknowledged,
};

/// From this level on, every leader says which entry of a message has failed.
const INDEXED_ERRORS: Level = Level::new(7).unwrap();

#[derive(Default)]
pub struct Acknowledgements {
    /// One entry for each, because an expired lock would fail all ranges of an entry.
    unsent: VecDeque<PartitionAcknowledgements>,
    /// For each entry without a result, the job that the worker is told about. The unsent ones come last.
    jobs: VecDeque<Option<u64>>,
    /// The number of entries in each message that has no result.
    message_lengths: VecDeque<usize>,
}

impl Acknowledgements {
    pub fn add(&mut self, partition: TopicPartition, range: AcknowledgedRange, job: Option<u64>) {
        let ranges = vec![range];
        self.unsent
            .push_back(PartitionAcknowledgements { partition: Some(partition_to_proto(partition)), ranges });
        self.jobs.push_back(job);
    }

    pub fn unsent(&self) -> usize {
        self.unsent.len()
    }

    pub fn unconfirmed(&self) -> usize {
        self.jobs.len()
    }

    pub fn take_message(&mut self, level: Level) -> Option<AcknowledgeRecords> {
        let length = if level >= INDEXED_ERRORS { self.unsent.len() } else { self.unsent.len().min(1) };
        (length > 0).then(|| {
            self.message_lengths.push_back(length);
            AcknowledgeRecords { correlation_id: 0, partitions: self.unsent.drain(..length).collect() }
        })
    }

    /// Takes the result of the oldest message.
    pub fn confirm(&mut self, result: RecordsAcknowledged) -> Vec<JobResult> {
        let length = self.message_lengths.pop_front().unwrap_or_default();
        let mut errors = result.errors.into_iter().peekable();
        let result_of = |(index, job): (u32, Option<u64>)| {
            let error = errors.next_if(|error| error.index() == index).and_then(|it| it.error);
            Some(JobResult { id: job?, error })
        };
        (0..).zip(self.jobs.drain(..length)).filter_map(result_of).collect()
    }

    /// The jobs that get no result from the leader any more.
    pub fn into_jobs(self) -> Vec<u64> {
        self.jobs.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use vltava_broker_grpc::share::messages::partition_error;
    use vltava_model::{ErrorCode, PartitionIndex, Refusal, TopicId};
    use vltava_proto::v1::SharedPartitionError;

    use super::*;

    #[test]
    fn an_error_fails_only_its_own_job() {
        let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        let mut all = Acknowledgements::default();
        let mut exchange = |jobs: &[Option<u64>], level, failed: &[Option<u32>]| {
            jobs.iter().for_each(|job| all.add(partition, AcknowledgedRange::default(), *job));
            all.take_message(Level::new(level).unwrap()).unwrap();
            let error = partition_error(partition, Refusal::new(ErrorCode::InvalidRecordState, ""));
            let errors = failed.iter().map(|index| SharedPartitionError { index: *index, ..error.clone() });
            let results = all.confirm(RecordsAcknowledged { correlation_id: 0, errors: errors.collect() });
            results.into_iter().map(|it| (it.id, it.error.is_some())).collect::<Vec<_>>()
        };
        let results = exchange(&[None, Some(1), Some(2), Some(3)], 7, &[Some(0), Some(2)]);
        assert_eq!(results, [(1, false), (2, true), (3, false)]);
        assert_eq!(exchange(&[Some(4), Some(5), Some(6)], 6, &[None]), [(4, true)]);
        assert_eq!(exchange(&[], 6, &[]), [(5, false)]);
        assert_eq!(all.into_jobs(), [6]);
    }
}
