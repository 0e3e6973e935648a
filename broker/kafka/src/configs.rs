//! Describes and alters the configs of topics, brokers, groups and client metrics, under Kafka's names.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use vltava_broker_core::configs::{self as broker_configs, EffectiveConfig};
use vltava_broker_core::requests::{Operation, Resource, TopicRef, admin, authorise, may, target};
use vltava_kafka::messages::alter_configs_request::AlterConfigsRequest;
use vltava_kafka::messages::alter_configs_response::{AlterConfigsResourceResponse, AlterConfigsResponse};
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use vltava_kafka::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use vltava_kafka::messages::incremental_alter_configs_response::{
    self as incremental, IncrementalAlterConfigsResponse,
};
use vltava_kafka::messages::list_config_resources_request::ListConfigResourcesRequest;
use vltava_kafka::messages::list_config_resources_response::{ConfigResource, ListConfigResourcesResponse};
use vltava_metadata::ConfigTarget;
use vltava_model::configs::{self, ConfigKind, ConfigScope};
use vltava_model::{ErrorCode, NodeId, Refusal, topic_name};
use vltava_node::config::PropertyKind;
use vltava_proto::v1::{self, ConfigSource};

use super::context::Context;
use super::{errors, fields, loggers};

/// Kafka's config resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;
const CONFIGURABLE_TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

/// The longest list to append or subtract, in bytes: each item is compared with all others.
const LIST_BYTES_MAX: usize = 1000;

/// Kafka's code for a config's source.
pub fn source(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => 1,
        ConfigSource::Broker => 2,
        ConfigSource::Cluster => 3,
        ConfigSource::File => 4,
        ConfigSource::Default => 5,
        ConfigSource::ClientMetrics => 7,
        ConfigSource::Group => 8,
    }
}

/// Kafka's code for a config's type.
fn kind(kind: PropertyKind) -> i8 {
    const BOOLEAN: i8 = 1;
    const STRING: i8 = 2;
    const INT: i8 = 3;
    const LONG: i8 = 5;
    const DOUBLE: i8 = 6;
    const LIST: i8 = 7;
    const PASSWORD: i8 = 9;
    match kind {
        PropertyKind::Shared(key) => match key.kind {
            ConfigKind::Boolean => BOOLEAN,
            ConfigKind::List(_)
            | ConfigKind::Groups
            | ConfigKind::Items
            | ConfigKind::Racks
            | ConfigKind::Replicas => LIST,
            ConfigKind::Ratio | ConfigKind::Rate { .. } => DOUBLE,
            ConfigKind::Word(_)
            | ConfigKind::RecordFormat
            | ConfigKind::OffsetReset
            | ConfigKind::TopicName
            | ConfigKind::Text => STRING,
            ConfigKind::Integer { max, .. } if max <= i32::MAX.into() => INT,
            ConfigKind::Integer { .. } | ConfigKind::Limit { .. } => LONG,
        },
        PropertyKind::Boolean => BOOLEAN,
        PropertyKind::Integer { max, .. } | PropertyKind::Bytes { max, .. } if max <= i32::MAX.into() => INT,
        PropertyKind::Integer { .. } | PropertyKind::Bytes { .. } | PropertyKind::Millis { .. } => LONG,
        PropertyKind::Text
        | PropertyKind::Identity
        | PropertyKind::Directory
        | PropertyKind::File
        | PropertyKind::Word(_) => STRING,
        PropertyKind::Principals | PropertyKind::MappingRules => STRING,
        PropertyKind::Secret | PropertyKind::Pem => PASSWORD,
        _ => LIST,
    }
}

/// An empty broker name means the default for all brokers.
fn resource(kind: i8, name: &str) -> Result<ConfigTarget, Refusal> {
    match kind {
        TOPIC => Ok(ConfigTarget::Topic(name.into())),
        BROKER if name.is_empty() => Ok(ConfigTarget::Cluster),
        BROKER => {
            let id = name.parse().map_err(|_| invalid(format!("'{name}' is not a broker id")))?;
            Ok(ConfigTarget::Broker(NodeId::new(id)))
        }
        CLIENT_METRICS if name.is_empty() => {
            Err(invalid("the subscription name must not be empty".to_owned()))
        }
        CLIENT_METRICS => Ok(ConfigTarget::ClientMetrics(name.into())),
        GROUP if name.is_empty() => Err(invalid("the group id must not be empty".to_owned())),
        GROUP => Ok(ConfigTarget::Group(name.into())),
        BROKER_LOGGER => {
            Err(invalid("log levels can only be changed with IncrementalAlterConfigs".to_owned()))
        }
        other => Err(invalid(format!("resources of type {other} have no configs"))),
    }
}

fn invalid(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

/// Checks that the resource exists and that the caller may describe its configs.
fn check_visible(context: &Context, target: &ConfigTarget) -> Result<(), Refusal> {
    let caller = &context.caller;
    let operation = Operation::DescribeConfigs;
    match target {
        ConfigTarget::Topic(name) => {
            authorise(caller, operation, &Resource::Topic(name))?;
            topic_name::validate(name)
                .map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, error.to_string()))?;
            let image = context.state.image();
            target::topic(&context.state, &image, caller, operation, TopicRef::named(name)).map(drop)
        }
        ConfigTarget::Group(id) => authorise(caller, operation, &Resource::Group(id)),
        ConfigTarget::Broker(_) | ConfigTarget::Cluster | ConfigTarget::ClientMetrics(_) => {
            authorise(caller, operation, &Resource::Cluster)
        }
    }
}

/// Each resource succeeds or fails independently.
pub async fn describe(context: &Context, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let synonyms = request.include_synonyms;
    let documentation = request.include_documentation;
    let describe = |requested: DescribeConfigsResource| {
        let described = match requested.resource_type {
            BROKER_LOGGER => loggers::describe(context, &requested),
            _ => effective(context, &requested).map(|configs| {
                configs.iter().map(|config| describe_config(config, synonyms, documentation)).collect()
            }),
        };
        let (error_code, error_message) = errors::code_and_message(&described);
        DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
            configs: described.unwrap_or_default(),
        }
    };
    DescribeConfigsResponse {
        results: request.resources.into_iter().map(describe).collect(),
        ..DescribeConfigsResponse::default()
    }
}

fn effective(
    context: &Context,
    requested: &DescribeConfigsResource,
) -> Result<Vec<EffectiveConfig>, Refusal> {
    let state = &context.state;
    let target = resource(requested.resource_type, &requested.resource_name)?;
    check_visible(context, &target)?;
    if let ConfigTarget::Broker(node) = target
        && node != state.node_id
    {
        let message = format!("broker {node} knows its own configs, this is broker {}", state.node_id);
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    let image = state.image();
    let mut configs = broker_configs::effective(&image, &state.options, &target);
    // Cruise Control waits until a throttle that it has deleted is absent.
    configs.retain(|config| {
        let is_throttle = configs::table::COPY_KEYS.iter().any(|key| key.name() == config.name);
        !is_throttle || config.active_layer().source != ConfigSource::Default
    });
    // As in Kafka, an empty list asks for all configs, too.
    if let Some(names) = requested.configuration_keys.as_ref().filter(|names| !names.is_empty()) {
        configs.retain(|config| names.iter().any(|name| name == config.name));
    }
    Ok(configs)
}

fn describe_config(
    config: &EffectiveConfig,
    synonyms: bool,
    documentation: bool,
) -> DescribeConfigsResourceResult {
    let current = config.active_layer();
    DescribeConfigsResourceResult {
        name: config.name.to_owned(),
        value: current.value.clone(),
        read_only: config.is_read_only,
        is_default: matches!(current.source, ConfigSource::Default),
        config_source: source(current.source),
        is_sensitive: current.value.is_none(),
        synonyms: if synonyms { config.layers.iter().map(synonym).collect() } else { Vec::new() },
        config_type: kind(config.kind),
        documentation: documentation.then(|| config.doc.to_owned()),
    }
}

fn synonym(layer: &broker_configs::ConfigLayer) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym {
        name: layer.name.to_owned(),
        value: layer.value.clone(),
        source: source(layer.source),
    }
}

/// The changes to one resource. Authorisation is checked when they are forwarded to the controller.
#[derive(Default)]
struct ConfigChanges {
    set: HashMap<String, String>,
    clear: Vec<String>,
}

/// Of two changes to one config, only the last would take effect.
fn check_distinct<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Refusal> {
    let mut seen = HashSet::new();
    let duplicate = names.find(|name| !seen.insert(*name));
    duplicate
        .map_or(Ok(()), |name| Err(invalid(format!("the request changes config {name:.100} more than once"))))
}

async fn apply(
    context: &Context,
    target: ConfigTarget,
    change: ConfigChanges,
    validate_only: bool,
) -> Result<(), Refusal> {
    let (resource, name) = target.to_proto();
    let target = Some(v1::ConfigTarget { resource: resource.into(), name });
    let forwarded = v1::AlterConfigsRequest { target, set: change.set, clear: change.clear, validate_only };
    admin::alter_configs(&context.state, &context.caller, forwarded).await.map(drop)
}

/// Replaces all configs of each resource: those that the request does not name are cleared.
pub async fn alter(context: &Context, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    for requested in request.resources {
        let altered = async {
            let target = resource(requested.resource_type, &requested.resource_name)?;
            check_distinct(requested.configs.iter().map(|config| &config.name))?;
            let mut change = ConfigChanges::default();
            for config in requested.configs {
                let null = || invalid(format!("config {} has no value", config.name));
                change.set.insert(config.name.clone(), config.value.ok_or_else(null)?);
            }
            let image = context.state.image();
            let before = image.configs().of(&target).map(|(name, _)| name.to_owned());
            change.clear = before.filter(|name| !change.set.contains_key(name)).collect();
            apply(context, target, change, request.validate_only).await
        };
        let (error_code, error_message) = errors::code_and_message(&altered.await);
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
        });
    }
    AlterConfigsResponse { responses, ..AlterConfigsResponse::default() }
}

/// Whether this is no topic config, so that clearing it changes nothing. Kafka accepts any name there, and
/// MirrorMaker clears every config that has its default at the source, including those that only Kafka's
/// topics have.
fn is_unknown(target: &ConfigTarget, name: &str) -> bool {
    matches!(target, ConfigTarget::Topic(_)) && configs::find(ConfigScope::Topic, name).is_err()
}

/// Sets, deletes, appends to and subtracts from single configs.
pub async fn alter_incrementally(
    context: &Context,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    for requested in request.resources {
        let altered = async {
            if requested.resource_type == BROKER_LOGGER {
                return loggers::alter(
                    context,
                    &requested.resource_name,
                    &requested.configs,
                    request.validate_only,
                );
            }
            let target = resource(requested.resource_type, &requested.resource_name)?;
            check_distinct(requested.configs.iter().map(|config| &config.name))?;
            let mut change = ConfigChanges::default();
            for config in requested.configs {
                match (config.config_operation, config.value) {
                    (0, Some(value)) => {
                        change.set.insert(config.name, value);
                    }
                    (1, _) if is_unknown(&target, &config.name) => {}
                    (1, _) => change.clear.push(config.name),
                    (2 | 3, Some(value)) => alter_list(
                        context,
                        &target,
                        &mut change,
                        (config.name, value, config.config_operation),
                    )?,
                    (0..=3, None) => return Err(invalid(format!("config {} has no value", config.name))),
                    (other, _) => {
                        let message = format!("operation {other} on config {} is unknown", config.name);
                        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
                    }
                }
            }
            apply(context, target, change, request.validate_only).await
        };
        let (error_code, error_message) = errors::code_and_message(&altered.await);
        responses.push(incremental::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
        });
    }
    IncrementalAlterConfigsResponse { responses, ..IncrementalAlterConfigsResponse::default() }
}

/// Appends items to a list (operation 2) or subtracts them (3).
fn alter_list(
    context: &Context,
    target: &ConfigTarget,
    change: &mut ConfigChanges,
    (name, value, operation): (String, String, i8),
) -> Result<(), Refusal> {
    let image = context.state.image();
    let configs = broker_configs::effective(&image, &context.state.options, target);
    let known = configs.iter().find(|config| config.name == name && kind(config.kind) == 7);
    let Some(known) = known else {
        let message = format!("config {name} is not a list: it supports neither append nor subtract");
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    };
    if value.len() > LIST_BYTES_MAX {
        let message = format!(
            "a list of {} bytes for config {name}, at most {LIST_BYTES_MAX} are allowed",
            value.len()
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    let mut items: Vec<&str> = known
        .active_layer()
        .value
        .iter()
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .collect();
    for item in value.split(',').map(str::trim) {
        items.retain(|known| *known != item);
        if operation == 2 {
            items.push(item);
        }
    }
    let items = items.join(",");
    change.set.insert(name, items);
    Ok(())
}

/// Lists the resources that have configs.
pub async fn list_resources(
    context: &Context,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if let Err(refusal) = authorise(&context.caller, Operation::DescribeConfigs, &Resource::Cluster) {
        let error_code = errors::code(&refusal);
        return ListConfigResourcesResponse { error_code, ..ListConfigResourcesResponse::default() };
    }
    // Version 0 asks only for client metrics resources.
    let requested = match request.resource_types {
        _ if context.version == 0 => vec![CLIENT_METRICS],
        types if types.is_empty() => CONFIGURABLE_TYPES.to_vec(),
        types => types,
    };
    if let Some(unknown) = requested.iter().find(|kind| !CONFIGURABLE_TYPES.contains(*kind)) {
        tracing::debug!(resource = unknown, "a Kafka client asks for resources of an unknown type");
        let error_code = ErrorCode::UnsupportedVersion.number();
        return ListConfigResourcesResponse { error_code, ..ListConfigResourcesResponse::default() };
    }
    let image = context.state.image();
    let mut config_resources = Vec::new();
    if requested.contains(&TOPIC) {
        let may_see = |name: &str| may(&context.caller, Operation::DescribeConfigs, &Resource::Topic(name));
        let topics = image.topics().filter(|topic| may_see(&topic.name));
        config_resources.extend(
            topics
                .map(|topic| ConfigResource { resource_name: topic.name.to_string(), resource_type: TOPIC }),
        );
    }
    for resource_type in [BROKER, BROKER_LOGGER].into_iter().filter(|kind| requested.contains(kind)) {
        config_resources.extend(image.brokers().map(|broker| ConfigResource {
            resource_name: fields::node_id(broker.node_id).to_string(),
            resource_type,
        }));
    }
    if requested.contains(&CLIENT_METRICS) {
        config_resources.extend(image.configs().subscriptions().map(|target| ConfigResource {
            resource_name: target.to_proto().1,
            resource_type: CLIENT_METRICS,
        }));
    }
    if requested.contains(&GROUP) {
        // Only groups that have a config set.
        let groups = image.configs().targets().filter_map(|target| match target {
            ConfigTarget::Group(id) => Some(id),
            ConfigTarget::Topic(_)
            | ConfigTarget::Broker(_)
            | ConfigTarget::Cluster
            | ConfigTarget::ClientMetrics(_) => None,
        });
        let may_see = |id: &&Arc<str>| may(&context.caller, Operation::DescribeConfigs, &Resource::Group(id));
        config_resources.extend(
            groups
                .filter(may_see)
                .map(|id| ConfigResource { resource_name: id.to_string(), resource_type: GROUP }),
        );
    }
    ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clearing_an_unknown_topic_config_is_ignored() {
        let topic = ConfigTarget::Topic("orders".into());
        assert!(is_unknown(&topic, "tier.enable") && is_unknown(&topic, "log.retention.ms"));
        assert!(!is_unknown(&topic, "retention.ms") && !is_unknown(&ConfigTarget::Cluster, "retention.ms"));
    }
}
