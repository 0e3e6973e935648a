//! The main path of the `pubsub` scenarios.

use vltava_load::workload::pubsub::{Subscription, publish_on_stream};
use vltava_proto::pubsub::Join;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_tests::Cluster;
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::pubsub::{TOPIC, complete, join, offsets, publish, request, with_first_token};
use vltava_tests::fixtures::support::{create, three};

/// The first group creates `__consumer_offsets`.
fn find_coordinator(cluster: &Cluster) -> u32 {
    create(cluster, "other", 1, 1, &[]);
    let api = Api::new(cluster.node(1).grpc);
    let join = Join { group: "other".to_owned(), topics: vec!["other".to_owned()], ..Join::default() };
    complete(&api, Subscription::open(PubSubClient::new(api.channel()), join));
    cluster.leader("__consumer_offsets", 0)
}

#[test]
fn publishers_and_subscribers_at_other_brokers_survive_a_killed_leader() {
    let mut cluster = three("offsets.topic.num.partitions = 1\ngroup.initial.rebalance.delay.ms = 0");
    // A subscriber's stream ends with its coordinator, so another node leads the topic.
    let coordinator = find_coordinator(&cluster);
    let leader = coordinator % 3 + 1;
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let replicas = format!("{leader}:{}:{}", others[0], others[1]);
    cluster.cli(&["topics", "create", TOPIC, "--replica-assignment", &replicas]).ok();
    let first = with_first_token(&cluster, others[0], request("a"));
    assert_eq!(offsets(&publish(&cluster, others[0], &first)), [Some(0)]);
    let api = Api::new(cluster.node(others[0]).grpc);
    let stub = PubSubClient::new(api.channel());
    let mut subscription = complete(&api, Subscription::open(stub.clone(), join()));
    let delivery = complete(&api, subscription.receive());
    assert_eq!(delivery.records[0].value, Some("a".into()));

    cluster.kill(leader);
    let responses = complete(&api, publish_on_stream(stub, vec![request("b"), request("c")]));
    assert_eq!(responses.iter().flat_map(offsets).collect::<Vec<_>>(), [Some(1), Some(2)]);
    assert_eq!(offsets(&publish(&cluster, others[1], &first)), [Some(0)]);
    subscription.acknowledge(delivery.delivery_id);
    assert_eq!(complete(&api, subscription.receive()).records[0].value, Some("b".into()));
    complete(&api, subscription.leave());

    // Exactly the unacknowledged records are delivered again, and the repeated request has added none.
    assert_eq!(offsets(&publish(&cluster, others[1], &request("d"))), [Some(3)]);
    let api = Api::new(cluster.node(others[1]).grpc);
    let mut subscription = complete(&api, Subscription::open(PubSubClient::new(api.channel()), join()));
    let mut values = Vec::new();
    while values.len() < 3 {
        values.extend(complete(&api, subscription.receive()).records.into_iter().filter_map(|it| it.value));
    }
    assert_eq!(values, ["b", "c", "d"]);
    cluster.assert_healthy();
}
