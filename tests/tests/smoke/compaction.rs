//! The main path of the `compaction` scenarios.

use std::fs;

use vltava_tests::fixtures::compaction::{
    CONFIGS, TOPIC, Values, assert_values, cluster, read_by_grpc, rounds, wait_small, write,
};
use vltava_tests::fixtures::support::{RECOVERY, assert_replicas_agree, create, wait_in_sync};
use vltava_tests::wait;

#[test]
fn a_log_shrinks_to_the_last_record_of_each_key() {
    let mut cluster = cluster();
    create(&cluster, TOPIC, 1, 3, CONFIGS);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let refused = cluster.cli_with(&["produce", TOPIC], b"without a key\n");
    assert!(refused.err.contains("has no key"), "{refused:?}");

    write(&cluster, rounds(0..100));
    // A hundred times as much was written: 1.2 MB. The active segment is not compacted.
    wait_small(&cluster, 2..=4, 100_000);
    let mut expected: Values = rounds(99..100).map(|(key, value)| (key, Some(value))).collect();
    assert_values(&cluster, &expected);

    // Deleted keys are gone, and then their tombstones, too.
    let deleted: Vec<String> = (0..20).map(|key| format!("key-{key}")).collect();
    write(&cluster, deleted.iter().map(|key| (key.clone(), "null".to_owned())));
    expected.retain(|key, _| !deleted.contains(key));
    assert_values(&cluster, &expected);
    let rest =
        |round| rounds(round..round + 1).filter(|(key, _)| expected.contains_key(key)).collect::<Vec<_>>();
    (100..110).for_each(|round| write(&cluster, rest(round)));
    let expected: Values = rest(109).into_iter().map(|(key, value)| (key, Some(value))).collect();
    let gone = wait::until("the tombstones to go", RECOVERY, || {
        let read = read_by_grpc(&cluster);
        if read == expected { Ok(()) } else { Err(format!("there are {} keys", read.len())) }
    });
    gone.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));

    // One follower was away while others compacted, another has lost its disk.
    let leader = cluster.leader(TOPIC, 0);
    let followers: Vec<u32> = (2..=4).filter(|node| *node != leader).collect();
    cluster.kill(followers[0]);
    (110..160).for_each(|round| write(&cluster, rest(round)));
    let expected: Values = rest(159).into_iter().map(|(key, value)| (key, Some(value))).collect();
    cluster.spawn(followers[0]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.kill(followers[1]);
    for dir in cluster.log_dirs(followers[1]) {
        fs::remove_dir_all(dir).expect("the disk can be emptied");
    }
    cluster.spawn(followers[1]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    wait_small(&cluster, 2..=4, 100_000);
    assert_values(&cluster, &expected);
    cluster.assert_healthy();
    // Any replica can take over as leader, and the others can follow it.
    for _ in 0..2 {
        cluster.kill(cluster.leader(TOPIC, 0));
        assert_values(&cluster, &expected);
        let away = (2..=4).find(|node| !cluster.runs(*node)).expect("one was killed");
        cluster.spawn(away);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, 1, 3);
    }
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "compaction", TOPIC, 1);
}
