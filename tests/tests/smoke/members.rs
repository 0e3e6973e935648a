//! The main path of the `members` scenarios.

use vltava_kafka::messages::describe_groups_request::DescribeGroupsRequest;
use vltava_kafka::messages::list_groups_request::ListGroupsRequest;
use vltava_kafka::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use vltava_model::ErrorCode;
use vltava_tests::fixtures::members::{Coordinator, GROUP, TOPIC, assigned, describe};
use vltava_tests::fixtures::support::{create, three};

/// Two members share a topic. Their coordinator is killed, and they keep their assignments and offsets with
/// the next one.
#[test]
fn members_keep_their_partitions_when_their_coordinator_dies() {
    let mut cluster = three("group.consumer.assignment.interval.ms = 0\n");
    create(&cluster, TOPIC, 4, 3, &[]);
    let mut group = Coordinator::find(&cluster);
    assert_eq!(assigned(&group.beat("a", 0, Some(&[]))), [0, 1, 2, 3]);
    assert_eq!(assigned(&group.beat("b", 0, Some(&[]))), [0; 0]);
    assert_eq!(assigned(&group.beat("a", 1, Some(&[0, 1, 2, 3]))), [0, 1]);
    assert_eq!(group.beat("a", 1, Some(&[0, 1])).member_epoch, 2);
    assert_eq!(assigned(&group.beat("b", 2, Some(&[]))), [2, 3]);
    assert_eq!(group.commit("a", 2, 0, 17), 0);
    assert_eq!(group.commit("a", 2, 3, 17), ErrorCode::StaleMemberEpoch.number(), "it is the other one's");

    cluster.kill(group.node);
    let mut group = Coordinator::find(&cluster);
    assert_eq!(assigned(&group.beat("b", 2, Some(&[2, 3]))), [2, 3]);
    assert_eq!(assigned(&group.beat("a", 2, Some(&[0, 1]))), [0, 1]);
    let asked = OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        member_id: Some("a".to_owned()),
        member_epoch: 2,
        topics: None,
    };
    let fetched = group.call(9, &OffsetFetchRequest { groups: vec![asked.clone()], ..Default::default() });
    assert_eq!(fetched.groups[0].topics[0].partitions[0].committed_offset, 17);
    let stale = OffsetFetchRequestGroup { member_epoch: 1, ..asked };
    let fetched = group.call(9, &OffsetFetchRequest { groups: vec![stale], ..Default::default() });
    assert_eq!(fetched.groups[0].error_code, ErrorCode::StaleMemberEpoch.number());

    let described = group.call(1, &describe()).groups.remove(0);
    assert_eq!((&*described.group_state, &*described.assignor_name), ("Stable", "uniform"));
    assert_eq!(described.members.len(), 2);
    let listed = group.call(5, &ListGroupsRequest::default()).groups;
    assert_eq!((&*listed[0].group_type, &*listed[0].group_state), ("consumer", "Stable"));
    let classic =
        group.call(6, &DescribeGroupsRequest { groups: vec![GROUP.to_owned()], ..Default::default() });
    assert_eq!(classic.groups[0].error_code, ErrorCode::GroupIdNotFound.number());
    cluster.assert_healthy();
}
