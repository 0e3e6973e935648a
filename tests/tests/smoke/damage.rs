//! The main path of the `damage` scenarios.

use vltava_tests::fixtures::damage::{
    CONFIGS, DamageSite, TOPIC, assert_intact, elect_preferred, fill, flip, preferred, replica_dir,
    separate_roles, wait_repaired,
};
use vltava_tests::fixtures::support::{assert_replicas_agree, wait_in_sync};

/// Bits flip while a broker is down. It returns as a follower, which is not read, and detects the damage when
/// it leads.
#[test]
fn a_follower_that_was_damaged_while_it_was_stopped() {
    let mut cluster = separate_roles();
    let lines = fill(&cluster, 3, CONFIGS);
    let victim = preferred(&cluster);
    for (times, place) in (1..).zip([DamageSite::Sealed, DamageSite::Active]) {
        assert_eq!(cluster.terminate(victim), Some(0), "{}", cluster.logs());
        flip(&replica_dir(&cluster, victim), place);
        cluster.spawn(victim);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, 1, 3);
        elect_preferred(&cluster, victim);
        assert_intact(&cluster, &lines, &format!("{place:?}"));
        // The counter restarts from 0 with the process.
        wait_repaired(&cluster, victim, 1, 3);
        eprintln!("{place:?}: {times} repaired");
    }
    elect_preferred(&cluster, victim);
    assert_intact(&cluster, &lines, "after the repairs");
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "damaged follower", TOPIC, 1);
}
