//! The stand-in for `kafka-topics`. Scripts parse its output, which therefore has Kafka's format.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::{ArgGroup, Args};
use tokio::time::{Instant, sleep};
use vltava_kafka::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use vltava_kafka::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_kafka::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use vltava_kafka::messages::metadata_response::MetadataResponseTopic;
use vltava_kafka_client::Configs;
use vltava_model::{ErrorCode, topic_name};

use super::connection::{Connection, ConnectionArgs, check, describe, metadata_request};
use crate::exit::{CliError, CliResult};
use crate::output::write_out;
use crate::text::{self, one_line};

const REQUEST_TIMEOUT_MS: i32 = 25_000;
/// Kafka's tool takes seconds to start, in which the other brokers of a new cluster register. This one has to wait.
const BROKERS_WAIT: Duration = Duration::from_secs(10);
const BROKERS_POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct TopicsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List the topics
    #[arg(long, group = "action")]
    list: bool,
    /// Print the configs and partitions of one topic, or of all
    #[arg(long, group = "action")]
    describe: bool,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Add partitions to a topic
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete a topic
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// The topic's name, not a pattern
    #[arg(long, value_parser = literal_name)]
    topic: Option<String>,
    /// Number of partitions
    #[arg(long, allow_negative_numbers = true, conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// Replicas per partition of a new topic
    #[arg(long, allow_negative_numbers = true, conflicts_with_all = ["list", "describe", "alter", "delete"])]
    replication_factor: Option<i16>,
    /// Config of a new topic (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = text::pair)]
    #[arg(conflicts_with_all = ["list", "describe", "alter", "delete"])]
    config: Vec<(String, String)>,
    /// Succeed if the topic to create exists
    #[arg(long)]
    if_not_exists: bool,
    /// Succeed if the topic to describe, alter or delete does not exist
    #[arg(long)]
    if_exists: bool,
    /// Leave out internal topics
    #[arg(long)]
    exclude_internal: bool,
}

/// Also refuses the regular expressions that Kafka's tool accepts.
pub fn literal_name(name: &str) -> Result<String, String> {
    topic_name::validate(name).map(|()| name.to_owned()).map_err(|error| error.to_string())
}

pub async fn run(args: TopicsArgs) -> CliResult {
    let connection = Connection::new(&args.connection, &[], &[])?;
    connection.brokers().await?;
    let name = args.topic.as_deref().unwrap_or_default();
    if args.create {
        return create(&connection, name, &args).await;
    }
    let topics = find_topics(&connection, &args).await?;
    if args.list {
        let names = topics.iter().filter_map(|topic| topic.name.as_deref());
        write_out(names.map(|name| one_line(name) + "\n").collect::<String>().as_bytes())
    } else if topics.is_empty() && args.topic.is_some() {
        let error = CliError::failed(format!("Topic '{name}' does not exist as expected"));
        if args.if_exists { Ok(()) } else { Err(error) }
    } else if args.delete {
        delete(&connection, name).await
    } else if let Some(count) = args.partitions {
        add_partitions(&connection, name, count).await
    } else {
        print_descriptions(&connection, topics).await
    }
}

/// The topics that the options select, sorted by name.
async fn find_topics(connection: &Connection, args: &TopicsArgs) -> CliResult<Vec<MetadataResponseTopic>> {
    let request = metadata_request(args.topic.as_deref());
    let attempt = || async {
        let mut topics = connection.cluster.call_any(&request).await?.topics;
        topics.retain(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.number());
        topics.retain(|topic| !(args.exclude_internal && topic.is_internal));
        for topic in &topics {
            check(topic.error_code, topic.name.as_deref().unwrap_or_default(), None)?;
        }
        topics.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(topics)
    };
    connection.retry(attempt).await
}

async fn create(connection: &Connection, name: &str, args: &TopicsArgs) -> CliResult {
    let configs = args.config.iter().map(|(name, value)| CreatableTopicConfig {
        name: name.trim().into(),
        value: Some(value.trim().into()),
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: args.partitions.unwrap_or(-1),
        replication_factor: args.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs: configs.collect(),
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: REQUEST_TIMEOUT_MS, validate_only: false };
    let attempt = || async {
        let results = connection.cluster.call_any(&request).await?.topics;
        match results.iter().try_for_each(|it| check(it.error_code, name, it.error_message.as_deref())) {
            Err(error) if error.is_retriable() => Err(error),
            outcome => Ok(outcome),
        }
    };
    let deadline = Instant::now() + BROKERS_WAIT;
    loop {
        let Err(error) = connection.retry(attempt).await? else {
            return write_out(format!("Created topic {name}.\n").as_bytes());
        };
        match error.code() {
            Some(ErrorCode::InvalidReplicationFactor) if Instant::now() < deadline => {
                sleep(BROKERS_POLL).await
            }
            Some(ErrorCode::TopicAlreadyExists) if args.if_not_exists => return Ok(()),
            Some(ErrorCode::TopicAlreadyExists) => {
                return Err(CliError::failed(format!("Topic '{name}' already exists.")));
            }
            _ => return Err(CliError::failed(describe(&error))),
        }
    }
}

async fn delete(connection: &Connection, name: &str) -> CliResult {
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: Some(name.to_owned()), ..Default::default() }],
        topic_names: vec![name.to_owned()],
        timeout_ms: REQUEST_TIMEOUT_MS,
    };
    let attempt = || async {
        let mut results = connection.cluster.call_any(&request).await?.responses;
        // The topic existed, so an earlier attempt has deleted it.
        results.retain(|it| it.error_code != ErrorCode::UnknownTopicOrPartition.number());
        results.iter().try_for_each(|it| check(it.error_code, name, it.error_message.as_deref()))
    };
    connection.retry(attempt).await
}

async fn add_partitions(connection: &Connection, name: &str, count: i32) -> CliResult {
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic { name: name.to_owned(), count, assignments: None }],
        timeout_ms: REQUEST_TIMEOUT_MS,
        validate_only: false,
    };
    let attempt = || async {
        let results = connection.cluster.call_any(&request).await?.results;
        results.iter().try_for_each(|it| check(it.error_code, name, it.error_message.as_deref()))
    };
    connection.retry(attempt).await
}

async fn print_descriptions(connection: &Connection, topics: Vec<MetadataResponseTopic>) -> CliResult {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone().unwrap_or_default()).collect();
    let attempt = || async {
        let configs = connection.cluster.topic_configs(&names).await?;
        configs.into_values().collect::<Result<Vec<_>, _>>()
    };
    // Both lists are sorted by name.
    for (topic, configs) in topics.into_iter().zip(connection.retry(attempt).await?) {
        write_out(description(topic, &configs).as_bytes())?;
    }
    Ok(())
}

fn description(mut topic: MetadataResponseTopic, configs: &Configs) -> String {
    let name = one_line(topic.name.as_deref().unwrap_or_default());
    let configs = configs.iter().filter(|(_, config)| config.is_explicit);
    let configs: Vec<_> = configs.map(|(name, config)| format!("{name}={}", config.value)).collect();
    topic.partitions.sort_by_key(|partition| partition.partition_index);
    let heading = format!(
        "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}\n",
        BASE64_URL_SAFE_NO_PAD.encode(topic.topic_id),
        topic.partitions.len(),
        topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len()),
        one_line(&configs.join(",")),
    );
    let partitions = topic.partitions.iter().map(|partition| {
        let leader =
            if partition.leader_id < 0 { "none".to_owned() } else { partition.leader_id.to_string() };
        format!(
            "\tTopic: {name}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}\n",
            partition.partition_index,
            node_list(&partition.replica_nodes),
            node_list(&partition.isr_nodes),
        )
    });
    std::iter::once(heading).chain(partitions).collect()
}

fn node_list(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use vltava_kafka::messages::metadata_response::MetadataResponsePartition;
    use vltava_kafka_client::ConfigValue;

    use super::*;

    #[test]
    fn a_description_has_kafkas_format() {
        let partition = |partition_index, leader_id, isr_nodes| MetadataResponsePartition {
            partition_index,
            leader_id,
            isr_nodes,
            replica_nodes: vec![2, 1],
            ..Default::default()
        };
        let topic = MetadataResponseTopic {
            name: Some("orders".into()),
            topic_id: [0xff; 16],
            partitions: vec![partition(1, -1, vec![1]), partition(0, 2, vec![2, 1])],
            ..Default::default()
        };
        let config = |is_explicit| ConfigValue { value: "5".into(), is_explicit, memory: Default::default() };
        let configs =
            Configs::from([("retention.ms".into(), config(true)), ("flush.ms".into(), config(false))]);
        assert_eq!(
            description(topic, &configs),
            "Topic: orders\tTopicId: _____________________w\tPartitionCount: 2\tReplicationFactor: 2\t\
             Configs: retention.ms=5\n\
             \tTopic: orders\tPartition: 0\tLeader: 2\tReplicas: 2,1\tIsr: 2,1\n\
             \tTopic: orders\tPartition: 1\tLeader: none\tReplicas: 2,1\tIsr: 1\n"
        );
    }
}
