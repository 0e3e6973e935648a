//! The context of a request's handler, and the reply that it returns.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use vltava_access::Caller;
use vltava_broker_core::request_memory::{self, MemoryPermit};
use vltava_broker_core::requests::read::DeferredRead;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::transactions::TransactionCoordinators;
use vltava_broker_groups::transactions::connection_fence::STALE_CONNECTION;
use vltava_kafka::{ApiKey, Encode, Pieces, frame_response};
use vltava_model::access::QuotaKey;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, Refusal};

use super::deferred_records::{DeferredRecords, ResponsePart};
use super::handled_errors;
use super::server::KafkaServer;
use super::throttle::Throttle;

pub struct Context {
    pub state: Arc<BrokerState>,
    pub server: Arc<KafkaServer>,
    pub caller: Caller,
    pub key: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    /// The request's length, in bytes.
    pub length: usize,
    /// How long the client must wait after this request.
    pub throttle: Throttle,
    /// The memory permit for the response, if one was taken.
    pub memory: Mutex<Option<MemoryPermit>>,
    /// The records that are read while the response is sent.
    pub deferred: Mutex<DeferredRecords>,
    /// Set if the connection is closed in place of a response.
    pub close_cause: OnceLock<Refusal>,
}

impl Context {
    /// The group coordinators on this broker.
    pub fn groups(&self) -> &Arc<GroupCoordinators> {
        &self.server.services.groups
    }

    /// The transaction coordinators on this broker.
    pub fn transactions(&self) -> &Arc<TransactionCoordinators> {
        &self.server.services.transactions
    }

    /// Records usage against a quota. Returns whether it is exceeded: the client is then throttled after the
    /// response.
    pub fn record_usage(&self, key: QuotaKey, amount: f64) -> bool {
        let wait = self.caller.access.record_usage(key, &self.caller, amount);
        self.throttle.add(wait);
        !wait.is_zero()
    }

    /// Records the time that the request took on the runtime's workers.
    pub fn record_request_time(&self, spent: Duration) {
        // In percent of one worker.
        self.record_usage(QuotaKey::RequestPercentage, spent.as_secs_f64() * 100.0);
    }

    /// Checks the controller mutation quota before partitions are created or deleted, and fails with
    /// `THROTTLING_QUOTA_EXCEEDED`. Clients of versions below `strict_from` don't know that error: they are
    /// throttled after the response instead.
    pub fn admit_mutation(&self, strict_from: i16) -> Result<(), Refusal> {
        if self.version < strict_from {
            return Ok(());
        }
        self.caller.access.admit_change(&self.caller, 0.0).map_err(|wait| {
            self.throttle.add(wait);
            let message =
                "the client has created or deleted more partitions than its quota controller_mutation_rate allows";
            Refusal::over_quota(message)
        })
    }

    /// Records partitions after they were created or deleted: a failed change costs no quota.
    pub fn record_mutation(&self, strict_from: i16, partitions: usize) {
        let wait = self.caller.access.record_change(&self.caller, partitions as f64);
        if self.version < strict_from {
            self.throttle.add(wait);
        }
    }

    /// Closes the connection in place of a response if the request was refused because its producer has a newer one.
    pub fn close_if_stale(&self, refusal: &Refusal) {
        if refusal.code == STALE_CONNECTION {
            self.close_cause.get_or_init(|| refusal.clone());
        }
    }

    /// Encodes a response, with error codes that its client handles, and starts the throttle time, if any.
    pub fn reply(&self, body: &mut dyn Encode) -> Reply {
        if let Some(cause) = self.close_cause.get() {
            return Reply::Close(cause.clone());
        }
        body.map_errors(&mut |depth, number| match ErrorCode::from_number(number) {
            Some(code) => handled_errors::client_code(self.key, self.version, depth, code).number(),
            None => number,
        });
        let wait = self.throttle.begin();
        if wait > 0 {
            body.throttle(wait);
        }
        let permit = self.memory.locked().take();
        let frame = frame_response(self.key, self.version, self.correlation_id, body);
        let deferred = std::mem::take(&mut *self.deferred.locked());
        if deferred.is_empty() {
            Reply::Send(frame, permit)
        } else {
            Reply::Stream(deferred.into_parts(frame), permit)
        }
    }

    /// Returns a placeholder for records that are read while the response is sent.
    pub fn defer(&self, read: DeferredRead) -> Bytes {
        self.deferred.locked().add(read)
    }

    /// Shrinks the permit to `bytes` and holds it until the response is sent.
    pub fn hold_memory(&self, permit: Option<MemoryPermit>, bytes: usize) {
        *self.memory.locked() = request_memory::shrink(permit, bytes);
    }
}

/// The outcome of a request.
pub enum Reply {
    /// A response, and the memory permit that is held until it is sent.
    Send(Pieces, Option<MemoryPermit>),
    /// Like `Send`, but some records are read as the socket drains.
    Stream(Vec<ResponsePart>, Option<MemoryPermit>),
    /// The client expects no response.
    Nothing,
    /// Closing the connection is the only way to report the error, as when the client expects no response.
    Close(Refusal),
}

/// A request in flight.
pub type PendingReply = Pin<Box<dyn Future<Output = Reply> + Send>>;
