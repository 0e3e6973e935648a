//! One transaction. It borrows its producer, and the consumer that it reads from, so that neither is used for
//! anything else meanwhile.

use std::sync::Arc;
use std::time::Duration;

use vltava_model::ErrorCode;
use vltava_proto::v1::SendOffsetsRequest;

use super::{TransactionError, TransactionalProducer};
use crate::consumer::{ConsumedRecord, Consumer};
use crate::error::ClientError;
use crate::producer::{Producer, Record, TransactionContext};

/// A write-only transaction. Dropping it aborts it.
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
    consumer: Option<&'a mut Consumer>,
    records: Producer,
    context: Arc<TransactionContext>,
    stage: TransactionStage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransactionStage {
    /// No broker knows of it.
    Empty,
    /// It has records or offsets.
    Begun,
    /// Its commit is in flight.
    Committing,
    /// It has ended, or is ending in the background.
    Over,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(
        producer: &'a mut TransactionalProducer,
        consumer: Option<&'a mut Consumer>,
    ) -> Result<Self, TransactionError> {
        let context =
            Arc::new(TransactionContext::new(&producer.identity).map_err(TransactionError::Refused)?);
        let records =
            Producer::in_transaction(producer.client.clone(), producer.options.clone(), context.clone());
        Ok(Self { producer, consumer, records, context, stage: TransactionStage::Empty })
    }

    /// Buffers a record, waiting for space if necessary. The commit reports whether it was written.
    ///
    /// # Errors
    /// Fails as [`Producer::send`] does, or if an earlier record could not be delivered. Abort or drop the
    /// transaction after an error: a commit could succeed without the record that was refused here.
    ///
    /// # Cancel safety
    /// If the future is dropped before it completes, the record is not sent and the transaction stays open.
    pub async fn send(&mut self, record: Record) -> Result<(), TransactionError> {
        self.stage = TransactionStage::Begun;
        let sent = self.records.send_with(record, Box::new(|_| ())).await;
        sent.map_err(TransactionError::from_write_error)
    }

    /// Commits all records and the consumer's offsets. Returns when the outcome is final.
    ///
    /// # Errors
    /// The variant of [`TransactionError`] tells what to do. After [`TransactionError::Unknown`], the commit
    /// continues in the background, so repeating a write-only transaction could duplicate it. A consumer that
    /// took part fails every later poll; replace it with a new one, which starts at the committed offsets.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. Cancelling it while records or offsets are being sent aborts the
    /// transaction. Cancelling it later has the same effect as [`TransactionError::Unknown`].
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        self.records.flush().await;
        if let Some(error) = self.context.failure().cloned() {
            return Err(self.abort_with(TransactionError::from_write_error(error)).await);
        }
        let read = self.consumer.as_ref().map_or(Ok(None), |consumer| consumer.transaction_offsets());
        match read {
            Ok(None) => {}
            Ok(Some(offsets)) => {
                self.stage = TransactionStage::Begun;
                let producer = Some(self.producer.identity.clone());
                let request = SendOffsetsRequest { producer, ..offsets };
                if let Err(error) = self.producer.coordinator.send_offsets(request).await {
                    return Err(self.abort_with(TransactionError::from_write_error(error)).await);
                }
            }
            Err(error) => return Err(self.abort_with(TransactionError::Aborted(error)).await),
        }
        if self.stage == TransactionStage::Empty {
            self.stage = TransactionStage::Over;
            return Ok(());
        }
        self.stage = TransactionStage::Committing;
        self.producer.start_end(true);
        let ended = self.producer.wait_for_end().await;
        self.stage = TransactionStage::Over;
        let outcome = match ended {
            Ok(None) => Ok(()),
            Ok(Some(error)) => Err(TransactionError::Aborted(error)),
            Err(error) => Err(error),
        };
        if let Some(consumer) = &mut self.consumer {
            match &outcome {
                Ok(()) => consumer.transaction_committed(),
                Err(TransactionError::Aborted(_)) => consumer.rewind(),
                Err(_) => consumer.fail_after_unknown_commit(),
            }
        }
        outcome
    }

    /// Aborts the transaction: `read_committed` consumers see none of its records, and its own consumer is
    /// rewound.
    ///
    /// # Errors
    /// [`TransactionError::Fenced`] when another producer has taken over, which has aborted it, too.
    ///
    /// # Cancel safety
    /// A cancelled abort continues in the background, and the next transaction waits for it.
    pub async fn abort(mut self) -> Result<(), TransactionError> {
        if !self.start_abort() {
            return Ok(());
        }
        match self.producer.wait_for_end().await {
            // Without a response the abort continues in the background, and the next transaction waits for
            // it.
            Ok(_) | Err(TransactionError::Aborted(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Aborts and returns `why`, unless the abort shows that the producer was fenced, which takes precedence.
    async fn abort_with(&mut self, why: TransactionError) -> TransactionError {
        if !self.start_abort() {
            return why;
        }
        match self.producer.wait_for_end().await {
            Err(fenced @ TransactionError::Fenced(_)) => fenced,
            _ => why,
        }
    }

    /// Rewinds the consumer and starts the abort. Returns whether a request to a broker was needed.
    fn start_abort(&mut self) -> bool {
        let stage = std::mem::replace(&mut self.stage, TransactionStage::Over);
        if let Some(consumer) = &mut self.consumer {
            // Rewinding starts fetchers, which need a runtime.
            let has_runtime = tokio::runtime::Handle::try_current().is_ok();
            if has_runtime { consumer.rewind() } else { consumer.fail_after_unknown_commit() }
        }
        if stage == TransactionStage::Begun {
            // Keeps buffered records from being sent.
            self.context
                .fail(&ClientError::new(ErrorCode::TransactionAbortable, "the transaction was aborted"));
            self.producer.start_end(false);
        }
        stage == TransactionStage::Begun
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        match self.stage {
            TransactionStage::Empty | TransactionStage::Begun => _ = self.start_abort(),
            TransactionStage::Committing => {
                // The commit was cancelled before its response came.
                if let Some(consumer) = &mut self.consumer {
                    consumer.fail_after_unknown_commit();
                }
            }
            TransactionStage::Over => {}
        }
    }
}

/// A consume-transform-produce transaction. Dropping it aborts it and rewinds the consumer.
#[must_use = "a transaction that is dropped is aborted"]
pub struct Processing<'a>(Transaction<'a>);

impl<'a> Processing<'a> {
    pub(super) fn new(transaction: Transaction<'a>) -> Self {
        Self(transaction)
    }

    /// Returns the next records, as [`Consumer::poll`] does. May be called several times; the commit marks
    /// all of them as processed.
    ///
    /// # Errors
    /// As [`Consumer::poll`].
    ///
    /// # Cancel safety
    /// This method is cancel safe, like [`Consumer::poll`].
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumedRecord>, TransactionError> {
        match &mut self.0.consumer {
            Some(consumer) => consumer.poll(timeout).await.map_err(TransactionError::from_write_error),
            None => Ok(Vec::new()),
        }
    }

    /// Buffers a record: see [`Transaction::send`], also for errors.
    pub async fn send(&mut self, record: Record) -> Result<(), TransactionError> {
        self.0.send(record).await
    }

    /// Commits the records and the consumer's offsets: see [`Transaction::commit`], also for errors.
    pub async fn commit(self) -> Result<(), TransactionError> {
        self.0.commit().await
    }

    /// Aborts and rewinds the consumer: see [`Transaction::abort`], also for errors.
    pub async fn abort(self) -> Result<(), TransactionError> {
        self.0.abort().await
    }
}
