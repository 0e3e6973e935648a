//! Offsets that are committed in a producer's transactions: what a transaction has read, and what its commit
//! or abort does to the positions.

use vltava_model::{ErrorCode, Offset};
use vltava_proto::v1::SendOffsetsRequest;

use super::commit_of;
use crate::consumer::{Consumer, PartitionKey, PartitionState, StartAt};
use crate::error::ClientError;

impl Consumer {
    /// Begins a transaction. Records that were returned outside of one are returned again, since their
    /// offsets were not committed.
    ///
    /// # Errors
    /// When the consumer is not in a group, or commits automatically.
    pub(crate) fn begin_transaction(&mut self) -> Result<(), ClientError> {
        fn invalid(why: &str) -> Result<(), ClientError> {
            Err(ClientError::new(ErrorCode::InvalidRequest, why))
        }
        match &self.group {
            None => {
                return invalid("only a member of a group has offsets for a transaction: see `subscribe`");
            }
            Some(group) if group.auto_commit.is_some() => {
                return invalid(
                    "a member with transactions must not commit automatically: see `manual_commits`",
                );
            }
            Some(group) => group.failed.clone().map_or(Ok(()), Err)?,
        }
        self.rewind();
        Ok(())
    }

    /// The offsets to commit with the transaction; `None` if it read nothing. The caller adds the producer.
    ///
    /// # Errors
    /// When a partition that it read from was revoked, so that its records will be read again.
    pub(crate) fn transaction_offsets(&self) -> Result<Option<SendOffsetsRequest>, ClientError> {
        let Some(group) = &self.group else { return Ok(None) };
        if group.has_lost_uncommitted {
            let message = "a partition was revoked from this consumer after the transaction read from it";
            return Err(ClientError::new(ErrorCode::IllegalGeneration, message));
        }
        let partitions: Vec<_> = self.uncommitted_ranges().map(|(key, _, to)| commit_of(key, to)).collect();
        let request = SendOffsetsRequest {
            producer: None,
            group_id: group.id.clone(),
            member_id: group.member_id.clone(),
            member_epoch: group.member_epoch,
            partitions,
        };
        Ok((!request.partitions.is_empty()).then_some(request))
    }

    pub(crate) fn transaction_committed(&mut self) {
        let moved: Vec<_> = self.uncommitted_ranges().map(|(key, _, to)| (key.clone(), to)).collect();
        for (key, offset) in moved {
            self.set_rewind_offset(&key, offset);
            if let Some(committed) = self.group.as_mut().and_then(|group| group.owned.get_mut(&key)) {
                *committed = Some(offset);
            }
        }
    }

    /// Rewinds to the committed offsets after an abort.
    pub(crate) fn rewind(&mut self) {
        if let Some(group) = &mut self.group {
            group.has_lost_uncommitted = false;
        }
        let moved: Vec<_> = self.uncommitted_ranges().map(|(key, from, _)| (key.clone(), from)).collect();
        for (key, from) in moved {
            let guard = self.assigned.get(&key).and_then(|assigned| assigned.guard.clone());
            self.start(key, guard, StartAt::Offset(from));
        }
    }

    /// Fails the member after a commit with an unknown outcome: only a new member learns the committed
    /// offsets.
    pub(crate) fn fail_after_unknown_commit(&mut self) {
        let message = "whether the last transaction was committed is not known: continue with a new consumer, which starts at the committed offsets";
        self.fail(ClientError::new(ErrorCode::UnknownMemberId, message));
    }

    /// Notes a stopped partition. If the transaction has read from it, it can no longer commit.
    pub(in crate::consumer) fn note_uncommitted(&mut self, stopped: Option<&PartitionState>) {
        if let Some(group) = &mut self.group {
            group.has_lost_uncommitted |=
                stopped.is_some_and(|stopped| stopped.position != stopped.rewind_to);
        }
    }

    /// Everything before this offset is committed.
    pub(super) fn set_rewind_offset(&mut self, key: &PartitionKey, offset: Offset) {
        if let Some(assigned) = self.assigned.get_mut(key) {
            assigned.rewind_to = Some(offset);
        }
    }

    /// The partitions with returned but uncommitted records, with the range of their offsets.
    fn uncommitted_ranges(&self) -> impl Iterator<Item = (&PartitionKey, Offset, Offset)> {
        self.assigned.iter().filter_map(|(key, assigned)| {
            let from = assigned.rewind_to?;
            let to = assigned.position?;
            (from != to).then_some((key, from, to))
        })
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::PartitionIndex;

    use super::*;
    use crate::{Client, ConsumerOptions, Subscription};

    #[tokio::test]
    async fn what_is_read_is_committed_with_the_transaction_or_read_again() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let new = || Consumer::new(Client::connect(&address).unwrap(), ConsumerOptions::default());
        let mut consumer = new();
        assert!(consumer.begin_transaction().is_err(), "it is in no group");
        consumer.subscribe(Subscription::new("g", ["t"])).unwrap();
        assert!(consumer.begin_transaction().is_err(), "it commits by itself");

        let mut consumer = new();
        consumer.subscribe(Subscription::new("g", ["t"]).manual_commits()).unwrap();
        let key: PartitionKey = ("t".to_owned(), PartitionIndex::new(0));
        consumer.group.as_mut().unwrap().owned.insert(key.clone(), None);
        consumer.start(key.clone(), None, StartAt::Offset(Offset::new(5)));
        let read = |consumer: &mut Consumer, to| {
            consumer.assigned.get_mut(&key).unwrap().position = Some(Offset::new(to));
        };
        let sent = |consumer: &Consumer| {
            consumer
                .transaction_offsets()
                .map(|sent| sent.map(|sent| (sent.group_id, sent.partitions[0].offset)))
        };
        assert_eq!(consumer.begin_transaction(), Ok(()));
        assert_eq!(sent(&consumer), Ok(None));
        read(&mut consumer, 9);
        assert_eq!(sent(&consumer), Ok(Some(("g".to_owned(), 9))));
        consumer.rewind();
        assert_eq!((consumer.position("t", 0), sent(&consumer)), (Some(Offset::new(5)), Ok(None)));
        read(&mut consumer, 7);
        consumer.transaction_committed();
        assert_eq!(consumer.committed("t", 0), Some(Offset::new(7)));
        read(&mut consumer, 8);
        consumer.rewind();
        assert_eq!(consumer.position("t", 0), Some(Offset::new(7)));

        // The partition goes to others.
        read(&mut consumer, 8);
        consumer.revoke(std::slice::from_ref(&key));
        assert_eq!(sent(&consumer).map_err(|error| error.code()), Err(ErrorCode::IllegalGeneration));
        assert_eq!(consumer.begin_transaction(), Ok(()));
        assert_eq!(sent(&consumer), Ok(None));
        consumer.fail_after_unknown_commit();
        assert!(consumer.begin_transaction().is_err(), "only a new member knows where to go on");
    }
}
