//! Machines that were replaced, remounted, cloned or reverted.

use vltava_proto::v1::{BrokerReplica, MissingDirectory};

use super::*;

fn replica(topic: &str) -> BrokerReplica {
    BrokerReplica { topic: topic.into(), partition: 0 }
}

fn without_quorum(change: impl FnOnce(&mut [QuorumReplica])) -> Health {
    Health::of(&snapshot_with(|snapshot| {
        let quorum = snapshot.quorum.as_mut().unwrap();
        quorum.leader_id = None;
        change(&mut quorum.voters);
        snapshot.cluster.as_mut().unwrap().brokers[2].state = BrokerState::Fenced.into();
    }))
}

fn remedy<'a>(health: &'a Health, kind: &str) -> &'a str {
    &health.problems.iter().find(|it| it.kind == kind).unwrap_or_else(|| panic!("{health:?}")).remedy
}

#[test]
fn without_a_quorum_no_remedy_needs_one() {
    let health = without_quorum(|voters| {
        voters[1].answering_directory_id = vec![9; 16].into();
        voters[2].silence = Some("Connection refused".into());
    });
    assert!(health.problems.iter().all(|it| !it.remedy.contains("`vltava ")), "{health:?}");
    assert!(remedy(&health, "quorum").starts_with("start the controllers that do not answer"));

    let health = without_quorum(|voters| {
        voters[1..].iter_mut().for_each(|it| it.answering_directory_id = vec![9; 16].into())
    });
    let remedy = remedy(&health, "quorum");
    assert!(
        remedy.contains("controllers 2 and 3, at least 1")
            && remedy.contains("leave the surviving brokers running"),
        "{remedy}"
    );
}

#[test]
fn no_remedy_starts_or_empties_an_outvoted_node() {
    check_outvoted("it refuses the leader", true);
    // As 0.6.0 reports it.
    check_outvoted("it was outvoted by controllers that lack metadata", false);
}

fn check_outvoted(silence: &str, is_outvoted: bool) {
    let health = Health::of(&snapshot_with(|snapshot| {
        without_node_3(snapshot);
        let voter = &mut snapshot.quorum.as_mut().unwrap().voters[2];
        voter.silence = Some(silence.into());
        voter.is_outvoted = is_outvoted;
        snapshot.conditions_mut()[2].registration_refusal = Some("the controllers lack metadata".into());
        snapshot.conditions_mut()[2].retention_hold = Some("no majority agrees on the time".into());
    }));
    assert!(!kinds(&health.warnings).contains("clock"), "{health:?}");
    assert_eq!(kinds(&health.problems), "controller broker under-replicated");
    assert_eq!(health.controllers, Some(Count { all: 3, healthy: 2 }));
    assert!(health.problems.iter().all(|it| !it.remedy.contains("start")), "{health:?}");
}

#[test]
fn a_short_log_is_a_reverted_disk_only_without_a_leader() {
    let shorten = |voters: &mut [QuorumReplica]| {
        voters[1].log_end_offset = Some(5);
        voters[1].stored_offset = Some(6);
    };
    assert!(without_quorum(shorten).problems.iter().any(|it| it.what.contains("was reverted")));
    assert!(Health::of(&snapshot_with(|it| shorten(&mut it.quorum.as_mut().unwrap().voters))).healthy);
}

#[test]
fn a_leaderless_partition_gets_the_remedy_that_fits_its_replicas() {
    let remedy_with = |change: fn(&mut PartitionDescription)| {
        let health = Health::of(&snapshot_with(|snapshot| {
            without_node_3(snapshot);
            topic(snapshot).partitions = vec![partition(0, None, &[])];
            change(&mut topic(snapshot).partitions[0]);
        }));
        remedy(&health, "leaderless").to_owned()
    };
    assert_eq!(
        remedy_with(|it| it.metadata.as_mut().unwrap().elr = vec![3]),
        "to resolve this, start broker 3"
    );
    assert!(
        remedy_with(|_| {}).contains("`vltava topics elect-leaders t --partition 0 --election-type unclean`")
    );
    let missing = remedy_with(|it| {
        it.missing_directories = vec![MissingDirectory { broker_id: 2, ..Default::default() }]
    });
    assert!(missing.starts_with("mount its volume and restart broker 2"), "{missing}");
}

#[test]
fn a_halted_replica_is_a_problem_and_the_other_findings_are_warnings() {
    let health = Health::of(&snapshot_with(|it| it.conditions_mut()[1].halted_replicas = vec![replica("t")]));
    assert!(
        remedy(&health, "halted-replica")
            .contains("`vltava brokers release-replica 2 --topic t --partition 0`")
    );

    let health = Health::of(&snapshot_with(|snapshot| {
        snapshot.conditions_mut()[0].duplicate_seen_ms_ago = Some(1000);
        snapshot.conditions_mut()[1].duplicate_seen_ms_ago = Some(2 * 3_600_000);
        snapshot.conditions_mut()[1].reverted_directories = vec!["/d".into()];
        snapshot.conditions_mut()[1].reverted_last_copies = vec![replica("single")];
        snapshot.conditions_mut()[2].unknown_replicas = vec!["/d/x.unknown".into()];
    }));
    assert!(health.healthy);
    assert_eq!(kinds(&health.warnings), "duplicate-node reverted-disk unknown-data");
    assert!(health.warnings[1].what.ends_with("are lost: single-0"), "{health:?}");
}

#[test]
fn partitions_on_different_missing_volumes_get_their_own_remedies() {
    let on = |index, brokers: &[u32]| PartitionDescription {
        missing_directories: brokers
            .iter()
            .map(|id| MissingDirectory { broker_id: *id, ..Default::default() })
            .collect(),
        ..partition(index, None, &[])
    };
    let health = Health::of(&snapshot_with(|it| topic(it).partitions = vec![on(0, &[1]), on(1, &[3, 2])]));
    let [single, several] = &health.problems[..] else { panic!("{health:?}") };
    assert!(single.what.ends_with("t-0") && single.remedy.contains("restart broker 1"), "{single:?}");
    assert!(
        several.what.contains("brokers 2 and 3") && several.remedy.contains("only if all are lost"),
        "{several:?}"
    );
}
