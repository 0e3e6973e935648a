//! Creates, deletes and restores a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::Deserialize;
use vltava_client::{ClientError, DeleteOptions, NewTopic, TopicId};
use vltava_health::duration_text;
use vltava_health::permissions::Resource;
use vltava_health::shell::CommandLine;
use vltava_model::access::AclOperation;
use vltava_model::configs::ConfigValue;
use vltava_model::configs::table::DELETE_PROTECTION;
use vltava_model::{ErrorCode, topic_name};
use vltava_proto::v1::{DeletedTopic, DescribeClientsRequest, TopicDescription, TopicProducer};

use super::{Change, Report, counted};
use crate::response::ApiError;
use crate::topics::find;

/// Producers, and groups, that a preview names.
const NAMES_MAX: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Creation {
    name: String,
    partitions: Option<NonZeroU32>,
    replication_factor: Option<NonZeroU32>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    name: String,
    /// From the preview.
    topic_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restoration {
    name: String,
    topic_id: String,
    new_name: Option<String>,
}

pub(super) async fn create(change: &Change<'_>, wanted: Creation) -> Result<Report, ApiError> {
    let Creation { name, partitions, replication_factor, configs } = wanted;
    require_create(change, &name).await?;
    let mut line = CommandLine::new("topics create")
        .operand(&name)
        .optional("--partitions", partitions)
        .optional("--replication-factor", replication_factor);
    let mut topic = NewTopic {
        name: name.clone(),
        partition_count: partitions.map_or(0, NonZeroU32::get),
        replication_factor: replication_factor.map_or(0, NonZeroU32::get),
        ..NewTopic::default()
    };
    for (config, value) in configs {
        line = line.option("--config", &format_args!("{config}={value}"));
        let value = (change.session.settings.config_value)(&config, &value);
        topic.configs.insert(config, value);
    }
    let created = change.admin.create_topics(vec![topic], change.is_preview).await?.topics.pop();
    let created = created.ok_or_else(empty_response)?;
    if let Some(error) = created.error {
        return Err(ClientError::from(error).into());
    }
    let stops_with_one_broker =
        created.min_insync_replicas.is_some_and(|needed| needed >= created.replication_factor);
    let warning = "It rejects writes with acks=all while one of its brokers is down: it has no more replicas than \
         min.insync.replicas.";
    Ok(Report {
        summary: format!(
            "{} topic {name} with {} and {} of each.",
            change.verb("Creates", "Created"),
            counted(created.partition_count.into(), "partition"),
            counted(created.replication_factor.into(), "replica"),
        ),
        warnings: stops_with_one_broker.then(|| warning.to_owned()).into_iter().collect(),
        command: change.command(line),
        ..Report::default()
    })
}

pub(super) async fn delete(
    change: &Change<'_>,
    Deletion { name, topic_id }: Deletion,
) -> Result<Report, ApiError> {
    let command = change.command(CommandLine::new("topics delete").operand(&name));
    if !change.is_preview {
        let id = parse_id(&topic_id.unwrap_or_default())?;
        let deleted =
            change.admin.delete_topic_by_id_with(id, DeleteOptions::default().by_hand(true)).await?;
        let deleted = deleted.topics.into_iter().next().ok_or_else(empty_response)?;
        if let Some(error) = deleted.error {
            return Err(ClientError::from(error).into());
        }
        let summary = match deleted.restorable_ms {
            Some(ms) => format!("Deleted topic {name}. It can be restored for {}.", duration_text(ms / 1000)),
            None => format!("Deleted topic {name} permanently."),
        };
        return Ok(Report { summary, command, ..Report::default() });
    }
    change.require(AclOperation::Delete, Resource::Topic(&name)).await?;
    let topic = find(change.session, &name).await?;
    check_deletable(&topic)?;
    let records =
        topic.partitions.iter().map(|at| Some(at.high_watermark?.saturating_sub(at.log_start_offset?)));
    let records =
        records.sum::<Option<u64>>().map_or("all its records".to_owned(), |sum| counted(sum, "record"));
    let (producers, groups) = tokio::join!(producers(change, &name), change.session.groups());
    let groups = groups.map(|groups| groups.of_topic(&name)).map_err(ApiError::from);
    let warnings =
        [usage("Written in the last ten minutes by", producers), usage("Read by the groups", groups)];
    Ok(Report {
        summary: format!(
            "Deletes topic {name} with {} and {records}. It can be restored while the cluster keeps it: \
             a day by default.",
            counted(topic.partitions.len() as u64, "partition")
        ),
        warnings: warnings.into_iter().flatten().collect(),
        command,
        topic_id: TopicId::from_slice(&topic.topic_id).map(|id| id.to_string()),
        ..Report::default()
    })
}

pub(super) async fn restore(change: &Change<'_>, wanted: Restoration) -> Result<Report, ApiError> {
    let Restoration { name, topic_id, new_name } = wanted;
    let id = parse_id(&topic_id)?;
    let new_name = new_name.filter(|new_name| *new_name != name);
    let line = CommandLine::new("topics undelete")
        .operand(&name)
        .option("--id", &id)
        .optional("--as", new_name.as_ref());
    let (partitions, leaderless) = if change.is_preview {
        let topic = restorable(change, &name, id, new_name.as_deref()).await?;
        (topic.partition_count, topic.leaderless_partitions)
    } else {
        let topic = change.admin.undelete_topic(&name, Some(id), new_name.as_deref()).await?;
        (topic.partition_count, topic.leaderless_partitions)
    };
    let waiting = format!("Partitions that are offline until an eligible replica returns: {leaderless}.");
    Ok(Report {
        summary: format!(
            "{} topic {name}{} with {}, its configs and records, and the offsets of its groups. Its retention applies again.",
            change.verb("Restores", "Restored"),
            new_name.map(|new_name| format!(" as {new_name}")).unwrap_or_default(),
            counted(partitions.into(), "partition"),
        ),
        warnings: (leaderless > 0).then_some(waiting).into_iter().collect(),
        command: change.command(line),
        ..Report::default()
    })
}

/// The deleted topic, if the user may restore it under that name.
async fn restorable(
    change: &Change<'_>,
    name: &str,
    id: TopicId,
    new_name: Option<&str>,
) -> Result<DeletedTopic, ApiError> {
    change.require(AclOperation::Delete, Resource::Topic(name)).await?;
    if let Some(new_name) = new_name {
        change.require(AclOperation::Read, Resource::Topic(name)).await?;
        require_create(change, new_name).await?;
        topic_name::validate(new_name).map_err(|error| ApiError::InvalidRequest(error.to_string()))?;
    }
    let kept = change.admin.list_deleted_topics().await?;
    let topic = kept.into_iter().find(|topic| TopicId::from_slice(&topic.topic_id) == Some(id));
    let topic = topic.ok_or_else(|| {
        ApiError::InvalidRequest(format!("Topic {name} has already been restored or purged."))
    })?;
    let is_taken = match new_name {
        Some(new_name) => change.session.topics().await?.iter().any(|topic| topic.name == new_name),
        None => topic.is_name_taken,
    };
    if is_taken {
        let taken = new_name.unwrap_or(name);
        return Err(ApiError::InvalidRequest(format!(
            "Another topic is named {taken}: choose another name."
        )));
    }
    Ok(topic)
}

async fn require_create(change: &Change<'_>, name: &str) -> Result<(), ApiError> {
    // `Create` on the cluster allows any name.
    match change.require(AclOperation::Create, Resource::Cluster).await {
        Ok(()) => Ok(()),
        Err(_) => change.require(AclOperation::Create, Resource::Topic(name)).await,
    }
}

fn parse_id(id: &str) -> Result<TopicId, ApiError> {
    id.parse().map_err(|_| ApiError::InvalidRequest("the change lacks a valid `topic_id`".into()))
}

fn empty_response() -> ClientError {
    ClientError::new(ErrorCode::UnknownServerError, "the response is empty")
}

/// Brokers can't try a deletion out, so the preview knows their reasons.
fn check_deletable(topic: &TopicDescription) -> Result<(), ApiError> {
    let protection = topic.configs.get(DELETE_PROTECTION.name()).map(|value| DELETE_PROTECTION.parse(value));
    let why = if topic.internal {
        "is internal, and can't be deleted"
    } else if protection == Some(Ok(ConfigValue::Boolean(true))) {
        "is protected: clear its config `delete.protection` first"
    } else {
        return Ok(());
    };
    Err(ApiError::InvalidRequest(format!("Topic {} {why}.", topic.name)))
}

async fn producers(change: &Change<'_>, topic: &str) -> Result<BTreeSet<String>, ApiError> {
    change.session.require_cluster().await?;
    let request =
        DescribeClientsRequest { topics: vec![topic.to_owned()], ..DescribeClientsRequest::default() };
    let name = |producer: &TopicProducer| match producer.client_id.as_str() {
        "" => format!("a client at {}", producer.host),
        id => format!("{id} at {}", producer.host),
    };
    Ok(change.session.admin.describe_clients(request).await?.producers.iter().map(name).collect())
}

/// A sentence about those who use a topic; `None` if nobody does.
fn usage(beginning: &str, users: Result<BTreeSet<String>, ApiError>) -> Option<String> {
    let users = match users {
        Ok(users) if users.is_empty() => return None,
        Ok(users) => users,
        Err(error) => return Some(format!("{beginning}: unknown. {error}")),
    };
    let named: Vec<&str> = users.iter().take(NAMES_MAX).map(String::as_str).collect();
    let more = if users.len() > NAMES_MAX {
        format!(" and {} more", users.len() - NAMES_MAX)
    } else {
        String::new()
    };
    Some(format!("{beginning}: {}{more}.", named.join(", ")))
}
