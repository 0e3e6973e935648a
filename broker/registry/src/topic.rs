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

pub fn read_only(why: &str) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, format!("the schema registry is read-only {why}"))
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

/// What must happen before this cluster's first write to a topic that is new, that others have written, or that has
/// had an unclean election.
pub struct Takeover {
    /// The new value of `schema.registry.owner`. It names a failover, so that each one skips ids once.
    owner: String,
    /// The topic is a copy that may lack the last registrations, whose ids clients still hold.
    pub is_incomplete_copy: bool,
}

impl Takeover {
    pub fn pending(state: &BrokerState, topic: TopicId) -> Option<Self> {
        let image = state.image();
        let config = state.topic_config(topic);
        let failover = image.mirrors().topic(topic).filter(|topic| topic.is_failover);
        let mut owner = match failover {
            Some(failover) => format!("{}:failover-{}", state.cluster_id(), failover.version),
            None => state.cluster_id().to_string(),
        };
        // The metadata shows an unclean election until the ISR grows, and then the controller changes the owner.
        if let Some(partition) = image.topic(topic).and_then(|topic| topic.partition(PARTITION))
            && partition.leader_recovery == LeaderRecovery::Recovering
        {
            owner = format!("{owner}:unclean-{}", partition.leader_epoch.get());
        }
        let is_restored = config.restore_source.is_some() && config.schema_registry_owner.is_empty();
        (config.schema_registry_owner != owner)
            .then(|| Self { owner, is_incomplete_copy: failover.is_some() || is_restored })
    }

    pub async fn record(self, state: &BrokerState) -> Result<(), Refusal> {
        let mut configs = configs();
        configs.push((SCHEMA_REGISTRY_OWNER.name(), self.owner));
        set_configs(state, configs).await
    }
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
