//! Log compaction: every replica shrinks to the last record of each key, and every client can read the
//! result.

use std::time::{Duration, Instant};

use vltava_tests::fixtures::compaction::{
    CONFIGS, TOPIC, Values, assert_values, cluster, read_by_grpc, rounds, wait_small, write,
};
use vltava_tests::fixtures::support::{RECOVERY, create, wait_in_sync};
use vltava_tests::wait;

/// While a replica is down, the others compact for longer than `delete.retention.ms`.
#[test]
fn a_key_stays_deleted_where_a_replica_missed_its_tombstone() {
    let mut cluster = cluster();
    create(&cluster, TOPIC, 1, 3, CONFIGS);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    write(&cluster, rounds(0..3));
    let leader = cluster.leader(TOPIC, 0);
    let away = (2..=4).find(|node| *node != leader).expect("there are three");
    cluster.kill(away);

    let is_deleted = |key: &str| key.ends_with('7');
    write(&cluster, rounds(0..1).filter(|(key, _)| is_deleted(key)).map(|(key, _)| (key, "null".to_owned())));
    let others = |round: usize| rounds(round..round + 1).filter(|(key, _)| !is_deleted(key));
    let (began, mut round) = (Instant::now(), 3);
    while began.elapsed() < Duration::from_secs(4) || round < 20 {
        write(&cluster, others(round));
        round += 1;
    }
    wait_small(&cluster, (2..=4).filter(|node| *node != away), 100_000);

    cluster.spawn(away);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let expected = |round| others(round).map(|(key, value)| (key, Some(value))).collect::<Values>();
    assert_values(&cluster, &expected(round - 1));
    let rest: Vec<u32> = (2..=4).filter(|node| *node != away).collect();
    rest.iter().for_each(|node| cluster.kill(*node));
    assert_eq!(cluster.leader(TOPIC, 0), away);
    assert_values(&cluster, &expected(round - 1));

    // Once all replicas are up and have compacted, the tombstones are removed.
    rest.iter().for_each(|node| cluster.spawn(*node));
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    (round..round + 10).for_each(|round| write(&cluster, others(round)));
    let gone = wait::until("the tombstones to go", RECOVERY, || {
        let read = read_by_grpc(&cluster);
        if read == expected(round + 9) { Ok(()) } else { Err(format!("there are {} keys", read.len())) }
    });
    gone.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}
