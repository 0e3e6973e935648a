//! Memory for requests and their responses, which all clients of a broker share. [`memory_pools`] defines the pools.

mod arrival;
mod requests;
mod responses;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use vltava_node::memory_pools::{self, MemoryPool};
use vltava_threads::Pauses;
use vltava_transport::WindowBudget;

pub use self::arrival::{ARRIVAL_PAUSE_MAX, Received, arrival_time_max};
pub use self::requests::{OVERDUE_CHECK_INTERVAL, RequestCharge, RequestPool};
pub use self::responses::ResponseMemory;
pub use self::streams::{ResponsePermit, StreamMemory};
use crate::channel::RequestWindows;

/// The pools named `relay` are for records that this broker passes between clients and leaders. If they shared the others,
/// brokers whose pools are full of forwarded requests could not read each other's.
pub struct BrokerMemory {
    pub kafka_records: RequestPool,
    pub kafka_results: RequestPool,
    pub kafka_fetches: RequestPool,
    pub kafka_requests: RequestPool,
    pub grpc_records: RequestPool,
    pub grpc_windows: Arc<WindowBudget>,
    pub responses: ResponseMemory,
    pub relay_records: RequestPool,
    /// Its holders must release it without waiting for a client.
    pub relay_prefetch: PermitPool,
    pub relay_responses: ResponseMemory,
}

pub struct PoolUsage {
    pub pool: MemoryPool,
    pub used_bytes: usize,
    /// How long its first request has been waiting for memory.
    pub wait: Duration,
}

impl BrokerMemory {
    pub fn new(queued_max_bytes: usize, pauses: &Pauses) -> Self {
        let bytes = |pool: MemoryPool| pool.bytes(queued_max_bytes);
        let requests = |pool| RequestPool::new(bytes(pool), pauses.clone());
        let window_bytes = bytes(memory_pools::GRPC_WINDOWS) as u64;
        Self {
            kafka_records: requests(memory_pools::KAFKA_RECORDS),
            kafka_results: requests(memory_pools::KAFKA_RESULTS),
            kafka_fetches: requests(memory_pools::KAFKA_FETCHES),
            kafka_requests: requests(memory_pools::KAFKA_REQUESTS),
            grpc_records: requests(memory_pools::GRPC_RECORDS),
            grpc_windows: Arc::new(WindowBudget::new(
                window_bytes,
                RequestWindows::within(queued_max_bytes).stream,
            )),
            responses: ResponseMemory::new(
                bytes(memory_pools::RESPONSES),
                bytes(memory_pools::UNREAD_RESPONSES),
            ),
            relay_records: requests(memory_pools::RELAY_RECORDS),
            relay_prefetch: PermitPool::new(bytes(memory_pools::RELAY_PREFETCH)),
            relay_responses: ResponseMemory::new(
                bytes(memory_pools::RELAY_RESPONSES),
                bytes(memory_pools::RELAY_UNREAD),
            ),
        }
    }

    /// Its length makes a pool that is added to the table a compile error here.
    pub fn usage(&self) -> [PoolUsage; memory_pools::ALL.len()] {
        let of_requests =
            |pool, it: &RequestPool| PoolUsage { pool, used_bytes: it.used_bytes(), wait: it.longest_wait() };
        let other = |pool, used_bytes| PoolUsage { pool, used_bytes, wait: Duration::ZERO };
        [
            of_requests(memory_pools::KAFKA_RECORDS, &self.kafka_records),
            of_requests(memory_pools::KAFKA_RESULTS, &self.kafka_results),
            of_requests(memory_pools::KAFKA_FETCHES, &self.kafka_fetches),
            of_requests(memory_pools::KAFKA_REQUESTS, &self.kafka_requests),
            of_requests(memory_pools::GRPC_RECORDS, &self.grpc_records),
            other(memory_pools::GRPC_WINDOWS, self.grpc_windows.reserved_bytes() as usize),
            other(memory_pools::RESPONSES, self.responses.unsent.used_bytes()),
            other(memory_pools::UNREAD_RESPONSES, self.responses.unread.used_bytes()),
            of_requests(memory_pools::RELAY_RECORDS, &self.relay_records),
            other(memory_pools::RELAY_PREFETCH, self.relay_prefetch.used_bytes()),
            other(memory_pools::RELAY_RESPONSES, self.relay_responses.unsent.used_bytes()),
            other(memory_pools::RELAY_UNREAD, self.relay_responses.unread.used_bytes()),
        ]
    }

    pub fn relayed_bytes(&self) -> usize {
        self.relay_records.used_bytes() + self.relay_prefetch.used_bytes() + self.relay_responses.used_bytes()
    }
}

/// Memory of a [`PermitPool`], released on drop.
pub type MemoryPermit = OwnedSemaphorePermit;

/// A pool for memory whose size is known in advance. It counts in KiB.
pub struct PermitPool {
    permits: Arc<Semaphore>,
    max_kib: usize,
}

impl PermitPool {
    fn new(bytes: usize) -> Self {
        let max_kib = kib(bytes).min(Semaphore::MAX_PERMITS);
        Self { permits: Arc::new(Semaphore::new(max_kib)), max_kib }
    }

    /// More than the pool has waits for all of it.
    pub async fn acquire(&self, bytes: usize) -> MemoryPermit {
        let permits = permits(kib(bytes).min(self.max_kib));
        self.permits.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    pub fn take(&self, bytes: usize) -> Option<MemoryPermit> {
        self.take_kib(kib(bytes))
    }

    fn take_kib(&self, kib: usize) -> Option<MemoryPermit> {
        self.permits.clone().try_acquire_many_owned(permits(kib)).ok()
    }

    /// Whether more than half is used.
    pub fn is_short(&self) -> bool {
        self.permits.available_permits() < self.max_kib / 2
    }

    pub fn max_bytes(&self) -> usize {
        self.max_kib.saturating_mul(1024)
    }

    fn used_bytes(&self) -> usize {
        (self.max_kib - self.permits.available_permits()) * 1024
    }
}

/// Shrinks a permit to `bytes`.
pub fn shrink(permit: Option<MemoryPermit>, bytes: usize) -> Option<MemoryPermit> {
    permit.and_then(|mut permit| permit.split(permit.num_permits().min(kib(bytes))))
}

pub fn kib(bytes: usize) -> usize {
    bytes / 1024 + 1
}

fn permits(kib: usize) -> u32 {
    u32::try_from(kib).unwrap_or(u32::MAX)
}
