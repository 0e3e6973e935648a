//! A member that subscribes by regular expression reads the topics that it may describe, and follows ACL
//! changes.

use prost::Message;
use vltava_model::access::{Permission, ResourceType};
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::*;

use super::authorisation::{self, entry};
use super::*;

async fn next(responses: &mut Streaming<Bytes>) -> Event {
    let response = responses.message().await.unwrap().expect("the stream goes on");
    SubscribeResponse::decode(response).unwrap().event.expect("it knows the event")
}

#[tokio::test]
async fn a_pattern_follows_its_members_permissions_and_matches_no_internal_topic() {
    with_timeout(async {
        let broker = authorisation::start().await;
        broker.publish(&[entry(Permission::Allow, (Operation::Read, ResourceType::Group, "g"))]);
        let join = JoinGroup { group_id: "g".into(), topic_pattern: ".*".into(), ..Default::default() };
        let join = SubscribeRequest { action: Some(Action::Join(join)) };
        let join = Request::new(join.encode_to_vec().into());
        let mut responses = broker.call("ConsumerGroup/Subscribe", join, true).await.unwrap();
        assert!(matches!(next(&mut responses).await, Event::Joined(_)));

        let describe_all = entry(Permission::Allow, (Operation::Describe, ResourceType::Topic, "*"));
        broker.publish(std::slice::from_ref(&describe_all));
        let Event::Assigned(assigned) = next(&mut responses).await else { panic!("it is assigned nothing") };
        let topics: Vec<_> = assigned.partitions.iter().map(|partition| &*partition.topic).collect();
        assert_eq!(topics, [ORDERS]);

        broker.publish(&[entry(Permission::Deny, (Operation::Describe, ResourceType::Topic, ORDERS))]);
        assert!(matches!(next(&mut responses).await, Event::Revoked(_)));
        broker.close().await;
    })
    .await;
}
