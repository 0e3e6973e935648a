//! The main path of the `isolation` scenarios.

use std::time::Duration;

use vltava_tests::Role;
use vltava_tests::fixtures::isolation::isolate;

/// The session timeout of three seconds, plus the failover, the clients' metadata refresh, and a margin for a
/// busy machine.
const FAILOVER_MAX: Duration = Duration::from_secs(7);

#[test]
fn an_isolated_leader_is_replaced_within_a_session_and_acknowledges_nothing() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    isolate(nodes, "isolated leader", FAILOVER_MAX);
}
