//! Spreads long-lived streams over connections. Servers limit the streams of one connection, and a stream
//! that is beyond the limit would wait, without an error, until another one ends.

use std::sync::Arc;

use tonic::transport::Channel;

/// Streams on one connection: brokers allow 10,000, and other calls need room beside them.
const STREAMS_MAX: usize = 4_000;

/// Counts a stream against its connection's limit until it is dropped.
#[derive(Debug)]
pub(crate) struct StreamSlot(#[expect(dead_code, reason = "held to be counted")] Arc<()>);

/// The reference count of `streams` is the number of streams plus one.
struct CountedChannel {
    channel: Channel,
    streams: Arc<()>,
}

impl CountedChannel {
    fn streams(&self) -> usize {
        Arc::strong_count(&self.streams) - 1
    }
}

/// The connections to one address. The first one carries all other calls, too.
pub(crate) struct ConnectionPool(Vec<CountedChannel>);

impl ConnectionPool {
    pub(crate) fn new(first: Channel) -> Self {
        Self(vec![CountedChannel { channel: first, streams: Arc::default() }])
    }

    /// The connection for short calls.
    pub(crate) fn first(&self) -> &Channel {
        &self.0[0].channel
    }

    /// Reserves a slot for a stream; calls `open` for a new connection if all are full.
    pub(crate) fn reserve_slot<E>(
        &mut self,
        open: impl FnOnce() -> Result<Channel, E>,
    ) -> Result<(Channel, StreamSlot), E> {
        let free = self.0.iter().position(|connection| connection.streams() < STREAMS_MAX);
        let index = match free {
            Some(index) => index,
            None => {
                self.0.push(CountedChannel { channel: open()?, streams: Arc::default() });
                self.0.len() - 1
            }
        };
        let connection = &self.0[index];
        Ok((connection.channel.clone(), StreamSlot(connection.streams.clone())))
    }

    /// Closes trailing extra connections without streams.
    pub(crate) fn close_unused(&mut self) {
        while self.0.len() > 1 && self.0.last().is_some_and(|last| last.streams() == 0) {
            self.0.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;

    #[tokio::test]
    async fn connections_come_and_go_with_their_streams() {
        let open = || Ok::<_, ()>(Endpoint::from_static("http://127.0.0.1:1").connect_lazy());
        let mut connections = ConnectionPool::new(open().unwrap());
        let mut places: Vec<_> =
            (0..=STREAMS_MAX).map(|_| connections.reserve_slot(open).unwrap().1).collect();
        assert_eq!(connections.0.len(), 2);
        places.truncate(STREAMS_MAX);
        connections.close_unused();
        assert_eq!(connections.0.len(), 1);
        places.clear();
        connections.reserve_slot(open).unwrap();
        connections.close_unused();
        assert_eq!(connections.0.len(), 1, "the first one stays, and has room again");
    }
}
