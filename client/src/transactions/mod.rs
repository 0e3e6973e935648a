//! Transactions: records and consumer offsets that take effect together or not at all.
//!
//! A consume-transform-produce loop processes each record exactly once, whatever fails. Run it several times,
//! and the members of the group share the work.
//!
//! ```no_run
//! use std::time::Duration;
//! use vltava_client::{
//!     Client, Consumer, ConsumerOptions, Isolation, Record, Subscription, TransactionError,
//!     TransactionalOptions, TransactionalProducer,
//! };
//!
//! async fn write_invoices(
//!     producer: &mut TransactionalProducer,
//!     orders: &mut Consumer,
//! ) -> Result<(), TransactionError> {
//!     let mut transaction = producer.begin_with(orders).await?;
//!     for order in transaction.poll(Duration::from_secs(1)).await? {
//!         transaction.send(Record::new("invoices").value(order.value.unwrap_or_default())).await?;
//!     }
//!     transaction.commit().await
//! }
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("127.0.0.1:7092")?;
//! let options = ConsumerOptions::default();
//! let mut orders = Consumer::new(client.clone(), options).with_isolation(Isolation::ReadCommitted);
//! orders.subscribe(Subscription::new("invoicing", ["orders"]).manual_commits())?;
//! // The transactional id: unique among running instances, and stable across restarts.
//! let mut producer = TransactionalProducer::new(client, TransactionalOptions::new("invoicing-1")).await?;
//! loop {
//!     match write_invoices(&mut producer, &mut orders).await {
//!         // What an aborted transaction has read is read again.
//!         Ok(()) | Err(TransactionError::Aborted(_)) => {}
//!         Err(error) => return Err(error.into()),
//!     }
//! }
//! # }
//! ```
//!
//! The offsets of the records read are committed with the transaction. After an abort or a drop, the records
//! are read again.
//!
//! | module | what |
//! |---|---|
//! | `transaction` | one transaction, from its begin to its end |
//! | `coordinator` | requests to the transaction coordinator, with retries |
//! | `error` | why a transaction was not committed |

mod coordinator;
mod error;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use vltava_model::ErrorCode;
use vltava_proto::v1::ProducerIdentity;

use self::coordinator::{Coordinator, EndResult};
pub use self::error::TransactionError;
pub use self::transaction::{Processing, Transaction};
use crate::cluster::Client;
use crate::consumer::Consumer;
use crate::error::ClientError;
use crate::producer::{Acks, ProducerOptions};

/// Settings of a [`TransactionalProducer`].
#[derive(Clone)]
pub struct TransactionalOptions {
    /// `transactional.id`: stable across restarts, and unique among running instances.
    pub transactional_id: String,
    /// `transaction.timeout.ms`: an open transaction is aborted after this time, so that a crashed producer
    /// does not block readers.
    pub timeout: Duration,
    /// How records are sent. Transactions always use `acks=all` and idempotence.
    pub producer: ProducerOptions,
}

impl TransactionalOptions {
    /// The defaults for this transactional id, with a transaction timeout of one minute.
    pub fn new(transactional_id: impl Into<String>) -> Self {
        Self {
            transactional_id: transactional_id.into(),
            timeout: Duration::from_secs(60),
            producer: ProducerOptions::default(),
        }
    }
}

/// Writes records in transactions, one after the other: see the [module](crate::transactions).
///
/// # Retries
/// Each request to the coordinator is retried at different brokers for [`ProducerOptions::max_block`].
/// Records are retried as by a [`Producer`](crate::Producer). The application must repeat an aborted
/// transaction itself.
pub struct TransactionalProducer {
    client: Client,
    options: Arc<ProducerOptions>,
    coordinator: Coordinator,
    /// For the next transaction.
    identity: ProducerIdentity,
    /// The last transaction's commit or abort, until its result is known.
    pending_end: Option<PendingEnd>,
}

/// A commit or abort in flight. It continues even if the call that started it is cancelled.
struct PendingEnd {
    is_commit: bool,
    /// `None` until there is a runtime.
    task: Option<JoinHandle<Result<EndResult, ClientError>>>,
}

impl TransactionalProducer {
    /// Initialises the producer of a transactional id. Fences any earlier producer with that id and aborts
    /// its open transaction.
    ///
    /// # Errors
    /// When no broker responds within `max.block.ms`; when the timeout is above the cluster's
    /// `transaction.max.timeout.ms`.
    ///
    /// # Cancel safety
    /// A cancelled call may already have fenced the earlier producer. It is safe to call it again.
    pub async fn new(client: Client, options: TransactionalOptions) -> Result<Self, ClientError> {
        let producer = ProducerOptions { acks: Acks::All, idempotence: true, ..options.producer };
        let coordinator = Coordinator::new(client.clone(), producer.max_block);
        let identity = coordinator.init(&options.transactional_id, options.timeout).await?;
        Ok(Self { client, options: Arc::new(producer), coordinator, identity, pending_end: None })
    }

    /// Begins a write-only transaction, after waiting for the previous one to end. Beginning sends no
    /// request, so a fenced producer may not fail until it commits.
    ///
    /// # Errors
    /// Fails if a pending commit or abort of the previous transaction fails: see [`TransactionError`].
    /// Success means that the previous transaction has ended, but not that it was committed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. The next call resumes the wait.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::{Client, Record, TransactionalOptions, TransactionalProducer};
    /// # async fn run(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut producer = TransactionalProducer::new(client, TransactionalOptions::new("transfers-1")).await?;
    /// let mut transaction = producer.begin().await?;
    /// transaction.send(Record::new("debits").key("alice").value("10")).await?;
    /// transaction.send(Record::new("credits").key("bob").value("10")).await?;
    /// transaction.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        self.wait_for_end().await?;
        Transaction::new(self, None)
    }

    /// Begins a transaction that reads from a consumer, and commits the consumer's offsets together with the
    /// records written.
    ///
    /// # Errors
    /// As [`Self::begin`]; when the consumer is not a member of a group with
    /// [`manual_commits`](crate::Subscription::manual_commits), or its membership has failed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Whether or not it completes, it rewinds the consumer, so that uncommitted
    /// records that were polled outside a transaction are returned again.
    pub async fn begin_with<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
    ) -> Result<Processing<'a>, TransactionError> {
        consumer.begin_transaction().map_err(TransactionError::Refused)?;
        self.wait_for_end().await?;
        Transaction::new(self, Some(consumer)).map(Processing::new)
    }

    /// Starts the commit or abort in the background.
    fn start_end(&mut self, is_commit: bool) {
        let runtime = tokio::runtime::Handle::try_current().ok();
        let finish = self.coordinator.clone().finish(self.identity.clone(), is_commit);
        self.pending_end = Some(PendingEnd { is_commit, task: runtime.map(|runtime| runtime.spawn(finish)) });
    }

    /// Waits until the last transaction has ended. Returns the reason if its commit became an abort.
    async fn wait_for_end(&mut self) -> Result<Option<ClientError>, TransactionError> {
        let Some(PendingEnd { is_commit, task }) = &mut self.pending_end else { return Ok(None) };
        let is_commit = *is_commit;
        let task = task.get_or_insert_with(|| {
            tokio::spawn(self.coordinator.clone().finish(self.identity.clone(), is_commit))
        });
        let ended = task.await.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(ClientError::new(ErrorCode::NetworkException, "the runtime was shut down")),
        });
        self.pending_end = None;
        match ended {
            Ok(EndResult { producer, aborted }) => {
                self.identity = producer;
                Ok(aborted)
            }
            Err(error) => {
                if error.is_retriable() {
                    // Retry: the next transaction can't begin before this one has ended.
                    self.start_end(is_commit);
                }
                Err(TransactionError::from_end_error(error, is_commit))
            }
        }
    }
}

#[cfg(test)]
mod tests;
