//! Health and stop checks of clusters with racks.

use super::*;

/// One broker for each letter, numbered from 1; `-` has no rack. Nodes 1 to 3 vote.
fn in_racks(racks: &str, replicas: &[u32]) -> ClusterSnapshot {
    let mut snapshot = well();
    let broker = |(node_id, rack): (u32, char)| BrokerMetadata {
        node_id,
        rack: (rack != '-').then(|| rack.to_string()),
        state: BrokerState::Active.into(),
        ..BrokerMetadata::default()
    };
    snapshot.cluster.as_mut().unwrap().brokers = (1..).zip(racks.chars()).map(broker).collect();
    metadata(&mut snapshot).replicas = replicas.to_vec();
    metadata(&mut snapshot).isr = replicas.to_vec();
    snapshot
}

fn metadata(snapshot: &mut ClusterSnapshot) -> &mut PartitionMetadata {
    topic(snapshot).partitions[0].metadata.as_mut().unwrap()
}

fn obstacles(check: &StopCheck) -> Vec<&'static str> {
    check.obstacles.iter().map(|obstacle| obstacle.problem.kind).collect()
}

#[test]
fn whether_a_rack_may_fail_follows_from_replicas_and_voters() {
    assert_eq!(Health::of(&well()).racks, None);
    for (racks, replicas, any_may_fail, summary, warnings) in [
        ("abcabc", [1, 2, 3], Some(true), "a whole rack may fail", ""),
        ("abcabc", [1, 4, 2], Some(false), "rack a may not fail: t-0 would reject writes", "rack-spread"),
        ("aabc", [1, 3, 4], Some(false), "rack a may not fail: 1 of 3 controllers", "rack-quorum"),
        ("abcB", [1, 2, 3], Some(true), "a whole rack may fail", "rack-name"),
        ("aaa", [1, 2, 3], Some(false), "rack a may not fail", ""),
        ("abc-", [1, 2, 4], None, "it is not known", "rack-missing"),
    ] {
        let health = Health::of(&in_racks(racks, &replicas));
        assert!(health.healthy, "{health:?}");
        assert_eq!(kinds(&health.warnings), warnings, "{racks}");
        let found = health.racks.unwrap();
        assert_eq!(found.any_may_fail, any_may_fail, "{found:?}");
        assert!(found.summary.starts_with(summary), "{found:?}");
    }
}

#[test]
fn a_dedicated_controller_counts_for_the_rack_that_it_reports() {
    for (rack, expected) in [(Some("c"), Some(true)), (Some("a"), Some(false)), (None, None)] {
        let mut snapshot = in_racks("ab-c", &[1, 2, 4]);
        snapshot.cluster.as_mut().unwrap().brokers.remove(2);
        let condition = ControllerCondition { rack: rack.map(str::to_owned), ..Default::default() };
        snapshot.quorum.as_mut().unwrap().voters[2].condition = Some(condition);
        assert_eq!(Health::of(&snapshot).racks.unwrap().any_may_fail, expected);
        assert_eq!(
            StopCheck::of_rack(&snapshot, "a", PausePolicy::Accept).unwrap().may_stop,
            expected == Some(true)
        );
    }
}

#[test]
fn a_lost_rack_is_named_before_its_consequences() {
    let mut snapshot = in_racks("abcabc", &[1, 2, 3]);
    without_node_3(&mut snapshot);
    assert_ne!(Health::of(&snapshot).problems[0].kind, "rack");
    snapshot.cluster.as_mut().unwrap().brokers[5].state = BrokerState::Fenced.into();
    let health = Health::of(&snapshot);
    assert_eq!(health.problems[0].what, "rack c is down or cut off, with brokers 3 and 6");
    assert!(health.racks.unwrap().summary.starts_with("racks a, b may not fail"));
}

#[test]
fn min_insync_racks_limits_what_may_fail_or_stop() {
    let mut snapshot = in_racks("abcabc", &[1, 4, 5]);
    topic(&mut snapshot).min_insync_racks = Some(2);
    assert_eq!(Health::of(&snapshot).nodes_that_may_fail, Some(0));
    let stop = |node: u32, pauses| StopCheck::of(&snapshot, &[node].into(), pauses).unwrap();
    assert_eq!(obstacles(&stop(5, PausePolicy::Refuse)), ["min-insync-racks"]);
    assert!(stop(5, PausePolicy::Accept).may_stop && stop(4, PausePolicy::Refuse).may_stop);
    metadata(&mut snapshot).isr = vec![1, 4];
    let health = Health::of(&snapshot);
    assert_eq!(kinds(&health.problems), "under-min-racks");
    assert_eq!(health.writable_partitions, Some(0));
}

#[test]
fn nodes_are_judged_together_and_avoidable_pauses_are_never_accepted() {
    let mut snapshot = in_racks("abcabc", &[1, 4, 2]);
    let stop = |rack| StopCheck::of_rack(&snapshot, rack, PausePolicy::Accept);
    assert_eq!(obstacles(&stop("a").unwrap()), ["too-many-nodes"]);
    assert!(stop("b").unwrap().may_stop);
    assert_eq!(stop("x").unwrap_err().to_string(), "there is no rack 'x'; the racks are a, b, c");
    let voters = StopCheck::of(&snapshot, &[2, 3].into(), PausePolicy::Accept).unwrap();
    assert_eq!(obstacles(&voters), ["too-many-nodes"]);
    snapshot.cluster = Err(ClientError::new(ErrorCode::RequestTimedOut, "late"));
    assert!(!StopCheck::of_rack(&snapshot, "b", PausePolicy::Accept).unwrap().may_stop);
}

#[test]
fn a_mistyped_preferred_rack_is_a_warning() {
    let mut snapshot = in_racks("abc", &[1, 2, 3]);
    topic(&mut snapshot).leader_preferred_racks = "a,bb".into();
    assert_eq!(kinds(&Health::of(&snapshot).warnings), "rack-unknown");
}

#[test]
fn an_unreachable_member_of_an_idle_isr_is_no_reserve() {
    let mut snapshot = in_racks("abc", &[1, 2, 3]);
    snapshot.conditions_mut()[0].unreachable_brokers = vec![3];
    snapshot.conditions_mut()[1].unreachable_brokers = vec![3];
    let health = Health::of(&snapshot);
    assert_eq!(health.nodes_that_may_fail, Some(0));
    assert!(health.clients.ends_with("may stall"), "{}", health.clients);
    let verdicts: Vec<_> = health.racks.unwrap().racks.iter().map(|rack| rack.may_fail).collect();
    assert_eq!(verdicts, [Some(false), Some(false), Some(true)]);
}
