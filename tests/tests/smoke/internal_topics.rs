//! Clients cannot change internal topics.

use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{
    CreateInternalTopicRequest, DeleteRecordsRequest, DescribeClusterRequest, DescribeTopicsRequest,
};
use vltava_tests::fixtures::api::{self, Api};
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

#[test]
fn internal_topics_are_read_only_for_clients() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let name = "__consumer_offsets";
    let broker = Api::new(cluster.node(1).grpc);
    let controller = Api::new(cluster.node(1).controller);
    let described =
        broker.call(AdminClient::new(broker.channel()).describe_cluster(DescribeClusterRequest {}));
    let request = CreateInternalTopicRequest {
        broker_id: 1,
        broker_epoch: described.expect("the broker answers").brokers[0].broker_epoch,
        name: name.into(),
        partition_count: 2,
        replication_factor: 3,
        ..CreateInternalTopicRequest::default()
    };
    let made = controller.call(ControllerClient::new(controller.channel()).create_internal_topic(request));
    made.expect("the topic is made");
    let described = wait::until("the broker to have it", RECOVERY, || {
        let request = DescribeTopicsRequest { names: vec![name.into()], ..Default::default() };
        let asked = broker.call(AdminClient::new(broker.channel()).describe_topics(request));
        let topic = asked.map_err(|error| error.to_string())?.topics.remove(0);
        topic.error.as_ref().map_or(Ok(()), |error| Err(error.message.clone())).map(|()| topic)
    });
    let described = described.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(described.internal && described.replication_factor == 1 && described.partitions.len() == 2);

    let written = broker.append(api::append(name, 0, b"mine")).expect_err("it is not a client's");
    assert_eq!(written.code().name(), "INVALID_TOPIC_EXCEPTION");
    let request = DeleteRecordsRequest { topic: name.into(), ..DeleteRecordsRequest::default() };
    let deleted = broker.call(AdminClient::new(broker.channel()).delete_records(request));
    assert_eq!(deleted.expect_err("nor are its records").code().name(), "INVALID_TOPIC_EXCEPTION");
    for refused in [
        &["topics", "delete", name][..],
        &["configs", "alter", "--topic", name, "--add-config", "retention.ms=1"],
        &["topics", "create", "__transaction_state"],
    ] {
        let ran = cluster.cli(refused);
        assert!(ran.code == Some(1) && ran.err.contains("is an internal topic"), "{refused:?}: {ran:?}");
    }
    let read = cluster.cli(&["consume", name, "--from-beginning", "--timeout-ms", "500"]);
    assert_eq!(read.ok(), "");
    cluster.assert_healthy();
}
