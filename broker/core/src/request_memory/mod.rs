//! Memory for requests and their responses, which all clients of a broker share.

mod streams;

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::streams::{ConnectionAccount, ConnectionAccounts};
pub use self::streams::{ResponsePermit, StreamMemory};

/// The memory per partition for a produce request's state and response, in bytes.
const PARTITION_BYTES: usize = 1024;

/// Counts memory in KiB. Clients of one protocol never wait for those of the other.
pub struct RequestMemory {
    requests: Arc<Semaphore>,
    /// Records received by gRPC.
    grpc_records: Arc<Semaphore>,
    /// The part of `grpc_records` that messages may hold before they have arrived.
    grpc_arriving: Arc<Semaphore>,
    responses: Arc<Semaphore>,
    /// What gRPC streams keep while their clients do not read them.
    stalled: Arc<Semaphore>,
    connections: ConnectionAccounts,
    /// Records that are read ahead for subscribers.
    prefetch: Arc<Semaphore>,
    max: usize,
}

/// Memory reserved for a request or response, released on drop.
pub type MemoryPermit = OwnedSemaphorePermit;

impl RequestMemory {
    pub fn new(bytes: usize) -> Self {
        let max = kib(bytes).min(Semaphore::MAX_PERMITS);
        let all = || Arc::new(Semaphore::new(max));
        let grpc_arriving = Arc::new(Semaphore::new(max / 2));
        Self {
            requests: all(),
            grpc_records: all(),
            grpc_arriving,
            responses: all(),
            stalled: all(),
            connections: ConnectionAccounts::default(),
            prefetch: all(),
            max,
        }
    }

    /// Waits for memory for a Kafka request. A request larger than the pool waits for the whole pool.
    pub async fn acquire(&self, bytes: usize) -> MemoryPermit {
        self.acquire_of(&self.requests, bytes).await
    }

    /// The same for records received by gRPC.
    pub async fn acquire_for_grpc_records(&self, bytes: usize) -> MemoryPermit {
        self.acquire_of(&self.grpc_records, bytes).await
    }

    /// Waits until a gRPC message may take its memory before it has arrived. Such messages get only half of
    /// it, so that slow senders never delay complete messages.
    pub async fn acquire_for_arriving_message(&self, bytes: usize) -> MemoryPermit {
        let permits = permits(kib(bytes).min(self.max / 2));
        self.grpc_arriving.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    async fn acquire_of(&self, memory: &Arc<Semaphore>, bytes: usize) -> MemoryPermit {
        let permits = permits(kib(bytes).min(self.max));
        memory.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    /// Reserves memory for records to be read, and returns how many bytes may be read. Never waits, and takes
    /// at most half of what is left: clients that do not read their responses make those of others smaller,
    /// never late. A read returns one batch even if nothing is granted, so a connection that can have many responses
    /// at once must use [`Self::stream`].
    pub fn take_for_records(&self, bytes: usize, permit: &mut Option<MemoryPermit>) -> usize {
        *permit = None;
        let permits = permits(kib(bytes).min(self.responses.available_permits() / 2));
        *permit = self.responses.clone().try_acquire_many_owned(permits).ok();
        permit.as_ref().map_or(0, |permit| permit.num_permits() * 1024).min(bytes)
    }

    /// The memory for the responses of one gRPC call. A call without a connection counts as one of its own.
    pub fn stream(&self, connection: Option<u64>) -> StreamMemory {
        let new = || Arc::new(ConnectionAccount::new(self.responses.clone(), self.stalled.clone()));
        StreamMemory::new(match connection {
            Some(number) => self.connections.get_or_insert(number, new),
            None => new(),
        })
    }

    /// Reserves memory for records that a slow subscriber keeps for any time. It leaves half of the pool to unread
    /// responses, which cannot be fetched again.
    pub fn take_for_slow_subscriber(&self, bytes: usize) -> Option<MemoryPermit> {
        let permit = self.stalled.clone().try_acquire_many_owned(permits(kib(bytes))).ok();
        permit.filter(|_| self.stalled.available_permits() >= self.max / 2)
    }

    /// Waits for memory to read records ahead. Its holders must release it without waiting for a client.
    pub async fn acquire_for_prefetch(&self, bytes: usize) -> MemoryPermit {
        self.acquire_of(&self.prefetch, bytes).await
    }

    pub fn take_for_prefetch(&self, bytes: usize) -> Option<MemoryPermit> {
        self.prefetch.clone().try_acquire_many_owned(permits(kib(bytes))).ok()
    }

    pub fn is_short_for_prefetch(&self) -> bool {
        self.prefetch.available_permits() < self.max / 2
    }

    pub fn is_short_for_grpc_records(&self) -> bool {
        self.grpc_records.available_permits() < self.max / 4
    }

    /// The size of each pool.
    pub fn pool_bytes(&self) -> usize {
        self.max.saturating_mul(1024)
    }

    /// The memory that gRPC requests, responses and prefetched records hold.
    pub fn used_bytes(&self) -> usize {
        [&self.grpc_records, &self.responses, &self.stalled, &self.prefetch]
            .iter()
            .map(|pool| (self.max - pool.available_permits()) * 1024)
            .sum()
    }

    /// Reserves memory for a produce request's partitions, which are known only after decoding. Never waits:
    /// if holders of memory waited for more, all could deadlock.
    pub fn take_for_partitions(&self, partitions: usize) -> Option<MemoryPermit> {
        self.requests.clone().try_acquire_many_owned(permits(kib(partitions * PARTITION_BYTES))).ok()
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn responses_get_smaller_when_others_are_not_read() {
        let memory = RequestMemory::new(1 << 20);
        let mut first = None;
        let mut second = None;
        let mut third = None;
        assert_eq!(memory.take_for_records(1000, &mut first), 1000);
        assert_eq!(memory.take_for_records(50 << 20, &mut second), 512 << 10);
        assert_eq!(memory.take_for_records(50 << 20, &mut third), 256 << 10);
        drop(second);
        assert!(memory.take_for_records(50 << 20, &mut third) > 400 << 10, "its own memory is free again");
    }

    #[tokio::test]
    async fn the_largest_request_gets_all_memory() {
        let memory = RequestMemory::new(1 << 20);
        let all = memory.acquire(10 << 20).await;
        assert!(memory.take_for_partitions(1).is_none());
        let grpc =
            tokio::time::timeout(Duration::from_secs(5), memory.acquire_for_grpc_records(10 << 20)).await;
        assert!(grpc.is_ok(), "gRPC has its own");
        drop(all);
        let _some = memory.acquire(512 << 10).await;
        assert!(memory.take_for_partitions(600).is_none());
        assert!(memory.take_for_partitions(400).is_some());
    }
}
