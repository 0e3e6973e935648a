//! `isolation.level`: brokers also send aborted records, with a list of their transactions. The client
//! filters them out.

use std::collections::BTreeSet;

use vltava_kafka::messages::fetch_response::AbortedTransaction;
use vltava_model::ProducerId;
use vltava_model::batch::{Author, Batch, TransactionResult};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
}

impl Isolation {
    /// `isolation_level` in requests.
    pub(crate) fn number(self) -> i8 {
        i8::from(self == Self::ReadCommitted)
    }
}

/// Filters the batches of one response, which must be passed in log order.
pub(crate) struct AbortedFilter {
    /// Aborted transactions by their first offset, the next one last.
    aborted: Vec<(i64, ProducerId)>,
    /// Producers that are in an aborted transaction at this point of the log.
    open: BTreeSet<ProducerId>,
}

impl AbortedFilter {
    /// With `read_uncommitted` the list is empty.
    pub fn new(aborted: &[AbortedTransaction]) -> Self {
        let aborted = aborted.iter().filter_map(|transaction| {
            let producer = u64::try_from(transaction.producer_id).ok()?;
            Some((transaction.first_offset, ProducerId::new(producer)))
        });
        let mut aborted: Vec<_> = aborted.collect();
        aborted.sort_unstable_by_key(|(first, _)| std::cmp::Reverse(*first));
        Self { aborted, open: BTreeSet::new() }
    }

    /// Whether the consumer gets a batch's records.
    pub fn passes(&mut self, batch: &Batch) -> bool {
        let header = batch.header();
        let last = header.last_offset().get() as i64;
        while let Some((_, producer)) = self.aborted.pop_if(|(first, _)| *first <= last) {
            self.open.insert(producer);
        }
        if header.is_control {
            if let Some(marker) =
                batch.end_marker().filter(|marker| marker.result == TransactionResult::Abort)
            {
                self.open.remove(&marker.producer);
            }
            return false;
        }
        match header.author {
            Author::Producer(stamp) => !(header.is_transactional && self.open.contains(&stamp.id)),
            Author::Anonymous | Author::Coordinator { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression, EndMarker, ProducerStamp};
    use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, Sequence};

    use super::*;

    #[test]
    fn records_of_aborted_transactions_are_left_out() {
        let epoch = ProducerEpoch::ZERO;
        let part = |producer, is_transactional| {
            let stamp = ProducerStamp { id: ProducerId::new(producer), epoch, base_sequence: Sequence::ZERO };
            let builder = BatchBuilder::new(Compression::None);
            let mut builder =
                if is_transactional { builder.transactional(stamp) } else { builder.producer(stamp) };
            builder.append(0, None, Some(b"x"), &[]).expect("it is small");
            builder.build_batch()
        };
        let end = |producer, result| {
            let coordinator_epoch = LeaderEpoch::new(0);
            EndMarker { producer: ProducerId::new(producer), epoch, result, coordinator_epoch }.to_batch(0)
        };
        let commit = TransactionResult::Commit;
        let abort = TransactionResult::Abort;
        let log = [
            (part(7, true), true),
            (part(8, true), false),
            (part(9, false), true),
            (end(7, commit), false),
            (part(8, true), false),
            (end(8, abort), false),
            (part(8, true), true),
            (end(8, commit), false),
            (part(7, true), false),
        ];
        let aborted = |producer_id, first_offset| AbortedTransaction { producer_id, first_offset };
        let mut filter = AbortedFilter::new(&[aborted(7, 8), aborted(8, 1)]);
        for (offset, (batch, passes)) in (0..).zip(log) {
            let batch = batch.with_position(Offset::new(offset), LeaderEpoch::new(0));
            assert_eq!(filter.passes(&batch), passes, "at {offset}");
        }
    }
}
