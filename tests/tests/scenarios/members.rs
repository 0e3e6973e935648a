//! Members of consumer groups whose partitions the coordinator assigns, request by request.

use std::time::Duration;

use vltava_kafka::client::Call;
use vltava_kafka::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use vltava_kafka::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use vltava_kafka::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka::messages::describe_groups_request::DescribeGroupsRequest;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_kafka::messages::list_config_resources_request::ListConfigResourcesRequest;
use vltava_kafka::messages::list_groups_request::ListGroupsRequest;
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use vltava_model::ErrorCode;
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, wait};

use crate::support::{RECOVERY, create, three};

const GROUP: &str = "billing";
const TOPIC: &str = "orders";
/// Kafka's config resource type for groups.
const GROUPS: i8 = 32;

/// A connection to the group's coordinator.
struct Coordinator {
    node: u32,
    connection: Connection,
}

impl Coordinator {
    fn find(cluster: &Cluster) -> Self {
        let find = FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..Default::default() };
        let found = wait::until("the group's coordinator", RECOVERY, || {
            let running = cluster.nodes.iter().find_map(|node| Connection::open(node.kafka[0]).ok());
            let mut any = running.ok_or("nobody listens")?;
            let found = any.call(4, &find).map_err(|error| error.to_string())?;
            let found = &found.coordinators[0];
            if found.error_code != 0 {
                return Err(format!("{found:?}"));
            }
            let node = cluster.nodes.iter().find(|node| node.id as i32 == found.node_id).ok_or("unknown")?;
            let mut connection = Connection::open(node.kafka[0]).map_err(|error| error.to_string())?;
            // It may still be loading.
            let described = connection.call(1, &describe()).map_err(|error| error.to_string())?;
            let code = described.groups[0].error_code;
            match code == 0 || code == ErrorCode::GroupIdNotFound.number() {
                true => Ok(Self { node: node.id, connection }),
                false => Err(format!("error {code}")),
            }
        });
        found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
    }

    fn call<R: Call>(&mut self, version: i16, request: &R) -> R::Response {
        self.connection.call(version, request).expect("it answers")
    }

    fn beat(&mut self, member: &str, epoch: i32, owned: Option<&[i32]>) -> ConsumerGroupHeartbeatResponse {
        let topic_id = self.topic_id();
        let of_topic = |partitions: &[i32]| match partitions {
            [] => Vec::new(),
            some => vec![TopicPartitions { topic_id, partitions: some.to_vec() }],
        };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: member.to_owned(),
            member_epoch: epoch,
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
            topic_partitions: owned.map(of_topic),
            ..Default::default()
        };
        self.call(1, &request)
    }

    fn topic_id(&mut self) -> [u8; 16] {
        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let topics = self.call(12, &request).topics;
        topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC)).expect("it is there").topic_id
    }

    fn commit(&mut self, member: &str, epoch: i32, partition_index: i32, offset: i64) -> i16 {
        let partition =
            OffsetCommitRequestPartition { partition_index, committed_offset: offset, ..Default::default() };
        let topic = OffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: epoch,
            member_id: member.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        self.call(9, &request).topics[0].partitions[0].error_code
    }
}

fn describe() -> ConsumerGroupDescribeRequest {
    ConsumerGroupDescribeRequest { group_ids: vec![GROUP.to_owned()], ..Default::default() }
}

/// The partitions that a response assigns.
fn assigned(answer: &ConsumerGroupHeartbeatResponse) -> Vec<i32> {
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let topics = &answer.assignment.as_ref().expect("it has an assignment").topic_partitions;
    topics.iter().flat_map(|topic| topic.partitions.clone()).collect()
}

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
            code => Err(format!("error {code}")),
        });
    committed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    cluster.assert_healthy();
}
