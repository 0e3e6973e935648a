//! Recognizes a delayed request of a transaction by its connection: see docs/adr/0049-delayed-requests.md.
//!
//! In version 1 of the protocol, a request does not name its transaction. But a client that gives up on a response
//! also gives up the connection, so a request on an older one than the producer's latest may belong to an earlier
//! transaction. A client with a pool of connections is told apart by its use of the older one in the meantime.

use std::sync::Mutex;

use vltava_broker_core::recent_map::RecentMap;
use vltava_broker_core::requests::Caller;
use vltava_coordinator::transactions::Producer;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId};

/// The error of a request on an older connection. Its listener closes the connection instead of responding, so that a
/// client which still uses it retries on a new one.
pub const STALE_CONNECTION: ErrorCode = ErrorCode::NetworkException;

pub const STALE_CONNECTION_MESSAGE: &str =
    "the request may belong to an earlier transaction, because its producer has used a newer connection";

/// A producer is remembered until at least this many others have sent a request.
const GENERATION_ENTRIES: usize = 100_000;

/// The latest connection of each producer to one kind of coordinator. Clients may use separate ones for each kind.
#[derive(Default)]
pub struct ConnectionFence(Mutex<RecentMap<ProducerKey, u64, GENERATION_ENTRIES>>);

#[derive(PartialEq, Eq, Hash)]
struct ProducerKey {
    id: ProducerId,
    epoch: ProducerEpoch,
}

/// The connection of a request, as in [`Caller`].
#[derive(Clone, Copy)]
pub struct RequestConnection {
    number: u64,
    used_until: u64,
}

impl RequestConnection {
    pub fn of(caller: &Caller) -> Self {
        Self { number: caller.connection, used_until: caller.used_until }
    }
}

impl ConnectionFence {
    /// Notes a request of the producer. Connections are numbered in the order in which this process accepted them.
    pub fn record(&self, producer: Producer, connection: u64) {
        self.latest(producer, connection);
    }

    /// As [`Self::record`], for a request that must not apply to a later transaction. Call it in the coordinator's
    /// turn, so that no later request can overtake this one after the check.
    ///
    /// # Errors
    /// [`STALE_CONNECTION`] if the producer has used a newer connection, and this one has been silent since that was opened.
    pub fn check(&self, producer: Producer, connection: RequestConnection) -> Result<(), ErrorCode> {
        let RequestConnection { number, used_until } = connection;
        if number.max(used_until) < self.latest(producer, number) { Err(STALE_CONNECTION) } else { Ok(()) }
    }

    fn latest(&self, Producer { id, epoch }: Producer, connection: u64) -> u64 {
        // gRPC calls and other brokers' requests have no connection of the producer's.
        if connection == 0 {
            return connection;
        }
        let key = ProducerKey { id, epoch };
        let mut connections = self.0.locked();
        let latest = connections.get(&key).map_or(connection, |known| connection.max(*known));
        connections.insert(key, latest);
        latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(id: u64, epoch: u16) -> Producer {
        Producer { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
    }

    fn silent(number: u64) -> RequestConnection {
        RequestConnection { number, used_until: 0 }
    }

    #[test]
    fn a_connection_that_was_used_beside_a_newer_one_is_pooled() {
        let fence = ConnectionFence::default();
        fence.record(producer(7, 0), 5);
        let check = |used_until| fence.check(producer(7, 0), RequestConnection { number: 3, used_until });
        assert_eq!([4, 5].map(check), [Err(STALE_CONNECTION), Ok(())]);
    }

    #[test]
    fn only_a_producers_older_connections_are_stale() {
        let fence = ConnectionFence::default();
        fence.record(producer(7, 0), 5);
        fence.record(producer(7, 0), 3);
        assert_eq!(fence.check(producer(7, 0), silent(4)), Err(STALE_CONNECTION));
        assert_eq!([5, 6, 5].map(|it| fence.check(producer(7, 0), silent(it)).is_ok()), [true, true, false]);
        assert_eq!(fence.check(producer(7, 0), silent(0)), Ok(()), "a gRPC call");
        assert_eq!(
            fence.check(producer(7, 1), silent(1)),
            Ok(()),
            "its successor may have connected earlier"
        );
        assert_eq!(fence.check(producer(8, 0), silent(1)), Ok(()));
    }
}
