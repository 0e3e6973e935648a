//! Mistakes in requests that Kafka reports, and responses whose shape tools rely on.

#![allow(clippy::needless_update, reason = "some requests have few fields")]

use vltava_access::Caller;
use vltava_broker_core::requests::{Operation, Resource};
use vltava_model::ErrorCode::*;

use super::broker::{Broker, ORDERS, READERS, WORKERS, text};

#[tokio::test]
async fn offsets_of_unknown_partitions_are_not_reported_as_deleted() {
    let broker = Broker::start().await;
    let topic = |name: &str, index| {
        message!(offset_delete_request::OffsetDeleteRequestTopic {
            name: name.into(),
            partitions: vec![vltava_kafka::messages::offset_delete_request::OffsetDeleteRequestPartition {
                partition_index: index
            }],
        })
    };
    let topics = vec![topic("odrers", 0), topic("orders", 1), topic("orders", 0)];
    let request =
        message!(offset_delete_request::OffsetDeleteRequest { group_id: text(WORKERS), topics: topics });
    let response = broker.call(&Caller::node(), 0, &request).await;
    let codes: Vec<_> = response.topics.iter().map(|it| it.partitions[0].error_code).collect();
    assert_eq!(codes, [UnknownTopicOrPartition.number(), UnknownTopicOrPartition.number(), 0]);
    broker.close().await;
}

#[tokio::test]
async fn a_config_change_needs_a_value_and_a_distinct_name() {
    let broker = Broker::start().await;
    let set = |value: Option<&str>| {
        message!(incremental_alter_configs_request::AlterableConfig {
            name: "retention.ms".into(),
            value: value.map(Into::into)
        })
    };
    for configs in [vec![set(Some("1")), set(Some("2"))], vec![set(None)]] {
        let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: text(ORDERS),
            configs: configs
        });
        let request = message!(incremental_alter_configs_request::IncrementalAlterConfigsRequest {
            resources: vec![resource]
        });
        assert_eq!(
            broker.call(&Caller::node(), 1, &request).await.responses[0].error_code,
            InvalidRequest.number()
        );
    }
    broker.close().await;
}

#[tokio::test]
async fn a_throttle_that_is_not_set_is_not_described() {
    let broker = Broker::start().await;
    let names = ["leader.replication.throttled.rate", "max.connections"].map(String::from).to_vec();
    let resource = message!(describe_configs_request::DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: Some(names)
    });
    let request = message!(describe_configs_request::DescribeConfigsRequest { resources: vec![resource] });
    let response = broker.call(&Caller::node(), 4, &request).await;
    let described: Vec<_> = response.results[0].configs.iter().map(|it| &it.name).collect();
    assert_eq!(described, ["max.connections"]);
    broker.close().await;
}

#[tokio::test]
async fn an_invalid_heartbeat_is_authorised_first() {
    let broker = Broker::start().await;
    let request = message!(consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest {
        group_id: text(READERS),
        subscribed_topic_names: Some(vec![text(ORDERS)])
    });
    let grants = [(Operation::Read, READERS), (Operation::Describe, ORDERS)];
    for (count, expected) in
        [GroupAuthorizationFailed, TopicAuthorizationFailed, InvalidRequest].into_iter().enumerate()
    {
        let alice = broker.alice(&grants[..count], &[], Vec::new());
        assert_eq!(broker.call(&alice, 1, &request).await.error_code, expected.number());
    }
    broker.close().await;
}

#[tokio::test]
async fn a_deletion_reveals_a_missing_topic_only_to_a_client_that_may_describe_it() {
    let broker = Broker::start().await;
    let alice = broker.alice(&[(Operation::Describe, Resource::Topic("visible"))], &[], Vec::new());
    let request = message!(delete_topics_request::DeleteTopicsRequest {
        topic_names: vec!["visible".into(), "hidden".into()]
    });
    let codes: Vec<_> =
        broker.call(&alice, 5, &request).await.responses.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [UnknownTopicOrPartition.number(), TopicAuthorizationFailed.number()]);
    broker.close().await;
}
