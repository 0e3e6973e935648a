//! Requests that wait, although nothing has failed.

use vltava_proto::v1::{ExhaustedPool, SlowDirectory};

use super::*;

fn with_broker_2(change: impl FnOnce(&mut BrokerCondition)) -> Health {
    Health::of(&snapshot_with(|it| change(&mut it.conditions_mut()[1])))
}

fn disk(commit_ms: u64, wait_ms: u64) -> Vec<SlowDirectory> {
    vec![SlowDirectory { path: "/data".into(), commit_ms, wait_ms }]
}

#[test]
fn a_slow_disk_is_a_warning_until_writes_wait_for_seconds() {
    let hiccup = with_broker_2(|it| it.slow_directories = disk(1, 900));
    assert!(hiccup.healthy && hiccup.warnings.is_empty());
    let slow = with_broker_2(|it| it.slow_directories = disk(1_200, 0));
    assert_eq!((slow.state, kinds(&slow.warnings)), (State::Healthy, "slow-disk".into()));
    let hung = with_broker_2(|it| it.slow_directories = disk(1, 2_500));
    assert_eq!((hung.state, kinds(&hung.problems)), (State::Slow, "slow-disk".into()));
    let waiting =
        with_broker_2(|it| (it.slow_directories, it.acknowledgement_wait_ms) = (disk(1_200, 0), 2_400));
    assert_eq!(kinds(&waiting.problems), "slow-disk slow-writes");
    assert!(
        waiting.problems[0].what.contains("/data of broker 2") && waiting.clients.contains("wait"),
        "{waiting:?}"
    );
}

#[test]
fn an_exhausted_pool_and_an_overload_are_named() {
    let pools = |wait_ms| vec![ExhaustedPool { name: "kafka-fetches".into(), wait_ms }];
    assert!(with_broker_2(|it| (it.exhausted_pools, it.admission_wait_ms) = (pools(300), 300)).healthy);
    let health = with_broker_2(|it| (it.exhausted_pools, it.admission_wait_ms) = (pools(3_000), 3_000));
    assert_eq!((health.state, kinds(&health.problems)), (State::Slow, "overload exhausted-pool".into()));
    assert!(health.problems[1].what.contains("kafka-fetches"));
}

#[test]
fn a_controller_that_cannot_commit_names_the_slow_voters() {
    let health = Health::of(&snapshot_with(|it| {
        let voters = &mut it.quorum.as_mut().unwrap().voters;
        voters[0].condition = Some(ControllerCondition { commit_wait_ms: 4_000, ..Default::default() });
        voters[2].condition = Some(ControllerCondition { log_write_ms: 3_000, ..Default::default() });
    }));
    assert_eq!((health.state, kinds(&health.problems)), (State::Slow, "slow-commit".into()));
    assert!(health.problems[0].what.ends_with("of controller 3 takes 3.0 s"), "{health:?}");
}

#[test]
fn an_active_broker_that_does_not_answer_is_not_taken_for_healthy() {
    let health =
        with_broker_2(|it| it.error = Some(status::detail(ErrorCode::RequestTimedOut, "no response")));
    assert_eq!(health.state, State::Unknown);
}

#[test]
fn the_remedy_for_replicas_that_are_out_of_sync_names_each_of_their_brokers_and_no_other() {
    let remedy = |commit_ms, out_of_sync: &[u32]| {
        let snapshot = snapshot_with(|it| {
            it.conditions_mut()[1].slow_directories = disk(commit_ms, 900);
            it.conditions_mut()[2].is_leaving_isr = true;
        });
        let text = crate::links::out_of_sync_remedy(&snapshot, &out_of_sync.iter().copied().collect());
        ["slow disk of broker 2", "drain 3 --undo"]
            .map(|part| text.as_ref().is_some_and(|it| it.contains(part)))
    };
    assert_eq!(remedy(1, &[2]), [false, false]);
    assert_eq!(remedy(600, &[2]), [true, false]);
    assert_eq!(remedy(600, &[3]), [false, true]);
    assert_eq!(remedy(600, &[2, 3]), [true, true]);
}
