//! Creates topics: names, configs, and where their replicas go.
//!
//! A topic's records are its partitions, then itself, then its configs: it exists from its own record on.

mod assignment;
mod names;

use std::collections::BTreeMap;

use vltava_metadata::{ConfigTarget, PartitionImage, record};
use vltava_model::configs::table::{DEFAULT_REPLICATION_FACTOR, DELIVER_TO, RESTORE_IN_PROGRESS};
use vltava_model::configs::{self, ConfigScope};
use vltava_model::{
    ErrorCode, LeaderEpoch, Level, NodeId, PartitionIndex, TopicId, TopicPartition, topic_name,
};
use vltava_proto::v1::{CreateTopicsRequest, CreateTopicsResponse, CreatedTopic, MetadataRecord, NewTopic};

use rand::RngExt;
use rand::rngs::StdRng;

pub(super) use assignment::{check_assignments, check_brokers, new_partition, only_directory, placement};
use names::TopicNames;

use super::alter_configs::check_value;
use super::topic_rules::TopicRules;
use super::{
    Decision, Refusal, View, dead_letter_rules, delivery_rules, offset_after, rack_rules, tiering_rules,
};
use crate::placement::{Placement, PlacementError};

/// Creates topics; each succeeds or fails by itself, and the request as a whole never fails.
pub fn decide(view: &View, request: &CreateTopicsRequest) -> Result<Decision<CreateTopicsResponse>, Refusal> {
    let mut creator = TopicCreator::new(view, &request.topics);
    let mut records = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for (at, new_topic) in request.topics.iter().enumerate() {
        let requested_id = request.topic_ids.get(at).and_then(|id| TopicId::from_slice(id));
        topics.push(
            match check_not_reserved(&new_topic.name)
                .and_then(|()| creator.create(new_topic, requested_id, false))
            {
                Ok(created) => {
                    records.extend(created.records);
                    created.response
                }
                Err(refusal) => CreatedTopic {
                    name: new_topic.name.clone(),
                    error: Some(refusal.into()),
                    ..CreatedTopic::default()
                },
            },
        );
    }
    if request.validate_only {
        records.clear();
        for topic in &mut topics {
            topic.topic_id.clear();
        }
    }
    let metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response: CreateTopicsResponse { topics, metadata_offset } })
}

/// The records of a topic that the brokers need for themselves.
pub(super) fn internal(view: &View, new_topic: &NewTopic) -> Result<Vec<MetadataRecord>, Refusal> {
    let is_internal = topic_name::RESERVED.contains(&new_topic.name.as_str());
    Ok(TopicCreator::new(view, std::slice::from_ref(new_topic)).create(new_topic, None, is_internal)?.records)
}

/// Whether a topic may be given a name.
pub(super) fn check_name(view: &View, name: &str) -> Result<(), Refusal> {
    check_not_reserved(name)?;
    TopicNames::of(view.image, std::iter::once(name)).check(name)
}

pub(super) fn check_not_reserved(name: &str) -> Result<(), Refusal> {
    if topic_name::RESERVED.contains(&name) {
        let what = format!("{name} is an internal topic, which the cluster creates on demand");
        return Err(Refusal::new(ErrorCode::InvalidTopicException, what));
    }
    Ok(())
}

fn nonzero_or(count: u32, default: u32) -> u32 {
    if count == 0 { default } else { count }
}

/// The state of one request.
pub(super) struct TopicCreator<'a> {
    view: &'a View<'a>,
    placement: Placement,
    names: TopicNames,
    /// `deliver.to` of the topics that are created.
    targets: BTreeMap<String, String>,
    partitions_left: u32,
    random: StdRng,
    is_for_mirror: bool,
}

pub(super) struct TopicCreation {
    pub records: Vec<MetadataRecord>,
    pub response: CreatedTopic,
}

impl<'a> TopicCreator<'a> {
    pub fn new(view: &'a View<'a>, topics: &[NewTopic]) -> Self {
        let mut random = view.random();
        Self {
            placement: placement(view, &mut random),
            names: TopicNames::of(view.image, topics.iter().map(|topic| topic.name.as_str())),
            targets: BTreeMap::new(),
            partitions_left: view.settings.max_partitions_per_request,
            is_for_mirror: false,
            random,
            view,
        }
    }

    pub fn for_mirror(view: &'a View<'a>, topics: &[NewTopic]) -> Self {
        Self { is_for_mirror: true, ..Self::new(view, topics) }
    }

    pub fn create(
        &mut self,
        new_topic: &NewTopic,
        requested_id: Option<TopicId>,
        internal: bool,
    ) -> Result<TopicCreation, Refusal> {
        if let Some(response) = requested_id.and_then(|id| self.created_before(new_topic, id)) {
            return Ok(TopicCreation { records: Vec::new(), response });
        }
        self.names.check(&new_topic.name)?;
        // The checks below resolve configs, which would hold up the metadata writer for a huge request.
        if new_topic.partition_count.max(1) > self.partitions_left {
            return Err(self.too_many());
        }
        let configs = check_configs(self.view, new_topic)?;
        let own = |name: &str| configs.iter().find(|(of, _)| *of == name).map(|(_, value)| *value);
        delivery_rules::check(self.view, &new_topic.name, own, &self.targets)?;
        super::schema_topic_rules::check_configs(&new_topic.name, own)?;
        tiering_rules::check(self.view, &new_topic.name, own)?;
        dead_letter_rules::check(self.view, &new_topic.name, own)?;
        let rules = TopicRules::of_new(self.view, &configs).elections();
        self.placement.prefer(rules.preferred_racks);
        let assignments = match new_topic.assignments.is_empty() {
            true => self.place(new_topic)?,
            false => self.assigned(new_topic)?,
        };
        super::schema_topic_rules::check_new_topic(self.view, &new_topic.name, assignments.len())?;
        rack_rules::check_new_partitions(self.view, rules, &assignments, !new_topic.assignments.is_empty())?;
        let partition_count = self.reserve_partitions(assignments.len())?;
        let id = requested_id.filter(|id| self.is_free(*id)).unwrap_or_else(|| self.fresh_id());
        let min_insync_replicas = Some(rules.min_insync_replicas);
        let racks = (!new_topic.assignments.is_empty()).then(|| rack_rules::available_racks(self.view));
        let is_growing = self.takes_builtin_default(new_topic)
            && assignments.iter().any(|replicas| replicas.len() < PartitionImage::DEFAULT_REPLICAS as usize)
            && self.view.image.level() >= Level::REPLICA_GROWTH;
        // A consumer that moves to a copy would take higher epochs than its source's for a truncation. A copy accepts
        // writes only after its takeover, which raises the epochs.
        let leader_epoch = match self.is_for_mirror || own(RESTORE_IN_PROGRESS.name()).is_some() {
            true => LeaderEpoch::ZERO,
            false => self.view.image.used_epochs().first_unused(&new_topic.name),
        };
        let mut records: Vec<_> = (0..)
            .map(|index| TopicPartition::new(id, PartitionIndex::new(index)))
            .zip(&assignments)
            .map(|(of, replicas)| {
                let placed = new_partition(self.view, rules, replicas, racks.as_ref());
                record::partition(of, &PartitionImage { leader_epoch, is_growing, ..placed })
            })
            .collect();
        records.push(record::topic_of_kind(id, &new_topic.name, internal));
        let target = ConfigTarget::Topic(new_topic.name.as_str().into());
        records.extend(configs.iter().map(|(name, value)| record::config(&target, name, Some(value))));
        self.names.reserve(&new_topic.name);
        self.targets.extend(own(DELIVER_TO.name()).map(|target| (new_topic.name.clone(), target.to_owned())));
        let replication_factor = assignments.first().map_or(0, Vec::len);
        let response = CreatedTopic {
            name: new_topic.name.clone(),
            topic_id: id.to_wire(),
            partition_count,
            replication_factor: u32::try_from(replication_factor).expect("replicas are distinct u32 numbers"),
            error: None,
            min_insync_replicas,
        };
        Ok(TopicCreation { records, response })
    }

    /// Whether neither the request nor the cluster's configs choose the replication factor.
    fn takes_builtin_default(&self, new_topic: &NewTopic) -> bool {
        new_topic.replication_factor == 0
            && new_topic.assignments.is_empty()
            && !self.view.is_configured(DEFAULT_REPLICATION_FACTOR.name())
    }

    /// Lets the controller choose the brokers.
    fn place(&mut self, new_topic: &NewTopic) -> Result<Vec<Vec<NodeId>>, Refusal> {
        let defaults = self.view.cluster_config();
        // With its target's count, a scheduled topic keeps each key in the partition that the producer chose.
        let target = new_topic
            .configs
            .get(DELIVER_TO.name())
            .and_then(|name| self.view.image.topic_named(name.trim()));
        let default_count = target.map_or(defaults.num_partitions, |target| target.partition_count());
        let partitions = nonzero_or(new_topic.partition_count, default_count);
        let factor = nonzero_or(new_topic.replication_factor, defaults.default_replication_factor);
        if partitions > self.partitions_left {
            return Err(self.too_many());
        }
        self.placement.begin_topic([]);
        self.placement.place(partitions, factor).map_err(refuse_placement)
    }

    /// Takes the brokers that the request names.
    fn assigned(&self, new_topic: &NewTopic) -> Result<Vec<Vec<NodeId>>, Refusal> {
        let assignments = check_assignments(self.view, &new_topic.assignments, None)?;
        let count = u32::try_from(assignments.len()).unwrap_or(u32::MAX);
        if new_topic.partition_count != 0 && new_topic.partition_count != count {
            return Err(Refusal::new(
                ErrorCode::InvalidPartitions,
                format!("{count} assignments were given for {} partitions", new_topic.partition_count),
            ));
        }
        let factor = assignments[0].len();
        if new_topic.replication_factor != 0 && new_topic.replication_factor as usize != factor {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "assignments of {factor} replicas were given for a replication factor of {}",
                    new_topic.replication_factor
                ),
            ));
        }
        Ok(assignments)
    }

    /// Counts partitions against the request's limit.
    pub fn reserve_partitions(&mut self, partitions: usize) -> Result<u32, Refusal> {
        let count = u32::try_from(partitions).unwrap_or(u32::MAX);
        self.partitions_left = self.partitions_left.checked_sub(count).ok_or_else(|| self.too_many())?;
        Ok(count)
    }

    fn too_many(&self) -> Refusal {
        let limit = self.view.settings.max_partitions_per_request;
        Refusal::new(
            ErrorCode::PolicyViolation,
            format!("a request can create at most {limit} partitions: send the rest in another one"),
        )
    }

    /// The response to a retry of a request that had succeeded, recognised by the topic id that the client
    /// chose.
    pub fn created_before(&self, new_topic: &NewTopic, id: TopicId) -> Option<CreatedTopic> {
        let topic = self.view.image.topic(id).filter(|topic| *topic.name == *new_topic.name)?;
        Some(CreatedTopic {
            name: new_topic.name.clone(),
            topic_id: id.to_wire(),
            partition_count: topic.partition_count(),
            replication_factor: topic.replication_factor(),
            error: None,
            min_insync_replicas: Some(TopicRules::of(self.view, topic).min_insync_replicas),
        })
    }

    fn fresh_id(&mut self) -> TopicId {
        loop {
            let id = TopicId::new(self.random.random());
            if self.is_free(id) {
                return id;
            }
        }
    }

    fn is_free(&self, id: TopicId) -> bool {
        let image = self.view.image;
        let is_taken = image.stored_topic(id).is_some() || image.unfinished_topics().any(|other| other == id);
        id != TopicId::default() && !is_taken
    }
}

pub(super) fn refuse_placement(error: PlacementError) -> Refusal {
    let code = match error {
        PlacementError::NoReplicas
        | PlacementError::TooFewBrokers { .. }
        | PlacementError::TooFewUncordoned { .. } => ErrorCode::InvalidReplicationFactor,
        PlacementError::NoActiveBroker | PlacementError::AllActiveCordoned { .. } => {
            ErrorCode::BrokerNotAvailable
        }
    };
    Refusal::new(code, error.to_string())
}

/// Validates the topic's configs and returns them sorted by name.
fn check_configs<'a>(view: &View, new_topic: &'a NewTopic) -> Result<Vec<(&'a str, &'a str)>, Refusal> {
    let mut checked = Vec::with_capacity(new_topic.configs.len());
    for (name, value) in &new_topic.configs {
        check_value(view, ConfigScope::Topic, name, value)?;
        checked.push((name.as_str(), value.trim()));
    }
    checked.sort_unstable();
    debug_assert!(checked.iter().all(|(name, _)| configs::find(ConfigScope::Topic, name).is_ok()));
    Ok(checked)
}
