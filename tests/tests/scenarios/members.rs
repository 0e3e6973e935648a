//! Members of consumer groups whose partitions the coordinator assigns, request by request.

use std::time::Duration;

use vltava_kafka::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_kafka::messages::list_config_resources_request::ListConfigResourcesRequest;
use vltava_model::ErrorCode;
use vltava_tests::fixtures::members::{Coordinator, GROUP, TOPIC, assigned};
use vltava_tests::fixtures::support::{RECOVERY, create, three};
use vltava_tests::fixtures::transactional_producer::is_retriable;
use vltava_tests::wait;

/// Kafka's config resource type for groups.
const GROUPS: i8 = 32;

#[test]
fn a_pattern_of_a_kafka_client_matches_internal_topics() {
    let cluster = three("group.consumer.assignment.interval.ms = 0\noffsets.topic.num.partitions = 3\n");
    let mut group = Coordinator::find(&cluster);
    let join = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "a".to_owned(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_regex: Some(r"\Q__consumer\E_.*".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let matched = wait::until("the pattern matches", RECOVERY, || match assigned(&group.call(1, &join)) {
        none if none.is_empty() => Err("nothing is assigned".to_owned()),
        some => Ok(some),
    });
    assert_eq!(matched.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs())), [0, 1, 2]);
}

/// A group's configs apply to its members and can be described.
#[test]
fn a_group_has_configs_of_its_own() {
    let mut cluster = three("group.consumer.min.heartbeat.interval.ms = 100\n");
    create(&cluster, TOPIC, 1, 3, &[]);
    let mut group = Coordinator::find(&cluster);
    let set = |value: &str| {
        let config = AlterableConfig {
            name: "consumer.heartbeat.interval.ms".to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        };
        let resource = AlterConfigsResource {
            resource_type: GROUPS,
            resource_name: GROUP.to_owned(),
            configs: vec![config],
        };
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
    };
    let refused = group.call(1, &set("99")).responses.remove(0);
    assert_eq!(refused.error_code, ErrorCode::InvalidConfig.number());
    let altered = group.call(1, &set("150")).responses.remove(0);
    assert_eq!(altered.error_code, 0, "{altered:?}");
    group.beat("a", 0, Some(&[]));
    let holds = wait::until("the new interval", Duration::from_secs(20), || match group.beat("a", 1, None) {
        answer if answer.heartbeat_interval_ms == 150 => Ok(()),
        answer => Err(format!("{answer:?}")),
    });
    holds.expect("it holds");
    let resource = DescribeConfigsResource {
        resource_type: GROUPS,
        resource_name: GROUP.to_owned(),
        configuration_keys: None,
    };
    let asked = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let described = group.call(4, &asked).results.remove(0);
    let values: Vec<_> = described
        .configs
        .iter()
        .filter(|config| config.name.starts_with("consumer."))
        .map(|config| (config.name.as_str(), config.value.as_deref(), config.config_source))
        .collect();
    assert_eq!(
        values,
        [
            ("consumer.assignment.interval.ms", Some("1000"), 5),
            ("consumer.assignor.offload.enable", Some("true"), 5),
            ("consumer.heartbeat.interval.ms", Some("150"), 8),
            ("consumer.session.timeout.ms", Some("45000"), 5),
        ]
    );
    let listed = group.call(1, &ListConfigResourcesRequest { resource_types: vec![GROUPS] });
    assert_eq!(listed.config_resources.len(), 1);
    assert_eq!(listed.config_resources[0].resource_name, GROUP);
    let shown = cluster.cli(&["configs", "describe", "--group", GROUP]).ok();
    assert!(shown.contains("150"), "{shown}");
    cluster.assert_healthy();
}

/// A write fails while the followers are paused. The coordinator accepts commits again as soon as they
/// resume.
#[test]
fn commits_go_on_after_a_write_that_failed() {
    let mut cluster = three("offsets.commit.timeout.ms = 1000\n");
    create(&cluster, TOPIC, 1, 3, &[]);
    let mut group = Coordinator::find(&cluster);
    assert_eq!(assigned(&group.beat("a", 0, Some(&[]))), [0]);
    assert_eq!(group.commit("a", 1, 0, 5), 0);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|id| *id != group.node).collect();
    others.iter().for_each(|id| cluster.pause(*id));
    assert_ne!(group.commit("a", 1, 0, 6), 0, "nobody else has it");
    others.iter().for_each(|id| cluster.resume(*id));
    let committed =
        wait::until("the next commit", RECOVERY, || match Coordinator::find(&cluster).commit("a", 1, 0, 7) {
            0 => Ok(()),
            code if is_retriable(code) => Err(format!("error {code}")),
            code => panic!("the commit failed with error {code}"),
        });
    committed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    cluster.assert_healthy();
}
