//! Sets and clears configs of one resource, all or nothing, with the resulting partition changes.
//!
//! A smaller `min.insync.replicas` or `min.insync.racks` lets a leader commit with fewer replicas, so ELRs
//! that grew under the larger value are cleared before it is recorded.
//! An unclean election that becomes allowed happens at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::{ConfigTarget, PartitionImage, TopicImage, record};
use vltava_model::configs::{self, ClusterConfig, ConfigScope, TopicConfig, table};
use vltava_model::{ErrorCode, Level, NodeId};
use vltava_proto::v1::{AlterConfigsRequest, AlterConfigsResponse, ConfigResource, MetadataRecord};
use vltava_security::principal::KerberosRules;
use vltava_telemetry::subscription::{NAME_BYTES_MAX, SUBSCRIPTIONS_MAX, Subscription};

use super::topic_rules::TopicRules;
use super::{
    Decision, Refusal, View, dead_letter_rules, delivery_rules, rack_rules, takeover, tiering_rules,
};
use crate::election_rules::UncleanElection;

/// The longest group id, in bytes: the longest string of Kafka's protocol.
const MAX_GROUP_BYTES: usize = i16::MAX as usize;

/// The most brokers that one request can change. The rest of a longer list is refused as an invalid id.
const MAX_BROKERS: usize = 1_000;

/// Sets and clears configs.
///
/// # Errors
/// INVALID_REQUEST for a malformed target or a name that is both set and cleared; UNKNOWN_TOPIC_OR_PARTITION
/// and RESOURCE_NOT_FOUND for a target that does not exist; INVALID_CONFIG for unknown names and illegal
/// values.
pub fn decide(view: &View, request: &AlterConfigsRequest) -> Result<Decision<AlterConfigsResponse>, Refusal> {
    let target = request.target.clone().unwrap_or_default();
    // Several brokers change in one entry, so that no election sees half of a rack drained.
    let names: Vec<&str> = match target.resource() {
        ConfigResource::Broker => target.name.splitn(MAX_BROKERS, ',').collect(),
        _ => vec![target.name.as_str()],
    };
    let mut targets = BTreeMap::new();
    for name in names {
        let (target, scope) = read_target(view, target.resource, name)?;
        targets.insert(target, scope);
    }
    let mut decision = Decision { records: Vec::new(), response: AlterConfigsResponse::default() };
    for (target, scope) in targets {
        decision.records.extend(alter(view, request, target, scope)?);
    }
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

fn alter(
    view: &View,
    request: &AlterConfigsRequest,
    target: ConfigTarget,
    scope: Option<ConfigScope>,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let mut changes: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    for (name, value) in &request.set {
        match scope {
            Some(scope) => check_value(view, scope, name, value)?,
            None => Subscription::default().set(name, Some(value))?,
        }
        changes.insert(name, Some(value.trim()));
    }
    for name in &request.clear {
        match scope {
            Some(scope) => {
                configs::find(scope, name).map(drop).map_err(|error| invalid(error.to_string()))?
            }
            None => Subscription::default().set(name, None)?,
        }
        if changes.insert(name, None).is_some_and(|set| set.is_some()) {
            let what = format!("config {name} is both set and cleared");
            return Err(Refusal::new(ErrorCode::InvalidRequest, what));
        }
    }
    if target == ConfigTarget::Cluster {
        check_consistency(view, &changes)?;
    }
    let default_policy = table::CLEANUP_POLICY.cluster_name;
    if let Some(policy) =
        changes.get(default_policy).and_then(|set| set.or(view.settings.in_file(default_policy)))
    {
        tiering_rules::check_default_policy(view, policy)?;
        dead_letter_rules::check_default_policy(view, policy)?;
    }
    let known = view.image.configs();
    let is_changed = |key: &configs::ConfigKey| changes.contains_key(key.name());
    if let ConfigTarget::Topic(topic) = &target {
        let own = |name: &str| changes.get(name).copied().unwrap_or_else(|| known.value(&target, name));
        super::schema_topic_rules::check_configs(topic, own)?;
        if is_changed(&table::DELIVER_TO) || is_changed(&table::CLEANUP_POLICY) {
            delivery_rules::check(view, topic, own, &BTreeMap::new())?;
        }
        tiering_rules::check(view, topic, own)?;
        dead_letter_rules::check(view, topic, own)?;
    }
    changes.retain(|name, value| known.value(&target, name) != *value);
    if let ConfigTarget::Topic(name) = &target
        && view.image.topic_named(name).is_some_and(|topic| topic.is_internal)
    {
        check_internal(view, &target, name, &mut changes)?;
    }
    if let Some(value) = changes.get(table::MIN_INSYNC_RACKS.name()) {
        rack_rules::check_config(view, &target, *value)?;
    }
    let mut records = Vec::new();
    if !request.validate_only && !changes.is_empty() {
        records = records_for(view, &target, &changes);
        if let ConfigTarget::Topic(name) = &target
            && let Some(topic) = view.image.topic_named(name)
            && changes.get(table::RESTORE_IN_PROGRESS.name()) == Some(&None)
            // Other records have used the next partition epochs. No request of a restore causes any.
            && records.len() == changes.len()
        {
            records.extend(takeover::leader_epochs(view, topic));
        }
    }
    Ok(records)
}

/// The configs of internal topics that may be changed.
const INTERNAL_TOPIC_CONFIGS: &[&configs::ConfigKey] = &[
    &table::SEGMENT_BYTES,
    &table::LEADER_REPLICATION_THROTTLED_REPLICAS,
    &table::FOLLOWER_REPLICATION_THROTTLED_REPLICAS,
];

/// Refuses changes to an internal topic that could lose offsets or transactions. A change to the value
/// already in effect is dropped, so that all configs of such a topic in Kafka can be set at once.
fn check_internal(
    view: &View,
    target: &ConfigTarget,
    topic: &str,
    changes: &mut BTreeMap<&str, Option<&str>>,
) -> Result<(), Refusal> {
    let effective_value = |key: &configs::ConfigKey, name: &str| {
        let set = view.image.configs();
        let of_cluster = set.value(&ConfigTarget::Cluster, key.cluster_name);
        let value =
            set.value(target, name).or(of_cluster).or_else(|| view.settings.in_file(key.cluster_name));
        key.parse(value.unwrap_or(key.default))
    };
    let mut refused = Vec::new();
    changes.retain(|name, value| {
        let Ok(key) = configs::find(ConfigScope::Topic, name) else { return true };
        if !key.has_effect || INTERNAL_TOPIC_CONFIGS.contains(&key) {
            return true;
        }
        // Parsed values do not tell two lists of racks apart.
        let lists_racks = key.kind == configs::ConfigKind::Racks && *value != Some("");
        if lists_racks || value.is_none_or(|value| key.parse(value) != effective_value(key, name)) {
            refused.push(*name);
        }
        false
    });
    if refused.is_empty() {
        return Ok(());
    }
    let allowed: Vec<&str> = INTERNAL_TOPIC_CONFIGS.iter().map(|key| key.name()).collect();
    let what = format!(
        "{} can't be changed: {topic} is an internal topic, and the change could lose offsets or \
         transactions. Leave it out: only {} can be changed",
        refused.join(", "),
        allowed.join(", ")
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, what))
}

/// Refuses changes that make the cluster's configs inconsistent with each other.
fn check_consistency(view: &View, changes: &BTreeMap<&str, Option<&str>>) -> Result<(), Refusal> {
    let known = |name: &str| view.image.configs().value(&ConfigTarget::Cluster, name);
    let of_cluster = |name: &str| changes.get(name).copied().unwrap_or_else(|| known(name));
    let of_file = |name: &str| view.settings.in_file(name);
    let after =
        ClusterConfig::resolve(&[&of_cluster, &of_file]).map_err(|error| invalid(error.to_string()))?;
    match after.check() {
        // An inconsistency that existed before must not block an unrelated change.
        Err(error) if view.cluster_config().check().is_ok() => Err(invalid(error.to_string())),
        _ => Ok(()),
    }
}

/// Checks a name and a value that are to be recorded.
pub(super) fn check_value(view: &View, scope: ConfigScope, name: &str, value: &str) -> Result<(), Refusal> {
    let key = configs::find(scope, name).map_err(|error| invalid(error.to_string()))?;
    key.parse_on(scope, value).map_err(|error| invalid(error.to_string()))?;
    let max_bytes = key.kind.max_bytes();
    if value.trim().len() > max_bytes {
        return Err(invalid(format!("the value of {name} is longer than {max_bytes} bytes")));
    }
    let value = value.trim();
    if is_name_of(&table::KERBEROS_PRINCIPAL_RULES, name) {
        value.parse::<KerberosRules>().map_err(|error| invalid(format!("{name}: {error}")))?;
    }
    let leader_acks = &table::UNSAFE_LEADER_ACKS_ENABLE;
    // Release 0.6.0 would fall back to the defaults for all configs of such a topic, including those that retain records.
    if is_name_of(leader_acks, name)
        && value != leader_acks.default
        && view.image.level() < Level::LEADER_ACKS_CONFIG
    {
        let what = format!(
            "{name} can't be set to {value} until the upgrade is finalized: run `vltava upgrade \
                 finalize`"
        );
        return Err(invalid(what));
    }
    Ok(())
}

fn invalid(what: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, what)
}

/// A subscription to client metrics has no scope: its configs are defined in `vltava_telemetry`.
fn read_target(
    view: &View,
    resource: i32,
    name: &str,
) -> Result<(ConfigTarget, Option<ConfigScope>), Refusal> {
    let target = ConfigTarget::from_proto(resource, name)
        .map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))?;
    match &target {
        ConfigTarget::Topic(name) if view.image.topic_named(name).is_none() => {
            Err(Refusal::unknown_topic(name))
        }
        // A decommissioned broker is not registered, but has a config that keeps it out.
        ConfigTarget::Broker(node)
            if view.image.broker(*node).is_none() && view.image.configs().of(&target).next().is_none() =>
        {
            Err(Refusal::new(
                ErrorCode::ResourceNotFound,
                format!("broker {node} is not registered: start it once before setting its configs"),
            ))
        }
        ConfigTarget::Topic(_) => Ok((target, Some(ConfigScope::Topic))),
        ConfigTarget::Broker(_) => Ok((target, Some(ConfigScope::Broker))),
        ConfigTarget::Cluster => Ok((target, Some(ConfigScope::Cluster))),
        ConfigTarget::Group(id) if id.len() > MAX_GROUP_BYTES => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("a group id can have at most {MAX_GROUP_BYTES} bytes"),
        )),
        // Only its coordinator knows whether the group exists, and it may be created later.
        ConfigTarget::Group(_) => Ok((target, Some(ConfigScope::Group))),
        ConfigTarget::ClientMetrics(_) => check_subscription(view, &target, name).map(|()| (target, None)),
    }
}

fn check_subscription(view: &View, target: &ConfigTarget, name: &str) -> Result<(), Refusal> {
    if name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        let what = format!(
            "a subscription's name can have at most {NAME_BYTES_MAX} bytes, and no control characters"
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, what));
    }
    if view.image.configs().subscriptions().filter(|other| *other != target).count() >= SUBSCRIPTIONS_MAX {
        return Err(invalid(format!(
            "a cluster can have at most {SUBSCRIPTIONS_MAX} subscriptions: delete one first"
        )));
    }
    Ok(())
}

/// All records, in order: partition changes that must precede the configs, the configs, and partition changes
/// that they allow.
fn records_for(
    view: &View,
    target: &ConfigTarget,
    changes: &BTreeMap<&str, Option<&str>>,
) -> Vec<MetadataRecord> {
    let values = changes.iter().map(|(name, value)| record::config(target, name, *value));
    let election_keys =
        [&table::MIN_INSYNC_REPLICAS, &table::MIN_INSYNC_RACKS, &table::UNCLEAN_LEADER_ELECTION_ENABLE];
    let affects_elections = election_keys.iter().any(|key| changes.keys().any(|name| is_name_of(key, name)));
    let affected: Vec<&Arc<TopicImage>> = match target {
        _ if !affects_elections => Vec::new(),
        ConfigTarget::Topic(name) => view.image.topic_named(name).into_iter().collect(),
        ConfigTarget::Cluster => view.image.stored_topics().collect(),
        ConfigTarget::Broker(_) | ConfigTarget::Group(_) | ConfigTarget::ClientMetrics(_) => Vec::new(),
    };
    let mut first = Vec::new();
    let mut then = Vec::new();
    for topic in affected {
        let before = TopicRules::of(view, topic);
        let Some(after) = rules_after(view, topic, target, changes) else { continue };
        let shrinks = after.min_insync_replicas < before.min_insync_replicas
            || after.min_insync_racks < before.min_insync_racks;
        let allows_unclean =
            after.unclean == UncleanElection::Allowed && before.unclean == UncleanElection::Forbidden;
        if !shrinks && !allows_unclean {
            continue;
        }
        for (index, image) in topic.partitions() {
            let may_lead = |node: NodeId| view.may_lead(node, image);
            let change = |before| view.change(before, after.elections(), &may_lead);
            let record = |changed: &PartitionImage| record::partition(topic.topic_partition(index), changed);
            let changed = change(image).keeping_replicas().build();
            // An election that the new value allows must not come before it; all else must not come after it.
            match &changed {
                Some(changed) if changed.leader != image.leader => then.push(record(changed)),
                Some(changed) => first.push(record(changed)),
                None => {}
            }
            // A cancelled reassignment may have waited for more in-sync replicas than are needed now.
            let kept = changed.as_ref().unwrap_or(image);
            if kept.is_reassigning() {
                then.extend(change(kept).build().map(|ended| record(&ended)));
            }
        }
    }
    first.into_iter().chain(values).chain(then).collect()
}

fn is_name_of(key: &configs::ConfigKey, name: &str) -> bool {
    key.topic_name == Some(name) || key.cluster_name == name
}

/// A topic's rules after the changes; `None` if this version can't read its configs.
fn rules_after<'a>(
    view: &View<'a>,
    topic: &'a TopicImage,
    target: &ConfigTarget,
    changes: &BTreeMap<&str, Option<&str>>,
) -> Option<TopicRules<'a>> {
    let own = ConfigTarget::Topic(topic.name.clone());
    let layer = |of: &ConfigTarget, name: &str| match changes.get(name) {
        Some(changed) if of == target => *changed,
        _ => view.image.configs().value(of, name),
    };
    let of_topic = |name: &str| match topic.is_deleted() {
        true => view.image.own_config(topic, name),
        false => layer(&own, name),
    };
    let of_cluster = |name: &str| layer(&ConfigTarget::Cluster, name);
    let of_file = |name: &str| view.settings.in_file(name);
    let config = TopicConfig::resolve(&of_topic, &[&of_cluster, &of_file]).ok()?;
    Some(TopicRules::from_config(&config, view.image.preferred_racks(topic)))
}
