//! What self-healing adds to a cluster's health, and what it leaves unchanged.

use vltava_proto::v1::{DescribeHealingResponse, Repair, RepairKind, RepairState};

use super::*;

fn with_repair(mode: &str, kind: RepairKind, state: RepairState) -> Health {
    let repair = Repair {
        kind: kind.into(),
        node_id: Some(3),
        state: state.into(),
        description: "Add a broker.".into(),
        ..Repair::default()
    };
    let response = DescribeHealingResponse { mode: mode.into(), repairs: vec![repair], recent: Vec::new() };
    Health::of(&ClusterSnapshot { healing: Some(response.into()), ..snapshot_with(without_node_3) })
}

#[test]
fn advice_changes_nothing_that_earlier_releases_reported() {
    for state in [RepairState::Delayed, RepairState::Advised, RepairState::NoCapacity] {
        let health = with_repair("advise", RepairKind::LostBroker, state);
        assert!(health.healing.is_some());
        assert_eq!(Health { healing: None, ..health }, Health::of(&snapshot_with(without_node_3)));
    }
}

#[test]
fn a_blocked_repair_of_lost_replicas_is_a_warning_with_its_remedy() {
    let health = with_repair("on", RepairKind::LostBroker, RepairState::NoCapacity);
    assert_eq!(kinds(&health.warnings), "healing-blocked");
    assert_eq!(health.warnings[0].remedy, "Add a broker.");
    assert_eq!(kinds(&health.problems), kinds(&Health::of(&snapshot_with(without_node_3)).problems));
    assert!(with_repair("on", RepairKind::FullDisk, RepairState::NoCapacity).warnings.is_empty());
}

#[test]
fn a_running_repair_is_named_in_the_remedy() {
    let health = with_repair("on", RepairKind::LostBroker, RepairState::Running);
    let broker = health.problems.iter().find(|problem| problem.kind == "broker").unwrap();
    assert!(broker.remedy.contains("vltava healing status") && health.warnings.is_empty(), "{health:?}");
}

#[test]
fn a_lost_voter_is_replaced_rather_than_removed() {
    let health = with_repair("on", RepairKind::LostBroker, RepairState::Delayed);
    let voter = health.problems.iter().find(|problem| problem.kind == "controller").unwrap();
    assert!(voter.remedy.contains("node.id = 3 and an empty disk, or remove it"), "{voter:?}");
}
