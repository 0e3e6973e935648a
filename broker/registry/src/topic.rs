//! The topic `_schemas`: its configs, and when the built-in registry may write to it.

use vltava_broker_core::options::BrokerOptions;
use vltava_broker_core::requests::schema_log::{PARTITION, SchemaLeader};
use vltava_broker_core::requests::{Caller, admin};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::coordinators::topic::{InternalTopic, MESSAGE_MAX, TopicSpec};
use vltava_metadata::LeaderRecovery;
use vltava_model::configs::table::SCHEMA_REGISTRY_OWNER;
use vltava_model::configs::{ConfigError, RegistryConfig};
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ErrorCode, Refusal, TopicId};
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::decide::{Takeover, TopicHistory, read_only};

pub static SCHEMAS: InternalTopic = InternalTopic { name: TOPIC, spec };

/// The active segment is never compacted, and every start reads it.
const SEGMENT_BYTES: u64 = 16 << 20;

fn spec(options: &BrokerOptions) -> TopicSpec {
    TopicSpec { partitions: 1, replicas: options.groups.topic_replicas, configs: configs() }
}

/// These override the cluster's defaults, since a lost schema makes records unreadable.
fn configs() -> Vec<(&'static str, String)> {
    vec![
        ("cleanup.policy", "compact".to_owned()),
        ("delete.protection", "true".to_owned()),
        ("flush.messages", "1".to_owned()),
        ("max.message.bytes", MESSAGE_MAX.to_string()),
        ("segment.bytes", SEGMENT_BYTES.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ]
}

pub fn registry_config(state: &BrokerState) -> Result<RegistryConfig, ConfigError> {
    let image = state.image();
    let of_cluster = |name: &str| image.configs().value(&vltava_metadata::ConfigTarget::Cluster, name);
    let of_file = |name: &str| state.options.static_configs.get(name).map(String::as_str);
    RegistryConfig::resolve(&[&of_cluster, &of_file])
}

pub fn check_writable(state: &BrokerState) -> Result<(), Refusal> {
    let image = state.image();
    state.check_metadata(&image)?;
    if image.topic_named(TOPIC).is_some_and(|topic| image.mirrors().is_read_only(topic.id)) {
        return Err(read_only(
            "while its topic is mirrored: make the change at the source, or run `vltava mirror promote`",
        ));
    }
    Ok(())
}

/// The broker that runs writes. Creates the topic if it does not exist.
pub async fn find_writer(state: &BrokerState) -> Result<SchemaLeader, Refusal> {
    check_writable(state)?;
    if SchemaLeader::find(&state.image())?.is_none() {
        match SCHEMAS.ensure(state).await {
            // Another broker was first.
            Err(refusal) if refusal.code == ErrorCode::TopicAlreadyExists => {}
            created => created?,
        }
    }
    SchemaLeader::find(&state.image())?
        .ok_or_else(|| Refusal::new(ErrorCode::LeaderNotAvailable, format!("{TOPIC} is being created")))
}

pub fn pending_takeover(state: &BrokerState, topic: TopicId) -> Option<Takeover> {
    let image = state.image();
    let config = state.topic_config(topic);
    let partition = image.topic(topic).and_then(|topic| topic.partition(PARTITION));
    Takeover::pending(&TopicHistory {
        cluster: state.cluster_id(),
        owner: &config.schema_registry_owner,
        failover_version: image.mirrors().topic(topic).filter(|it| it.is_failover).map(|it| it.version),
        unclean_epoch: partition
            .filter(|it| it.leader_recovery == LeaderRecovery::Recovering)
            .map(|it| it.leader_epoch),
        is_restored: config.restore_source.is_some(),
    })
}

pub async fn record_takeover(state: &BrokerState, takeover: Takeover) -> Result<(), Refusal> {
    let mut configs = configs();
    configs.push((SCHEMA_REGISTRY_OWNER.name(), takeover.owner));
    set_configs(state, configs).await
}

pub async fn enable_compaction(state: &BrokerState) -> Result<(), Refusal> {
    set_configs(state, vec![("cleanup.policy", "compact".to_owned())]).await?;
    tracing::warn!(
        "the registry has set cleanup.policy=compact on {TOPIC}, because retention would have deleted schemas"
    );
    Ok(())
}

async fn set_configs(state: &BrokerState, configs: Vec<(&'static str, String)>) -> Result<(), Refusal> {
    let request = AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Topic.into(), name: TOPIC.to_owned() }),
        set: configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        ..AlterConfigsRequest::default()
    };
    admin::alter_configs(state, &Caller::node(), request).await.map(drop)
}
