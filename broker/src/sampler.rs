//! Reads the broker's counters at the end of each step, and records them as rates. Also expires client metrics.

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::metrics::history::{STEP_MS, step_ended_by};
use vltava_broker_core::metrics::rates::{ClientKey, RateSample};
use vltava_broker_services::services::Services;

/// Runs for as long as the broker does.
pub async fn run(services: Services) {
    let state = &services.state;
    let mut sampled_at = Instant::now();
    loop {
        let left_ms = STEP_MS - state.clock.now_ms().rem_euclid(STEP_MS) + 1;
        tokio::time::sleep(Duration::from_millis(left_ms.unsigned_abs())).await;
        let step = step_ended_by(state.clock.now_ms());
        // The timer is early if the cluster's time was corrected meanwhile.
        if step == state.metrics.rates().newest {
            continue;
        }
        let now = Instant::now();
        let sample = sample(&services, now - std::mem::replace(&mut sampled_at, now));
        state.metrics.rates().record(step, sample);
        state.client_metrics.expire(&state.open_connections);
    }
}

fn sample(services: &Services, elapsed: Duration) -> RateSample {
    let state = &services.state;
    let clients = state.open_connections.take_usage().into_iter().map(|(connection, bytes)| {
        let identity = connection.identity();
        let host = connection.address.map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
        (ClientKey { principal: identity.principal, client_id: identity.client_id, host }, bytes)
    });
    let groups = services.groups.lags.load().active_groups(state.clock.now_ms()).into_iter();
    RateSample {
        elapsed,
        topics: state.topics.take_traffic(),
        clients: clients.collect(),
        groups: groups.map(|it| (it.group_id.into(), [it.lag as f32, it.committed_records])).collect(),
    }
}
