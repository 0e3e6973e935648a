//! A running leader is cut off from the network: nothing arrives, nothing is refused, connections stay open.
//! Another replica takes over, clients find it, and the old leader acknowledges nothing.

use std::time::Duration;

use vltava_tests::Role;
use vltava_tests::fixtures::isolation::isolate;

/// The same if the leader may be the active controller too: its successor first grants every broker a new
/// session.
const FAILOVER_WITH_ELECTION_MAX: Duration = Duration::from_secs(11);

#[test]
fn an_isolated_leader_that_is_a_controller_too_is_replaced_and_acknowledges_nothing() {
    isolate(vec![Role::Both; 3], "isolated node", FAILOVER_WITH_ELECTION_MAX);
}
