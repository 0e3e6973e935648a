//! Consumer groups (KIP-848), one rule at a time.

mod classic;
mod fixture;
mod racks;

use std::sync::Arc;
use std::time::Duration;

use vltava_coordinator::{
    ConsumerGroupFact, ConsumerHeartbeat, GroupState, Leave, MemberDescription, MemberStatus, OffsetKey,
    Record, Reply, Settings,
};
use vltava_model::{ErrorCode, PartitionIndex};

use fixture::{Fixture, group, heartbeat, joining, owning, partitions_of_t, with_pattern};

use crate::common;

#[test]
fn a_partition_moves_after_its_owner_revokes_it() {
    let mut fixture = Fixture::new(&[("t", 4)]);
    assert_eq!(fixture.heartbeat(joining("a", &["t"])), (1, Some(vec![0, 1, 2, 3])));
    fixture.wait(2);
    assert_eq!(fixture.heartbeat(joining("b", &["t"])), (2, Some(vec![])));
    assert_eq!(fixture.heartbeat(heartbeat("a", 1)), (1, Some(vec![0, 1])), "it must revoke two");
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, None), "they are not revoked yet");
    assert_eq!(fixture.heartbeat(owning("a", 1, &[0, 1, 2, 3])), (1, None));
    assert_eq!(fixture.state(), GroupState::Reconciling);
    assert_eq!(fixture.heartbeat(owning("a", 1, &[0, 1])), (2, None));
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, Some(vec![2, 3])));
    assert_eq!(fixture.state(), GroupState::Stable);
}

#[test]
fn a_partition_that_is_slow_to_revoke_holds_up_no_other() {
    let mut fixture = Fixture::new(&[("t", 4)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    assert_eq!(fixture.heartbeat(heartbeat("a", 1)), (1, Some(vec![0, 1])));
    assert_eq!(fixture.heartbeat(owning("a", 1, &[0, 1, 2])).0, 1, "its epoch waits for all");
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, Some(vec![3])));
    assert_eq!(fixture.heartbeat(owning("a", 1, &[0, 1])).0, 2);
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, Some(vec![2, 3])));
}

#[test]
fn retried_heartbeats_and_joins_get_the_same_response() {
    let mut fixture = Fixture::new(&[("t", 4)]);
    fixture.heartbeat(joining("a", &["t"]));
    assert_eq!(
        fixture.heartbeat(joining("a", &["t"])),
        (1, Some(vec![0, 1, 2, 3])),
        "the first response was lost"
    );
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    let revoked = owning("a", 1, &[0, 1]);
    fixture.heartbeat(heartbeat("a", 1));
    assert_eq!(fixture.heartbeat(revoked.clone()).0, 2);
    // It has missed its epoch bump, and retries with or without its owned partitions.
    assert_eq!(fixture.heartbeat(revoked), (2, Some(vec![0, 1])));
    assert_eq!(fixture.heartbeat(heartbeat("a", 1)), (2, Some(vec![0, 1])));
    assert_eq!(fixture.refused(owning("a", 1, &[0, 1, 2])), ErrorCode::FencedMemberEpoch);
    assert_eq!(fixture.refused(heartbeat("a", 3)), ErrorCode::FencedMemberEpoch);
    assert_eq!(fixture.heartbeat(joining("a", &["t"])), (2, Some(vec![0, 1])), "a fenced member rejoins");
    assert_eq!(fixture.refused(heartbeat("c", 2)), ErrorCode::UnknownMemberId);
}

#[test]
fn a_member_with_more_to_revoke_stays_in_its_epoch() {
    let mut fixture = Fixture::new(&[("t", 6)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    assert_eq!(fixture.heartbeat(heartbeat("a", 1)), (1, Some(vec![0, 1, 2])));
    fixture.wait(2);
    fixture.heartbeat(joining("c", &["t"]));
    let (epoch, assigned) = fixture.heartbeat(owning("a", 1, &[0, 1, 2]));
    assert_eq!(
        (epoch, assigned.clone().map(|assigned| assigned.len())),
        (1, Some(2)),
        "with three partitions of epoch 1"
    );
    assert_eq!(fixture.heartbeat(owning("a", 1, &assigned.expect("an assignment"))).0, 3);
}

#[test]
fn commits_are_accepted_for_partitions_owned_since_their_epoch() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    fixture.heartbeat(heartbeat("a", 1));
    assert_eq!(fixture.commit("a", 1, 1, 5), Ok(()), "it commits while revoking");
    fixture.heartbeat(owning("a", 1, &[0]));
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, Some(vec![1])));
    assert_eq!(fixture.commit("a", 1, 0, 7), Ok(()), "its epoch has risen meanwhile");
    assert_eq!(fixture.commit("a", 1, 1, 6), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(fixture.commit("a", 2, 1, 6), Err(ErrorCode::StaleMemberEpoch), "another member has it");
    assert_eq!(fixture.commit("b", 2, 1, 8), Ok(()));
    assert_eq!(fixture.commit("b", 3, 1, 9), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(fixture.commit("x", 2, 1, 9), Err(ErrorCode::UnknownMemberId));
    assert_eq!(fixture.groups.check_fetch(&group(), &"b".into(), 2), Ok(()));
    assert_eq!(fixture.groups.check_fetch(&group(), &"b".into(), 1), Err(ErrorCode::StaleMemberEpoch));
}

#[test]
fn members_are_removed_on_session_or_rebalance_timeout() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(40);
    fixture.heartbeat(joining("b", &["t"]));
    fixture.wait(4);
    fixture.heartbeat(heartbeat("a", 1));
    for _ in 0..3 {
        fixture.wait(9);
        fixture.heartbeat(heartbeat("a", 1));
        fixture.heartbeat(heartbeat("b", 2));
    }
    fixture.wait(4);
    assert_eq!(fixture.refused(heartbeat("a", 1)), ErrorCode::UnknownMemberId, "30 seconds are over");
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (3, Some(vec![0, 1])));
    fixture.wait(46);
    assert_eq!(fixture.state(), GroupState::Empty);
}

#[test]
fn a_static_member_keeps_its_partitions_across_a_restart() {
    let mut fixture = Fixture::new(&[("t", 4)]);
    let as_static = |heartbeat| ConsumerHeartbeat { instance: Some("one".into()), ..heartbeat };
    fixture.heartbeat(as_static(joining("a", &["t"])));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    fixture.heartbeat(as_static(heartbeat("a", 1)));
    fixture.heartbeat(as_static(owning("a", 1, &[0, 1])));
    fixture.heartbeat(heartbeat("b", 2));
    assert_eq!(fixture.refused(as_static(joining("a2", &["t"]))), ErrorCode::UnreleasedInstanceId);
    fixture.heartbeat(ConsumerHeartbeat { status: MemberStatus::Pausing, ..as_static(heartbeat("a", 2)) });
    fixture.wait(20);
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, None), "nothing moves meanwhile");
    assert_eq!(fixture.heartbeat(as_static(joining("a2", &["t"]))), (2, Some(vec![0, 1])));
    assert_eq!(fixture.refused(as_static(heartbeat("a", 2))), ErrorCode::FencedInstanceId);
    // It is removed if it does not rejoin in time.
    fixture.heartbeat(ConsumerHeartbeat { status: MemberStatus::Pausing, ..as_static(heartbeat("a2", 2)) });
    for _ in 0..5 {
        fixture.wait(10);
        fixture.try_heartbeat(heartbeat("b", 2)).expect("the member stays");
    }
    assert_eq!(fixture.heartbeat(owning("b", 3, &[2, 3])).0, 3);
    assert_eq!(fixture.groups.describe(&group()).expect("the group exists").members.len(), 1);
}

#[test]
fn a_static_member_with_a_pattern_rejoins_without_a_rebalance() {
    let mut fixture = Fixture::new(&[("t", 4)]);
    let as_static = |heartbeat| ConsumerHeartbeat { instance: Some("one".into()), ..heartbeat };
    assert_eq!(fixture.heartbeat(as_static(with_pattern("a", "t"))), (1, Some(vec![0, 1, 2, 3])));
    fixture.heartbeat(ConsumerHeartbeat { status: MemberStatus::Pausing, ..as_static(heartbeat("a", 1)) });
    assert_eq!(fixture.heartbeat(as_static(with_pattern("a2", "t"))), (1, Some(vec![0, 1, 2, 3])));
}

#[test]
fn created_grown_and_deleted_topics_are_reassigned() {
    let mut fixture = Fixture::new(&[("t", 1)]);
    fixture.heartbeat(joining("a", &["t", "u"]));
    for (name, partitions, owned_count) in
        [("u", Some(2), 3), ("t", Some(3), 5), ("u", None, 3), ("v", Some(1), 3), ("u", Some(1), 4)]
    {
        let epoch = fixture
            .groups
            .describe(&group())
            .and_then(|description| description.epochs)
            .expect("an epoch")
            .group;
        fixture.wait(2);
        fixture.change_topics(name, partitions);
        let description = fixture.groups.describe(&group()).expect("the group exists");
        let member = description.members[0].consumer.clone().expect("a consumer group member");
        assert_eq!(member.target.len(), owned_count, "{name}");
        assert_eq!(description.epochs.expect("an epoch").group > epoch, name != "v", "nobody reads v");
        let owned = member.assigned.into_iter().filter(|item| member.target.contains(item)).collect();
        fixture
            .try_heartbeat(ConsumerHeartbeat { owned: Some(owned), ..heartbeat("a", member.epoch) })
            .expect("the member stays");
    }
    // A topic that grew while the group had no coordinator is noticed, too.
    fixture.topics.topics.insert("t".into(), 9);
    fixture.replay(&fixture.log.clone());
    let description = fixture.groups.describe(&group()).expect("the group exists");
    assert_eq!(description.members[0].consumer.as_ref().map(|member| member.target.len()), Some(10));
}

#[test]
fn no_assignment_exceeds_the_record_size_limit() {
    let settings = Settings { record_max: 1_000, ..Settings::default() };
    let mut fixture = Fixture::with(settings, &[("t", 4)]);
    let targets = |fixture: &Fixture| {
        let description = fixture.groups.describe(&group()).expect("the group exists");
        let target =
            |member: &MemberDescription| member.consumer.as_ref().map_or(0, |member| member.target.len());
        description.members.iter().map(target).collect::<Vec<_>>()
    };
    fixture.heartbeat(joining("a", &["t"]));
    assert_eq!(targets(&fixture), [4]);
    // No request triggers this assignment, so none could be rejected.
    fixture.wait(2);
    fixture.change_topics("t", Some(20));
    assert_eq!(targets(&fixture), [13]);
    let (epoch, owned) = fixture.heartbeat(heartbeat("a", 1));
    assert_eq!((epoch, owned.map(|owned| owned.len())), (2, Some(13)), "its heartbeats go on");
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    assert_eq!(targets(&fixture), [10, 10]);
    fixture.wait(60);
    assert!(fixture.log.iter().all(|record| record.size() <= 1_000));
}

#[test]
fn a_pattern_follows_created_and_deleted_topics() {
    let mut fixture = Fixture::new(&[("t", 1), ("tx", 1), ("secret", 1)]);
    let is_visible = |name: &str| name != "secret";
    let send = |fixture: &mut Fixture, heartbeat: ConsumerHeartbeat| {
        let result = fixture.execute(|groups, context, output| {
            groups.consumer_heartbeat(context, &group(), heartbeat, &is_visible, output)
        });
        let response = result.expect("the heartbeat is accepted");
        (response.epoch.expect("the member stays"), response.assignment.map(|all| all.len()))
    };
    assert_eq!(
        send(&mut fixture, with_pattern("a", "t.*|secret")),
        (1, Some(2)),
        "one topic is not authorised"
    );
    assert_eq!(fixture.refused(with_pattern("b", "(")), ErrorCode::InvalidRegularExpression);

    // Matched topics count as subscribed.
    assert_eq!(fixture.commit("a", 1, 0, 5), Ok(()));
    let key = OffsetKey { topic: "t".into(), partition: PartitionIndex::new(0) };
    let deleted =
        fixture.execute(|groups, _, output| groups.delete_offsets(&group(), vec![key.clone()], output));
    assert_eq!(deleted, Ok(vec![Err(ErrorCode::GroupSubscribedToTopic)]));
    fixture.execute(|groups, _, output| groups.expire(i64::MAX, |_, _| false, output));
    assert!(fixture.groups.committed(&group(), &key).is_some(), "the topic is subscribed");

    fixture.wait(2);
    fixture.change_topics("ty", Some(1));
    assert_eq!(send(&mut fixture, heartbeat("a", 1)), (2, Some(3)));
    for deleted in ["t", "tx", "ty"] {
        fixture.wait(2);
        fixture.change_topics(deleted, None);
        let epoch = fixture
            .groups
            .describe(&group())
            .and_then(|description| Some(description.members[0].consumer.as_ref()?.epoch));
        send(
            &mut fixture,
            ConsumerHeartbeat { owned: Some(vec![]), ..heartbeat("a", epoch.expect("an epoch")) },
        );
    }
    let description = fixture.groups.describe(&group()).expect("the group exists");
    let member = description.members[0].consumer.clone().expect("a consumer group member");
    assert_eq!((member.assigned.len(), member.target.len()), (0, 0), "nothing is left");
    assert!(member.epoch > 2, "losing all topics bumps the epoch, too");
}

#[test]
fn members_choose_among_the_assignors_that_the_broker_has() {
    let mut fixture = Fixture::new(&[("t", 4)]);
    let with_assignor =
        |heartbeat, name: &str| ConsumerHeartbeat { assignor: Some(name.into()), ..heartbeat };
    fixture.heartbeat(with_assignor(joining("a", &["t"]), "range"));
    assert_eq!(&*fixture.groups.describe(&group()).expect("the group exists").protocol, "range");
    assert_eq!(fixture.refused(with_assignor(heartbeat("a", 1), "best")), ErrorCode::UnsupportedAssignor);
}

#[test]
fn static_members_that_return_with_another_assignor_get_its_assignment() {
    let mut fixture = Fixture::new(&[("t", 1), ("u", 1)]);
    let member = |instance: &str, assignor: &str, heartbeat| ConsumerHeartbeat {
        instance: Some(instance.into()),
        assignor: Some(assignor.into()),
        ..heartbeat
    };
    let target_sizes = |fixture: &mut Fixture| {
        fixture.wait(2);
        let members = fixture.groups.describe(&group()).expect("the group exists").members;
        let mut sizes: Vec<_> =
            members.into_iter().flat_map(|it| it.consumer).map(|it| it.target.len()).collect();
        sizes.sort_unstable();
        sizes
    };
    for id in ["a", "b"] {
        fixture.heartbeat(member(id, "uniform", joining(id, &["t", "u"])));
    }
    assert_eq!(target_sizes(&mut fixture), [1, 1]);
    for id in ["a", "b"] {
        let pausing = ConsumerHeartbeat { status: MemberStatus::Pausing, ..heartbeat(id, 0) };
        fixture.heartbeat(member(id, "uniform", pausing));
    }
    for (id, instance) in [("a2", "a"), ("b2", "b")] {
        fixture.heartbeat(member(instance, "range", joining(id, &["t", "u"])));
    }
    assert_eq!(target_sizes(&mut fixture), [0, 2], "partitions with the same number go to one member");
}

#[test]
fn a_member_is_described_with_the_partitions_that_it_has_yet_to_revoke() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    assert_eq!(fixture.heartbeat(heartbeat("a", 1)), (1, Some(vec![0])));
    let description = fixture.groups.describe(&group()).expect("the group exists");
    let a = description.members[0].consumer.clone().expect("a consumer group member");
    assert_eq!((a.assigned, a.target), (partitions_of_t(&[0, 1]), partitions_of_t(&[0])));
}

#[test]
fn the_first_member_of_an_emptied_group_gets_its_partitions() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(60);
    assert_eq!(fixture.state(), GroupState::Empty);
    assert_eq!(fixture.heartbeat(joining("b", &["t"])).1, Some(vec![0, 1]));
    assert_eq!(fixture.state(), GroupState::Stable);
}

#[test]
fn the_heartbeat_interval_grows_with_the_member_count() {
    let mut fixture = Fixture::new(&[("t", 1)]);
    fixture.heartbeat(joining("a", &["t"]));
    for (members, millis) in [(1, 400), (200, 400), (500, 1000), (2000, 4000), (100_000, 5000)] {
        fixture.members = members;
        let interval = fixture.try_heartbeat(heartbeat("a", 1)).expect("the heartbeat is accepted").interval;
        assert_eq!(interval, Duration::from_millis(millis), "{members} members");
    }
    fixture.topics.configs.heartbeat_interval = Some(Duration::from_secs(7));
    fixture.groups.set_cluster(Arc::new(fixture.topics.clone()));
    assert_eq!(
        fixture.try_heartbeat(heartbeat("a", 1)).expect("the heartbeat is accepted").interval,
        Duration::from_secs(7)
    );
}

#[test]
fn a_watch_completes_only_when_the_assignment_changes() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(joining("a", &["t"]));
    let watch = |fixture: &mut Fixture, token, member: &str| {
        fixture.execute(|groups, context, output| {
            groups.watch(context, token, &group(), &member.into(), output)
        });
        fixture.replies.iter().any(|(item, _)| *item == token)
    };
    assert!(!watch(&mut fixture, 1, "a"));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    assert_eq!(fixture.reply(1), Reply::Changed(Ok(())), "it must revoke a partition");
    assert!(!watch(&mut fixture, 2, "b"));
    fixture.heartbeat(heartbeat("a", 1));
    assert!(!watch(&mut fixture, 3, "a") && fixture.replies.is_empty(), "nothing is free yet");
    fixture.heartbeat(owning("a", 1, &[0]));
    assert_eq!(fixture.reply(2), Reply::Changed(Ok(())));
    assert_eq!(fixture.heartbeat(heartbeat("b", 2)), (2, Some(vec![1])));
    fixture
        .execute(|groups, context, output| {
            let leave = Leave { member: Some("a".into()), instance: None };
            groups.leave(context, &group(), &leave, output)
        })
        .expect("it is a member");
    assert_eq!(fixture.reply(3), Reply::Changed(Err(ErrorCode::UnknownMemberId)));
    assert!(watch(&mut fixture, 4, "a"));
}

#[test]
fn a_log_with_missing_or_leftover_records_is_replayed() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(joining("a", &["t"]));
    fixture.wait(2);
    fixture.heartbeat(joining("b", &["t"]));
    fixture.heartbeat(heartbeat("a", 1));
    fixture.heartbeat(owning("a", 1, &[0]));
    fixture.heartbeat(heartbeat("b", 2));
    // Compaction runs during replay: the record in which `a` revoked a partition is gone, and its successor
    // not yet read.
    let is_assignment_of_a = |record: &Record| matches!(record, Record::Consumer { fact: ConsumerGroupFact::Current(id, _), .. } if id.as_str() == "a");
    let last = fixture.log.iter().rposition(is_assignment_of_a).expect("a record of a");
    let mut torn = fixture.log.clone();
    torn.remove(last);
    fixture.replay(&torn);
    let description = fixture.groups.describe(&group()).expect("the group exists");
    let assigned =
        |at: usize| description.members[at].consumer.as_ref().map(|member| member.assigned.clone());
    assert_eq!(
        [assigned(0), assigned(1)],
        [Some(partitions_of_t(&[0])), Some(partitions_of_t(&[1]))],
        "the later owner keeps it"
    );

    // Leftover records of a removed member are deleted automatically.
    let expected = fixture.log.clone();
    let is_metadata_of_b = |record: &Record| matches!(record, Record::Consumer { fact: ConsumerGroupFact::Member(id, _), .. } if id.as_str() == "b");
    let without: Vec<_> = expected.into_iter().filter(|record| !is_metadata_of_b(record)).collect();
    fixture.log = without.clone();
    fixture.replay(&without);
    assert_eq!(fixture.refused(heartbeat("b", 2)), ErrorCode::UnknownMemberId);
    let facts = |fixture: &Fixture| {
        common::compacted(&fixture.log, false).iter().filter(|it| format!("{it:?}").contains("\"b\"")).count()
    };
    assert_eq!(facts(&fixture), 0);

    // A log may begin with tombstones.
    let deleted = |fact| Record::Consumer { group: group(), fact };
    let mut log = vec![
        deleted(ConsumerGroupFact::Current("x".into(), None)),
        deleted(ConsumerGroupFact::Member("x".into(), None)),
        deleted(ConsumerGroupFact::Group(None)),
        Record::Group { group: group(), value: None },
    ];
    fixture.replay(&log);
    assert!(fixture.groups.describe(&group()).is_none());
    log.extend(without);
    fixture.replay(&log);
    assert_eq!(fixture.groups.describe(&group()).expect("the group exists").members.len(), 1);
}

#[test]
fn a_group_is_deleted_with_all_its_records() {
    let mut fixture = Fixture::new(&[("t", 2)]);
    fixture.heartbeat(with_pattern("a", "t"));
    assert_eq!(fixture.commit("a", 1, 0, 5), Ok(()));
    let delete =
        |fixture: &mut Fixture| fixture.execute(|groups, _, output| groups.delete_group(&group(), output));
    assert_eq!(delete(&mut fixture), Err(ErrorCode::NonEmptyGroup));
    fixture.heartbeat(ConsumerHeartbeat { status: MemberStatus::Leaving, ..heartbeat("a", 1) });
    assert_eq!(fixture.state(), GroupState::Empty);
    assert_eq!(delete(&mut fixture), Ok(()));
    assert!(fixture.groups.describe(&group()).is_none());
    assert_eq!(common::compacted(&fixture.log, false), Vec::new());
}
