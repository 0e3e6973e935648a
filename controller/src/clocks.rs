//! Tracks the brokers' wall clocks from their heartbeats, so that each broker can detect its own clock skew.
//!
//! Readings are extrapolated with the monotonic clock, which is an argument. This controller's own wall clock
//! is not used: it may be the wrong one.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_model::NodeId;
use vltava_proto::v1::BrokerClock;

/// The clocks of the brokers that sent a heartbeat in this term.
#[derive(Debug, Default)]
pub(crate) struct BrokerClocks(BTreeMap<NodeId, ClockReading>);

#[derive(Clone, Copy, Debug)]
struct ClockReading {
    wall_clock_ms: i64,
    received_at: Duration,
}

impl BrokerClocks {
    pub(crate) fn record(&mut self, broker: NodeId, wall_clock_ms: i64, now: Duration) {
        self.0.insert(broker, ClockReading { wall_clock_ms, received_at: now });
    }

    /// Estimates the current wall clock of each broker that still has a vote on the time.
    pub(crate) fn estimate(&self, now: Duration, has_vote: impl Fn(NodeId) -> bool) -> Vec<BrokerClock> {
        let voters = self.0.iter().filter(|(broker, _)| has_vote(**broker));
        let clock = |(broker, reading): (&NodeId, &ClockReading)| {
            let since =
                i64::try_from(now.saturating_sub(reading.received_at).as_millis()).unwrap_or(i64::MAX);
            let wall_clock_ms = Some(reading.wall_clock_ms.saturating_add(since));
            BrokerClock { broker_id: broker.get(), wall_clock_ms }
        };
        voters.map(clock).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_are_extrapolated_from_the_last_heartbeat() {
        let one = NodeId::new(1);
        let two = NodeId::new(2);
        let gone = NodeId::new(3);
        let mut clocks = BrokerClocks::default();
        clocks.record(one, 1, Duration::from_millis(10));
        clocks.record(one, 5_000, Duration::from_millis(100));
        clocks.record(two, 40, Duration::from_millis(100));
        clocks.record(gone, 7, Duration::from_millis(100));
        let estimated = clocks.estimate(Duration::from_millis(350), |broker| broker != gone);
        let clock = |broker_id, wall_clock_ms| BrokerClock { broker_id, wall_clock_ms };
        assert_eq!(estimated, [clock(1, Some(5_250)), clock(2, Some(290))]);
    }
}
