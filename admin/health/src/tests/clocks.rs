//! Brokers that do not trust their time.

use vltava_proto::v1::ClockHold;

use super::*;

fn hold(snapshot: &mut ClusterSnapshot, index: usize, cause: ClockHold) {
    snapshot.conditions_mut()[index].retention_hold = Some("the reason".into());
    snapshot.conditions_mut()[index].clock_hold = cause.into();
}

#[test]
fn a_scheduled_partition_rejects_writes_while_the_time_of_its_leader_is_unconfirmed() {
    let health = |index: usize, cause: ClockHold| {
        Health::of(&snapshot_with(|snapshot| {
            topic(snapshot).configs.insert("deliver.to".into(), "target".into());
            hold(snapshot, index, cause);
        }))
    };
    for cause in [ClockHold::NoMajority, ClockHold::Disagreement] {
        let refusing = health(0, cause);
        assert_eq!(kinds(&refusing.problems), "unconfirmed-time");
        assert_eq!((refusing.state, refusing.writable_partitions), (State::RequestsRefused, Some(0)));
        assert!(refusing.clients.contains("scheduled topics reject writes"), "{}", refusing.clients);
        assert!(health(1, cause).healthy, "broker 2 only follows");
    }
    assert!(health(0, ClockHold::Jumped).healthy, "a lone broker still accepts them");
}

#[test]
fn each_cause_of_an_uncertain_time_has_its_remedy() {
    let warning = |cause: ClockHold| {
        let health = Health::of(&snapshot_with(|snapshot| {
            without_node_3(snapshot);
            hold(snapshot, 0, cause);
            snapshot.conditions_mut()[0].clock_error_ms = -29 * DAY_MS;
        }));
        health.warnings.into_iter().find(|it| it.kind == "clock").unwrap()
    };
    let missing = warning(ClockHold::NoMajority).remedy;
    assert!(missing.contains("brokers unregister 3 --force") && !missing.contains("set-ntp"), "{missing}");
    assert!(warning(ClockHold::Disagreement).remedy.contains("set-ntp"));
    let jumped = warning(ClockHold::Jumped);
    assert!(jumped.remedy.contains("restart broker 1") && !jumped.what.contains("behind"), "{jumped:?}");
}
