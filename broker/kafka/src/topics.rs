//! CreateTopics, DeleteTopics, CreatePartitions and ElectLeaders, forwarded to the active controller by
//! [`vltava_broker_core::requests::admin`].

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use vltava_broker_core::configs as broker_configs;
use vltava_broker_core::requests::{Operation, Resource, admin, authorise, may};
use vltava_broker_services::partition_growth;
use vltava_kafka::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use vltava_kafka::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use vltava_kafka::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use vltava_kafka::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use vltava_kafka::messages::delete_topics_request::DeleteTopicsRequest;
use vltava_kafka::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use vltava_kafka::messages::elect_leaders_request::ElectLeadersRequest;
use vltava_kafka::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_model::{Cause, ErrorCode, Refusal, TopicId};
use vltava_proto::v1::{
    self, ConfigSource, ElectionType, ErrorDetail, NamedPartition, NewTopic, ReplicaAssignment,
};

use super::configs::source;
use super::context::Context;
use super::errors::{self, NONE};
use super::internal_topics;

/// The first versions of CreateTopics, DeleteTopics and CreatePartitions whose clients know
/// THROTTLING_QUOTA_EXCEEDED.
const STRICT_CREATION: i16 = 6;
const STRICT_DELETION: i16 = 5;
const STRICT_GROWTH: i16 = 3;

/// The error code and message of one item in a response.
pub type Outcome = (i16, Option<String>);

pub fn outcome(error: Option<ErrorDetail>) -> Outcome {
    match error {
        None => (NONE, None),
        Some(error) => (i16::try_from(error.code).unwrap_or(-1), Some(error.message)),
    }
}

/// Converts a count. -1 means the cluster's default, which the controller takes as 0.
fn count(requested: i32, code: ErrorCode) -> Result<u32, Refusal> {
    match requested {
        -1 => Ok(0),
        1.. => Ok(requested.unsigned_abs()),
        _ => Err(Refusal::new(code, format!("{requested} is neither positive nor -1"))),
    }
}

/// Converts a replica list; a negative id is an `INVALID_REPLICA_ASSIGNMENT`.
pub fn brokers(ids: &[i32]) -> Result<ReplicaAssignment, Refusal> {
    let brokers = ids.iter().map(|id| u32::try_from(*id)).collect::<Result<_, _>>();
    let brokers = brokers
        .map_err(|_| Refusal::new(ErrorCode::InvalidReplicaAssignment, "a broker id must not be negative"))?;
    Ok(ReplicaAssignment { brokers })
}

fn new_topic(requested: &CreatableTopic) -> Result<NewTopic, Refusal> {
    if !requested.assignments.is_empty()
        && (requested.num_partitions != -1 || requested.replication_factor != -1)
    {
        let message = "with a manual assignment, the partition count and replication factor must be -1";
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    let mut by_index: Vec<_> = requested.assignments.iter().collect();
    by_index.sort_unstable_by_key(|assignment| assignment.partition_index);
    if by_index
        .iter()
        .enumerate()
        .any(|(at, assignment)| usize::try_from(assignment.partition_index) != Ok(at))
    {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    Ok(NewTopic {
        name: requested.name.clone(),
        partition_count: count(requested.num_partitions, ErrorCode::InvalidPartitions)?,
        replication_factor: count(requested.replication_factor.into(), ErrorCode::InvalidReplicationFactor)?,
        configs: requested.configs.iter().map(parse_config).collect::<Result<_, Refusal>>()?,
        assignments: by_index
            .iter()
            .map(|assignment| brokers(&assignment.broker_ids))
            .collect::<Result<_, _>>()?,
    })
}

fn parse_config(
    config: &vltava_kafka::messages::create_topics_request::CreatableTopicConfig,
) -> Result<(String, String), Refusal> {
    let null = || Refusal::new(ErrorCode::InvalidConfig, format!("config {} has no value", config.name));
    Ok((config.name.clone(), config.value.clone().ok_or_else(null)?))
}

/// Each topic succeeds or fails independently.
pub async fn create(context: &Context, request: CreateTopicsRequest) -> CreateTopicsResponse {
    if !request.validate_only
        && let Err(refusal) = context.admit_mutation(STRICT_CREATION)
    {
        let error_code = errors::code(&refusal);
        let refused =
            |topic: CreatableTopic| CreatableTopicResult { error_code, ..refused(topic.name, &refusal) };
        let topics = request.topics.into_iter().map(refused).collect();
        return CreateTopicsResponse { topics, ..CreateTopicsResponse::default() };
    }
    let mut results = Vec::with_capacity(request.topics.len());
    let mut topics = Vec::new();
    let mut named: HashMap<&str, usize> = HashMap::new();
    for topic in &request.topics {
        *named.entry(&topic.name).or_default() += 1;
    }
    for requested in &request.topics {
        let topic = match named[requested.name.as_str()] {
            1 => new_topic(requested),
            _ => Err(Refusal::new(ErrorCode::InvalidRequest, "the request names the topic more than once")),
        };
        match topic {
            Ok(topic) if let Some(internal) = internal_topics::named(&topic.name) => {
                let result = internal_topics::create(context, internal, &topic, request.validate_only).await;
                results.push(
                    result.map_or_else(|refusal| refused(topic.name, &refusal), |it| created(context, it)),
                );
            }
            Ok(topic) => topics.push(topic),
            Err(refusal) => results.push(refused(requested.name.clone(), &refusal)),
        }
    }
    if topics.is_empty() {
        return CreateTopicsResponse { topics: results, ..CreateTopicsResponse::default() };
    }
    let requested: BTreeMap<String, HashMap<String, String>> =
        topics.iter().map(|topic| (topic.name.clone(), topic.configs.clone())).collect();
    let forwarded =
        v1::CreateTopicsRequest { topics, validate_only: request.validate_only, topic_ids: Vec::new() };
    match admin::create_topics(&context.state, &context.caller, forwarded).await {
        Ok(response) => {
            if !request.validate_only {
                let created = response.topics.iter().filter(|topic| topic.error.is_none());
                context.record_mutation(
                    STRICT_CREATION,
                    created.map(|topic| topic.partition_count as usize).sum(),
                );
            }
            let created = response.topics.into_iter().map(|topic| created(context, topic));
            results.extend(created.map(|topic| match requested.get(&topic.name) {
                Some(set) => with_configs(topic, set),
                None => topic,
            }));
        }
        Err(refusal) => results.extend(requested.into_keys().map(|name| refused(name, &refusal))),
    }
    CreateTopicsResponse { topics: results, ..CreateTopicsResponse::default() }
}

fn refused(name: String, refusal: &Refusal) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: errors::code(refusal),
        error_message: Some(refusal.message.clone()),
        configs: None,
        ..CreatableTopicResult::default()
    }
}

/// Adds the configs that the request sets: a topic that was only validated is not in the metadata.
fn with_configs(mut topic: CreatableTopicResult, set: &HashMap<String, String>) -> CreatableTopicResult {
    for config in topic.configs.iter_mut().flatten() {
        if let Some(value) = set.get(&config.name) {
            config.value = Some(value.trim().to_owned());
            config.config_source = source(ConfigSource::Topic);
        }
    }
    topic
}

/// The result for one topic, with its configs if the caller may describe them.
pub fn created(context: &Context, topic: v1::CreatedTopic) -> CreatableTopicResult {
    let (error_code, error_message) = outcome(topic.error);
    if error_code != NONE {
        return CreatableTopicResult {
            name: topic.name,
            error_code,
            error_message,
            configs: None,
            ..CreatableTopicResult::default()
        };
    }
    let topic_id = TopicId::from_slice(&topic.topic_id).map_or([0; 16], |id| id.to_bytes());
    if !may(&context.caller, Operation::DescribeConfigs, &Resource::Topic(&topic.name)) {
        return CreatableTopicResult {
            name: topic.name,
            topic_id,
            topic_config_error_code: ErrorCode::TopicAuthorizationFailed.number(),
            error_message: None,
            ..CreatableTopicResult::default()
        };
    }
    let image = context.state.image();
    let target = ConfigTarget::Topic(topic.name.as_str().into());
    let configs = broker_configs::effective(&image, &context.state.options, &target).into_iter();
    let configs = configs.map(|config| CreatableTopicConfigs {
        config_source: source(config.active_layer().source),
        value: config.active_layer().value.clone(),
        name: config.name.to_owned(),
        read_only: false,
        is_sensitive: false,
    });
    CreatableTopicResult {
        topic_id,
        num_partitions: i32::try_from(topic.partition_count).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(topic.replication_factor).unwrap_or(i16::MAX),
        configs: Some(configs.collect()),
        name: topic.name,
        error_code,
        error_message,
        ..CreatableTopicResult::default()
    }
}

/// Deletes topics by name or id; each succeeds or fails independently.
pub async fn delete(context: &Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let mut names = request.topic_names;
    let mut topic_ids: Vec<[u8; 16]> = Vec::new();
    for topic in request.topics {
        match topic.name {
            Some(name) => names.push(name),
            None => topic_ids.push(topic.topic_id),
        }
    }
    // Look up names and ids now: after the deletion they are gone. Neither is revealed for a topic that the
    // caller may not describe.
    let image = context.state.image();
    let is_visible =
        |topic: &&Arc<TopicImage>| may(&context.caller, Operation::Describe, &Resource::Topic(&topic.name));
    let by_name = names.iter().map(|name| {
        let topic = image.topic_named(name);
        (Some(name.clone()), topic.filter(is_visible).map_or([0; 16], |topic| topic.id.to_bytes()), topic)
    });
    let by_id = topic_ids.iter().map(|id| {
        let topic = TopicId::from_slice(id).and_then(|id| image.topic(id));
        (topic.filter(is_visible).map(|topic| topic.name.to_string()), *id, topic)
    });
    let requested: Vec<_> = by_name.chain(by_id).collect();
    let forwarded = v1::DeleteTopicsRequest {
        names,
        topic_ids: topic_ids.iter().map(|id| id.to_vec().into()).collect(),
        ..Default::default()
    };
    let outcomes: Vec<_> = match context.admit_mutation(STRICT_DELETION) {
        Ok(()) => match admin::delete_topics(&context.state, &context.caller, forwarded).await {
            Ok(response) => response.topics.into_iter().map(|topic| outcome(topic.error)).collect(),
            Err(refusal) => {
                vec![(deletion_code(&refusal, context.version), Some(refusal.message)); requested.len()]
            }
        },
        Err(refusal) => vec![(errors::code(&refusal), Some(refusal.message)); requested.len()],
    };
    let mut deleted = 0;
    let responses = requested.into_iter().zip(outcomes);
    let responses = responses.map(|((name, topic_id, topic), (error_code, error_message))| {
        if let Some(topic) = topic.filter(|_| error_code == NONE) {
            deleted += topic.partitions().count();
        }
        DeletableTopicResult { name, topic_id, error_code, error_message }
    });
    let responses = responses.collect();
    context.record_mutation(STRICT_DELETION, deleted);
    DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() }
}

/// TOPIC_DELETION_DISABLED came with version 3.
fn deletion_code(refusal: &Refusal, version: i16) -> i16 {
    match refusal.cause {
        Some(Cause::DeletionDisabled) if version < 3 => ErrorCode::InvalidRequest.number(),
        _ => errors::code(refusal),
    }
}

/// Adds partitions to topics, one topic at a time.
pub async fn create_partitions(
    context: &Context,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let name = topic.name.clone();
        let result = add_partitions(context, topic, request.validate_only).await;
        let (error_code, error_message) = errors::code_and_message(&result);
        results.push(CreatePartitionsTopicResult { name, error_code, error_message });
    }
    CreatePartitionsResponse { results, ..CreatePartitionsResponse::default() }
}

async fn add_partitions(
    context: &Context,
    topic: CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), Refusal> {
    if !validate_only {
        context.admit_mutation(STRICT_GROWTH)?;
    }
    // Authorise first: only callers with the permission get validation errors.
    authorise(&context.caller, Operation::Alter, &Resource::Topic(&topic.name))?;
    let before = context.state.image().topic_named(&topic.name).map_or(0, |topic| topic.partitions().count());
    let forwarded = to_controller_request(topic, validate_only)?;
    let total = forwarded.total_count as usize;
    partition_growth::create_partitions(&context.server.services, &context.caller, forwarded).await?;
    if !validate_only {
        context.record_mutation(STRICT_GROWTH, total.saturating_sub(before));
    }
    Ok(())
}

fn to_controller_request(
    topic: CreatePartitionsTopic,
    validate_only: bool,
) -> Result<v1::CreatePartitionsRequest, Refusal> {
    let total_count = u32::try_from(topic.count).map_err(|_| {
        Refusal::new(ErrorCode::InvalidPartitions, "the number of partitions is not positive")
    })?;
    // Null leaves the choice to the controller, to which an empty list would mean the same.
    if topic.assignments.as_ref().is_some_and(Vec::is_empty) {
        let message = "partitions are to be added, but only 0 assignment(s) were specified: name the brokers of each, or send null and the \
                       cluster chooses them";
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    let assignments = topic.assignments.unwrap_or_default();
    Ok(v1::CreatePartitionsRequest {
        topic: topic.name,
        total_count,
        assignments: assignments.iter().map(|of| brokers(&of.broker_ids)).collect::<Result<_, _>>()?,
        validate_only,
    })
}

fn election(kind: i8) -> Result<ElectionType, Refusal> {
    match kind {
        0 => Ok(ElectionType::Preferred),
        1 => Ok(ElectionType::Unclean),
        other => Err(Refusal::new(ErrorCode::InvalidRequest, format!("election type {other} is unknown"))),
    }
}

/// Null means all partitions, an empty list none.
pub async fn elect_leaders(context: &Context, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let asks_for_all = request.topic_partitions.is_none();
    let partitions = request.topic_partitions.into_iter().flatten().flat_map(|of| {
        let named = move |partition: i32| NamedPartition {
            topic: of.topic.clone(),
            partition: u32::try_from(partition).unwrap_or(u32::MAX),
        };
        of.partitions.into_iter().map(named)
    });
    let partitions: Vec<_> = partitions.collect();
    let elected = async {
        let election = election(request.election_type)?;
        // To the controller, an empty list means all partitions: an unclean election of those could lose
        // records without anybody's consent.
        if partitions.is_empty() && !asks_for_all {
            authorise(&context.caller, Operation::Alter, &Resource::Cluster)?;
            return Ok(Vec::new());
        }
        let forwarded = v1::ElectLeadersRequest { r#type: election.into(), partitions: partitions.clone() };
        let response = admin::elect_leaders(&context.state, &context.caller, forwarded).await?;
        Ok(response
            .results
            .into_iter()
            .map(|result: v1::ElectionResult| (result.partition.unwrap_or_default(), outcome(result.error)))
            .collect())
    };
    let (error_code, results) = match elected.await {
        Ok(results) => (NONE, results),
        // Version 0 has no top-level error code.
        Err(refusal) => {
            let refusal: Refusal = refusal;
            let error = (errors::code(&refusal), Some(refusal.message));
            (error.0, partitions.iter().map(|of| (of.clone(), error.clone())).collect())
        }
    };
    let replica_election_results = elections_by_topic(results);
    ElectLeadersResponse { error_code, replica_election_results, ..ElectLeadersResponse::default() }
}

fn elections_by_topic(results: Vec<(NamedPartition, Outcome)>) -> Vec<ReplicaElectionResult> {
    let mut by_topic: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for (of, (error_code, error_message)) in results {
        let partition_id = i32::try_from(of.partition).unwrap_or(-1);
        by_topic.entry(of.topic).or_default().push(PartitionResult {
            partition_id,
            error_code,
            error_message,
        });
    }
    let results = by_topic.into_iter();
    results.map(|(topic, partition_result)| ReplicaElectionResult { topic, partition_result }).collect()
}
