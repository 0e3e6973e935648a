//! Describes a cluster without its records and groups. Whoever may not see a part of it gets nothing: an incomplete
//! backup must not look whole.

use std::collections::{BTreeSet, HashMap};

use vltava_broker_core::configs;
use vltava_broker_core::options::BrokerOptions;
use vltava_broker_core::requests::visibility::authorise_unnamed;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, target};
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_queues::schedules::{Schedules, records, state_host, state_requests};
use vltava_metadata::access::{acl_to_proto, credential_to_proto, quota_to_proto};
use vltava_metadata::{ConfigTarget, Image, TopicImage};
use vltava_model::configs::table::{CLEANUP_POLICY, KEYS, RESTORE_SOURCE, RETENTION_BYTES, RETENTION_MS};
use vltava_model::configs::{RestoreSource, TopicConfig};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{
    Catalog, CatalogPartition, CatalogTopic, ConfigRecord, ExportCatalogRequest, ExportCatalogResponse,
};

use super::invalid;

pub async fn export(
    schedules: &Schedules,
    caller: &Caller,
    request: ExportCatalogRequest,
) -> Result<ExportCatalogResponse, Refusal> {
    let state = &schedules.state;
    state.read_index.catch_up().await;
    let image = state.image();
    state.check_current(&image)?;
    let is_restoring = |topic: &TopicImage| state.topic_config(topic.id).is_restoring;
    let mut catalog = Catalog::default();
    let mut wanted = Vec::new();
    if request.topics.is_empty() {
        catalog = cluster_settings(&image, caller, request.with_passwords)?;
        for topic in image.stored_topics().filter(|topic| !topic.is_internal) {
            // Schemas are exported separately, so that a restore can merge them.
            if image.is_schema_registry_topic(topic) {
                continue;
            }
            match topic.is_deleted() || is_restoring(topic) {
                true => catalog.omitted_topic_ids.push(topic.id.to_wire()),
                false => wanted.push(TopicRef::with_id(topic.id)),
            }
        }
    }
    wanted.extend(BTreeSet::from_iter(&request.topics).into_iter().map(|name| TopicRef::named(name)));
    for topic in wanted {
        let topic = target::topic(state, &image, caller, Operation::DescribeConfigs, topic)?;
        if topic.is_internal {
            return Err(invalid(format!(
                "topic '{}' is internal: the positions of groups are saved with their topics",
                topic.name
            )));
        }
        if image.schema_registry_owner(topic).is_some() {
            return Err(invalid(format!(
                "topic '{}' stores the schema registry, which every backup includes: leave it out",
                topic.name
            )));
        }
        if is_restoring(topic) {
            return Err(Refusal::new(
                ErrorCode::PolicyViolation,
                format!(
                    "topic '{}' is only partly restored: wait for `vltava backup restore` to end or run it again, then repeat this command",
                    topic.name
                ),
            ));
        }
        catalog.topics.push(describe(schedules, &image, topic).await?);
    }
    catalog.topic_defaults = topic_defaults(&image, &state.options);
    Ok(ExportCatalogResponse {
        cluster_id: state.cluster_id().to_wire(),
        catalog: Some(catalog),
        group_partitions: OFFSETS.find(&image).map_or(0, |topic| topic.partition_count()),
    })
}

/// Includes the values from this broker's config file, which is not part of a backup.
fn topic_defaults(image: &Image, options: &BrokerOptions) -> HashMap<String, String> {
    let effective = configs::effective(image, options, &ConfigTarget::Broker(options.node_id));
    KEYS.iter()
        .filter_map(|key| {
            let config = effective.iter().find(|config| config.name == key.cluster_name)?;
            Some((key.topic_name?.to_owned(), config.active_layer().value.clone()?))
        })
        .collect()
}

/// The configs of single brokers are left out: other brokers may have their ids.
fn cluster_settings(image: &Image, caller: &Caller, with_passwords: bool) -> Result<Catalog, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    authorise(caller, Operation::DescribeConfigs, &Resource::Cluster)?;
    let access = image.access();
    let users: BTreeSet<&str> = access.users().map(|(name, _)| name).collect();
    let mut catalog = Catalog {
        acls: access.acls().map(acl_to_proto).collect(),
        quotas: access
            .quotas()
            .map(|(entity, key, value)| quota_to_proto(entity, key, Some(value)))
            .collect(),
        users: users.into_iter().map(str::to_owned).collect(),
        ..Catalog::default()
    };
    if with_passwords {
        // That lets a user set every password anyway.
        authorise(caller, Operation::Alter, &Resource::Cluster)?;
        catalog.credentials =
            access.users().map(|(name, credential)| credential_to_proto(name, credential)).collect();
    }
    for target in image.configs().targets() {
        match target {
            ConfigTarget::Cluster | ConfigTarget::ClientMetrics(_) => {}
            ConfigTarget::Group(id) => {
                let alias = "a group with configs, which the audit log names";
                authorise_unnamed(caller, Operation::DescribeConfigs, &Resource::Group(id), alias)?;
            }
            ConfigTarget::Topic(_) | ConfigTarget::Broker(_) => continue,
        }
        let (resource, resource_name) = target.to_proto();
        catalog.configs.extend(image.configs().of(target).map(|(name, value)| ConfigRecord {
            resource: resource.into(),
            resource_name: resource_name.clone(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        }));
    }
    Ok(catalog)
}

async fn describe(schedules: &Schedules, image: &Image, topic: &TopicImage) -> Result<CatalogTopic, Refusal> {
    let config = schedules.state.topic_config(topic.id);
    let target = ConfigTarget::Topic(topic.name.clone());
    let mut configs: HashMap<_, _> =
        image.configs().of(&target).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    // Mirrored dead letters name their records by the source's topic ids, which a restored topic must know too.
    let other_ids: Vec<_> = image.mirrors().topic(topic.id).iter().flat_map(|it| it.other_ids()).collect();
    let mut origin = config.restore_source.clone();
    for id in other_ids.into_iter().rev() {
        origin = Some(RestoreSource::new("mirror", id, origin.as_ref()));
    }
    configs.extend(origin.map(|origin| (RESTORE_SOURCE.name().to_owned(), origin.to_string())));
    let has_schedule = config.delivery.is_some() && state_host::TOPIC.find(image).is_some();
    let mut partitions = Vec::new();
    for (index, _) in topic.partitions() {
        let mut partition = CatalogPartition::default();
        if let Some(progress) = image.tiers().progress(topic.topic_partition(index)) {
            partition.tier_manifest = progress.manifest.number;
            partition.tier_end_offset = progress.manifest.end.get();
            partition.lost_below = image.tiers().lost_below(topic.topic_partition(index)).get();
        }
        if has_schedule {
            let (_, state) = state_requests::load(schedules, topic.topic_partition(index), None).await?;
            partition.schedule = Some(records::to_proto(&state));
        }
        partitions.push(partition);
    }
    Ok(CatalogTopic {
        name: topic.name.to_string(),
        topic_id: topic.id.to_wire(),
        replication_factor: topic.inheritable_replication_factor(),
        defaults: deleting_configs(&config).filter(|(name, _)| !configs.contains_key(name)).collect(),
        configs,
        is_cleaned: config.cleanup.compact || config.delivery.is_some(),
        partitions,
    })
}

fn deleting_configs(config: &TopicConfig) -> impl Iterator<Item = (String, String)> {
    let limit = |limit: Option<u64>| limit.map_or_else(|| "-1".to_owned(), |it| it.to_string());
    let policy = match (config.cleanup.compact, config.cleanup.delete) {
        (true, true) => "compact,delete",
        (true, false) => "compact",
        (false, _) => "delete",
    };
    let values = [
        (&CLEANUP_POLICY, policy.to_owned()),
        (&RETENTION_MS, limit(config.retention_ms)),
        (&RETENTION_BYTES, limit(config.retention_bytes)),
    ];
    values.into_iter().map(|(key, value)| (key.name().to_owned(), value))
}
