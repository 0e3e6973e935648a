//! What a classic group stores while its members leave.

use std::sync::Arc;
use std::time::Duration;

use vltava_coordinator::{
    Context, Coordinator, GroupId, GroupRecord, Leave, MemberId, MemberRecord, Output, Record,
};
use vltava_model::Time;

fn member_id(index: usize) -> MemberId {
    MemberId::from(format!("member-{index}"))
}

/// The records that a stable group stores while all its members but one leave.
fn departure_records(members: usize, assignment_bytes: usize) -> Vec<Record> {
    let member = |index| MemberRecord {
        member: member_id(index),
        instance: None,
        client_id: "client".into(),
        client_host: "host".into(),
        rebalance_timeout: Duration::from_secs(60),
        session_timeout: Duration::from_secs(45),
        subscription: Vec::<u8>::new().into(),
        assignment: vec![0_u8; assignment_bytes].into(),
    };
    let stored = GroupRecord {
        protocol_type: "connect".into(),
        generation: 1,
        protocol: Some("default".into()),
        leader: Some(member_id(0)),
        since_ms: Some(0),
        members: (0..members).map(member).collect(),
    };
    let group = GroupId::from("g");
    let mut groups = Coordinator::new(Arc::default());
    groups.replay(Record::Group { group: group.clone(), value: Some(stored) });
    groups.begin(Time::default());
    let mut random = || 0_u128;
    let mut context = Context { now: Time::default(), wall_ms: 0, random: &mut random, members: 0 };
    let mut output = Output::default();
    for index in 1..members {
        let leave = Leave { member: Some(member_id(index)), instance: None };
        assert_eq!(groups.leave(&mut context, &group, &leave, &mut output), Ok(()));
    }
    output.records
}

#[test]
fn a_small_group_stores_every_departure() {
    assert_eq!(departure_records(20, 100).len(), 19);
}

#[test]
fn a_large_group_stores_its_first_departure_and_a_bounded_number_of_bytes() {
    for (members, assignment_bytes) in [(100, 8_000), (100, 1_000), (500, 10)] {
        let records = departure_records(members, assignment_bytes);
        let bytes: usize = records.iter().map(Record::size).sum();
        assert!(!records.is_empty() && bytes < 1_100_000, "{members} members wrote {bytes} bytes");
    }
}
