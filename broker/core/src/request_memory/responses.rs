//! The pools for responses with records. A response never waits for those of another connection: it gets smaller instead.

use std::sync::Arc;

use super::streams::{ConnectionAccount, ConnectionAccounts, StreamMemory};
use super::{MemoryPermit, PermitPool};

pub struct ResponseMemory {
    pub(super) unsent: PermitPool,
    /// What gRPC streams keep while their clients do not read them.
    pub(super) unread: PermitPool,
    connections: ConnectionAccounts,
}

impl ResponseMemory {
    pub fn new(unsent_bytes: usize, unread_bytes: usize) -> Self {
        Self {
            unsent: PermitPool::new(unsent_bytes),
            unread: PermitPool::new(unread_bytes),
            connections: ConnectionAccounts::default(),
        }
    }

    /// Reserves memory for records to be read, and returns how many bytes may be read. Never waits, and takes
    /// at most half of what is left: clients that do not read their responses make those of others smaller,
    /// never late. A read returns one batch even if nothing is granted, so a connection that can have many responses
    /// at once must use [`Self::stream`].
    pub fn take_for_records(&self, bytes: usize, permit: &mut Option<MemoryPermit>) -> usize {
        *permit = None;
        *permit = self.unsent.take_kib(super::kib(bytes).min(self.unsent.permits.available_permits() / 2));
        permit.as_ref().map_or(0, |permit| permit.num_permits() * 1024).min(bytes)
    }

    /// The memory for the responses of one gRPC call. A call without a connection counts as one of its own.
    pub fn stream(&self, connection: Option<u64>) -> StreamMemory {
        let new =
            || Arc::new(ConnectionAccount::new(self.unsent.permits.clone(), self.unread.permits.clone()));
        StreamMemory::new(match connection {
            Some(number) => self.connections.get_or_insert(number, new),
            None => new(),
        })
    }

    /// Reserves memory for records that a slow subscriber keeps for any time. It leaves half of the pool to unread
    /// responses, which cannot be fetched again.
    pub fn take_for_slow_subscriber(&self, bytes: usize) -> Option<MemoryPermit> {
        self.unread.take(bytes).filter(|_| !self.unread.is_short())
    }

    pub fn used_bytes(&self) -> usize {
        self.unsent.used_bytes() + self.unread.used_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_get_smaller_when_others_are_not_read() {
        let memory = ResponseMemory::new(1 << 20, 0);
        let mut first = None;
        let mut second = None;
        let mut third = None;
        assert_eq!(memory.take_for_records(1000, &mut first), 1000);
        assert_eq!(memory.take_for_records(50 << 20, &mut second), 512 << 10);
        assert_eq!(memory.take_for_records(50 << 20, &mut third), 256 << 10);
        drop(second);
        assert!(memory.take_for_records(50 << 20, &mut third) > 400 << 10, "its own memory is free again");
    }
}
