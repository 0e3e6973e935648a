//! Sets the source's configs on a mirrored topic. The periodic round and all its leaders may do so at the same time.

use vltava_broker_core::requests::{Caller, admin};
use vltava_broker_core::state::BrokerState;
use vltava_kafka_client::Cluster;
use vltava_metadata::{Image, MirroredTopic};
use vltava_mirror::configs::CopiedConfigs;
use vltava_model::configs::table::DELIVER_TO;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

pub struct ConfigUpdate<'a> {
    pub state: &'a BrokerState,
    pub source: &'a Cluster,
    /// The local metadata from before the source's configs were read.
    pub before: &'a Image,
    pub is_dry_run: bool,
}

impl ConfigUpdate<'_> {
    /// # Errors
    /// `INVALID_CONFIG` if this cluster does not accept the values. After any other error, read them again.
    pub async fn apply(&self, record: &MirroredTopic, copy: &CopiedConfigs) -> Result<(), Refusal> {
        let Some(topic) = self.before.topic(record.id) else { return Ok(()) };
        let name = topic.name.to_string();
        let image = self.state.image();
        if copy.changes(|key| image.own_config(topic, key)).names().next().is_none() {
            return Ok(());
        }
        self.check_source_topic(&name, record).await?;
        let image = self.state.image();
        let is_current = image.topic(record.id).is_some()
            && image.mirrors().topic(record.id).is_some_and(|now| now.version == record.version);
        if !is_current {
            return Ok(());
        }
        let changes = copy.changes(|key| image.own_config(topic, key));
        // Another broker may have read the source later.
        if changes.names().any(|key| image.own_config(topic, key) != self.before.own_config(topic, key)) {
            return Err(outdated("its configs changed while they were copied, and are read again"));
        }
        // Otherwise the source's users could have records written to any topic of this cluster.
        if let Some(target) = changes.set.get(DELIVER_TO.name()) {
            let target = image.topic_named(target).and_then(|target| image.mirrors().topic(target.id));
            if target.is_none_or(|target| target.mirror != record.mirror) {
                let what = "its deliver.to topic is not mirrored yet: include both or neither";
                return Err(Refusal::new(ErrorCode::InvalidConfig, what));
            }
        }
        let request = AlterConfigsRequest {
            target: Some(ConfigTarget { resource: ConfigResource::Topic.into(), name }),
            set: changes.set.into_iter().collect(),
            clear: changes.clear,
            validate_only: self.is_dry_run,
        };
        admin::alter_configs(self.state, &Caller::node(), request).await.map(drop)
    }

    /// DescribeConfigs knows only names. The configs of a re-created topic could compact the only copy of the old one.
    async fn check_source_topic(&self, name: &str, record: &MirroredTopic) -> Result<(), Refusal> {
        let metadata = self.source.metadata(Some(&[name.to_owned()])).await;
        match metadata.and_then(|metadata| metadata.topic(name).map(|topic| topic.id)) {
            Ok(id) if record.source_topic_id.is_none_or(|recorded| id == Some(recorded)) => Ok(()),
            Ok(_) => Err(outdated("it was deleted and created again at the source")),
            Err(error) => Err(outdated(&format!("at the source: {error}"))),
        }
    }
}

fn outdated(what: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidUpdateVersion, what.to_owned())
}
