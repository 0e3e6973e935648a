//! Modes, maintenance and manual reassignments.

use vltava_model::{ErrorCode, Level, NodeId};
use vltava_proto::v1::RepairKind;
use vltava_proto::v1::RepairState::*;

use super::model::{DELAY, HealedCluster, disk};

#[test]
fn the_mode_advise_repairs_nothing() {
    let mut it = HealedCluster::at(Level::HIGHEST, "----", 1);
    it.cluster.settings.file.insert("self.healing.mode".into(), "advise".into());
    it.topic("t", &[&[1, 2, 3]], 1);
    it.cluster.fence(3);
    it.settle();
    assert_eq!(it.states(), [Advised]);
    assert!(it.approve(&[]).unwrap_err().message.contains("healing mode on"));
}

/// redpanda#26282, and #8397 because the cancellation does not wait for the broker that is down.
#[test]
fn leaving_the_mode_on_stops_every_kind_of_move() {
    let causes: [fn(&mut HealedCluster); 5] = [
        |it| {
            it.occupy(disk(3, 1), 85);
            it.fail_first_disk(3);
        },
        |it| it.lose(&[3]),
        |it| {
            it.occupy(disk(3, 0), 55);
            it.occupy(disk(3, 1), 65);
        },
        |it| it.join(5, 'c', 1),
        |it| it.set("self.healing.rebalance.enable", "true"),
    ];
    for (kind, cause) in (RepairKind::FailedDirectory as i32..).zip(causes) {
        for mode in ["off", "advise"] {
            let mut it = HealedCluster::new("aabb", 2);
            it.topic("t", &[&[1, 2, 3][..]; 4], 10);
            cause(&mut it);
            it.pass(0);
            it.pass(DELAY);
            assert!(it.moving() > 0 && it.plan.repairs[0].kind == kind, "{:?}", it.plan);
            it.set("self.healing.mode", mode);
            it.pass(DELAY);
            assert_eq!((it.moving(), it.local_moves.values().flatten().count()), (0, 0), "kind {kind}");
            assert_eq!(it.states(), if mode == "off" { vec![] } else { vec![Advised] }, "kind {kind}");
        }
    }
}

/// redpanda#12069
#[test]
fn maintenance_keeps_only_its_own_replicas() {
    let mut it = HealedCluster::new("------", 1);
    let maintained = it.topic("maintained", &[&[1, 2, 3]], 1);
    let lost = it.topic("lost", &[&[1, 2, 4]], 1);
    it.drain(3);
    it.lose(&[3, 4]);
    it.settle();
    assert_eq!((it.target(lost), it.states()), (vec![1, 2, 5], vec![Maintenance]));
    assert_eq!((it.approve(&[]).unwrap(), it.moving()), (vec![4], 0));
    assert_eq!(it.approve(&[1]).unwrap_err().code, ErrorCode::InvalidRequest);
    assert_eq!(it.approve(&[9]).unwrap_err().code, ErrorCode::BrokerIdNotRegistered);
    it.approve(&[3]).unwrap();
    assert_eq!(it.target(maintained), [1, 2, 6]);
}

#[test]
fn an_administrator_takes_precedence() {
    let mut it = HealedCluster::new("-----", 1);
    let manual = it.topic("manual", &[&[1, 2, 3]], 1);
    let cancelled = it.topic("cancelled", &[&[3, 2, 1]], 1);
    it.lose(&[3]);
    it.pass(DELAY);
    assert_eq!(it.cluster.partition(cancelled, 0).preferred_leader(), Some(NodeId::new(2)));
    it.reassign("cancelled", Some(&it.target(cancelled)));
    assert_eq!(it.cluster.partition(cancelled, 0).repair, Some(RepairKind::LostBroker));
    it.reassign("cancelled", None);
    it.pass(DELAY - 1);
    assert_eq!((it.target(cancelled), it.states()), (vec![1, 2, 3], vec![Running, Overridden]));
    it.pass(1);
    it.reassign("manual", Some(&[1, 3, 5]));
    it.settle();
    assert_eq!(it.states(), [Overridden]);
    it.set("self.healing.mode", "off");
    it.pass(0);
    assert_eq!(it.target(manual), [1, 3, 5]);
    assert!(!it.target(cancelled).contains(&3));
}

/// redpanda#4172: the writer keeps deciding while a plan is made, so it must discard what has become outdated.
#[test]
fn decisions_overtake_a_plan() {
    let changes: [fn(&mut HealedCluster); 5] = [
        |it| it.unfence(3),
        |it| it.cluster.fence(5),
        |it| it.drain(3),
        |it| it.set("self.healing.mode", "off"),
        |it| it.reassign("t", Some(&[1, 2, 5])),
    ];
    for change in changes {
        let mut it = HealedCluster::new("-----", 1);
        it.topic("t", &[&[1, 2, 3]], 1);
        it.lose(&[3]);
        it.cluster.now += std::time::Duration::from_secs(DELAY);
        it.plan_round();
        let basis = it.plan_round();
        change(&mut it);
        it.commit_round(&basis);
        assert_eq!((it.plan.steps.len(), it.steps), (1, 0));
    }
}

#[test]
fn an_administrator_adopts_a_repair_by_requesting_its_target() {
    let mut it = HealedCluster::new("----", 1);
    let topic = it.topic("t", &[&[1, 2, 3]], 1);
    it.lose(&[3]);
    it.pass(DELAY);
    it.reassign("t", Some(&[1, 2, 4]));
    it.unfence(3);
    it.pass(0);
    assert_eq!((it.target(topic), it.cluster.partition(topic, 0).repair), (vec![1, 2, 4], None));
}

#[test]
fn a_new_cluster_heals_without_a_dynamic_config_unless_its_file_says_otherwise() {
    let mut it = HealedCluster::new("-", 1);
    it.fail_over();
    for (in_file, expected) in [(None, "on"), (Some("off"), "off")] {
        let config = it.cluster.image.healing_config(&|name| in_file.filter(|_| name == "self.healing.mode"));
        assert_eq!(config.mode.name(), expected);
    }
    assert_eq!(it.cluster.image.configs().of(&vltava_metadata::ConfigTarget::Cluster).count(), 0);
}
