//! Copies the source's topics, partitions and configs.

use std::collections::{BTreeMap, BTreeSet};

use vltava_kafka_client::{Cluster, Configs, Metadata, Topic};
use vltava_metadata::{ConfigTarget, Image, TopicImage};
use vltava_mirror::Overrides;
use vltava_mirror::configs::{CopiedConfigs, copied_configs};
use vltava_mirror::resync::{LocalSettings, surplus_origin};
use vltava_model::configs::RestoreSource;
use vltava_model::configs::table::{
    CLEANUP_POLICY, DELIVER_TO, KEY_SCHEMA_VALIDATION, RESTORE_IN_PROGRESS, RESTORE_SOURCE,
    VALUE_SCHEMA_VALIDATION,
};
use vltava_model::{MirrorState, Refusal, TopicId, schema_registry};
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{
    MirrorProblem, MirrorProblemKind as Kind, NewMirroredTopic, NewMirroredTopics, NewTopic, TopicReplacement,
};

use super::MirrorControl;
use super::source::{self, Lineage, source_error};
use super::view::{MirrorView, TopicFilter, blocked, id_bytes};
use crate::mirror::{self, ConfigUpdate};

/// Bounds the memory of configs.
pub(super) const TOPICS_PER_STEP: usize = 200;
/// In one request to the controller, unless one topic has more.
const PARTITIONS_PER_REQUEST: u32 = 500;

const SCHEMA_ADVICE: &str = "a registry in this cluster would resolve their schema ids wrongly or not at all. Add _schemas \
                             to the mirror's --topics, unless clients keep using the source's registry";

const LEFT_AT_FORMER_PRIMARY: &str = "the source has a topic of this name that is not copied, because the mirror has failed \
                                      over: save its records before you retire the source, or follow it again with \
                                      `vltava mirror resync --topic`, which replaces a topic of that name here";

const NO_COPY: &str = "the source's topic has no copy here";
const COPY_OF_COPY: &str = "the source is itself a standby, whose lag is unknown, so groups may be past input whose \
                            results are missing";

pub(super) struct TopicSync<'a> {
    control: &'a MirrorControl,
    view: &'a MirrorView,
    source: &'a Cluster,
    filter: TopicFilter,
    overrides: Overrides,
    pub metadata: Metadata,
    /// `None` if the source can't export its state.
    lineages: Option<BTreeMap<String, Lineage>>,
    pub is_dry_run: bool,
    /// The local topics that a resync gives up for new copies.
    pub replaced: BTreeSet<TopicId>,
    pub new_topics: Vec<String>,
    /// The source's `cleanup.policy`, for the topics that don't exist here and have an override of it.
    pub overridden_policies: BTreeMap<String, String>,
    /// The topics to which an override that enables tiered storage does not apply.
    pub untiered_topics: Vec<String>,
    pub problems: Vec<MirrorProblem>,
}

pub(super) fn local_settings(image: &Image, name: &str) -> Option<LocalSettings> {
    let topic = image.topic_named(name)?;
    Some(LocalSettings::new(
        topic.inheritable_replication_factor(),
        image.configs().of(&ConfigTarget::Topic(topic.name.clone())),
    ))
}

impl<'a> TopicSync<'a> {
    pub async fn begin(
        control: &'a MirrorControl,
        view: &'a MirrorView,
        source: &'a Cluster,
    ) -> Result<Self, Refusal> {
        let metadata = source.metadata(None).await.map_err(source_error)?;
        // After the metadata, so that no listed topic lacks its lineage.
        let lineages = source::lineages(source).await?;
        Ok(Self {
            control,
            view,
            source,
            filter: TopicFilter::of(&view.mirror)?,
            overrides: Overrides::new(&view.mirror.configs)?,
            metadata,
            lineages,
            is_dry_run: false,
            replaced: BTreeSet::new(),
            new_topics: Vec::new(),
            overridden_policies: BTreeMap::new(),
            untiered_topics: Vec::new(),
            problems: Vec::new(),
        })
    }

    /// Creates the selected topics and updates those that follow. After a failover, it only reports new topics.
    pub async fn copy_all(&mut self) -> Result<(), Refusal> {
        let is_wanted = |name: &&String| match self.view.topics.get(name.as_str()) {
            Some(topic) => topic.record.state == MirrorState::Following,
            None => !self.view.mirror.is_paused && self.is_selected(name),
        };
        let names: Vec<String> = self.metadata.topics.keys().filter(is_wanted).cloned().collect();
        // The source may have taken so long to respond that a failover has completed since the round began.
        let current = MirrorView::find(&self.control.state, self.view.name());
        if current.is_ok_and(|view| view.has_failed_over()) {
            let view = self.view;
            for name in names.iter().filter(|name| !view.topics.contains_key(name.as_str())) {
                self.report(Kind::Warning, name, LEFT_AT_FORMER_PRIMARY.to_owned());
            }
            return Ok(());
        }
        if !self.view.is_promoted() {
            self.report_deleted();
        }
        self.copy(&names).await
    }

    fn is_selected(&self, name: &str) -> bool {
        self.filter.matches(name) && !self.follows_this_cluster(name) && !self.is_surplus(name)
    }

    /// What the copy can lack even when it has reached the source's log ends.
    pub fn omissions(&self) -> Vec<MirrorProblem> {
        let mut omissions =
            Vec::from_iter(self.schema_warning().map(|cause| self.view.problem(Kind::Warning, "", cause)));
        for name in self.metadata.topics.keys() {
            let cause = match self.view.topics.get(name.as_str()) {
                None if self.is_selected(name) || self.filter.is_deleted_here(name) => NO_COPY,
                Some(topic)
                    if topic.record.state.is_read_only()
                        && self.lineage(name).is_some_and(Lineage::is_copy) =>
                {
                    COPY_OF_COPY
                }
                _ => continue,
            };
            omissions.push(self.view.problem(Kind::Warning, name, cause));
        }
        omissions
    }

    /// Without a recorded id, the source's topic may be a new one, which its users expect to be copied.
    fn report_deleted(&mut self) {
        let cause = "it exists at the source, but is not copied because it was deleted here: copy it with `vltava mirror \
                     resync --topic`, or leave it out with `vltava mirror alter --exclude`";
        for name in self.metadata.topics.keys() {
            if self.filter.is_deleted_here(name) {
                self.problems.push(self.view.problem(Kind::Warning, name, cause));
            }
        }
    }

    pub async fn copy(&mut self, names: &[String]) -> Result<(), Refusal> {
        for names in names.chunks(TOPICS_PER_STEP) {
            let mut requests = Vec::new();
            let mut partitions = 0;
            for (name, configs) in self.source.topic_configs(names).await.map_err(source_error)? {
                let request = match configs {
                    Ok(configs) => self.copy_one(&name, &configs).await,
                    Err(error) => Err(source_error(error)),
                };
                match request {
                    Ok(Some(request)) => {
                        let count = request.topic.as_ref().map_or(0, |topic| topic.partition_count);
                        if partitions + count > PARTITIONS_PER_REQUEST {
                            self.create(std::mem::take(&mut requests)).await?;
                            partitions = 0;
                        }
                        partitions += count;
                        requests.push(request);
                    }
                    Ok(None) => {}
                    Err(refusal) => self.report(Kind::NotCopied, &name, refusal.message),
                }
            }
            self.create(requests).await?;
        }
        Ok(())
    }

    fn report(&mut self, kind: Kind, topic: &str, cause: String) {
        self.problems.push(self.view.problem(kind, topic, cause));
    }

    /// Whether this mirror selects the registry's topic, or one cluster has its own from the other.
    fn has_schemas(&self) -> bool {
        let image = &self.view.image;
        let Some(local) = image.topic_named(schema_registry::TOPIC) else {
            return self.filter.matches(schema_registry::TOPIC);
        };
        let source_id = self.metadata.topic(schema_registry::TOPIC).ok().and_then(|topic| topic.id);
        self.filter.matches(schema_registry::TOPIC)
            || image.mirrors().topic(local.id).is_some_and(|record| record.source_topic_id == source_id)
            || self
                .lineage(schema_registry::TOPIC)
                .is_some_and(|it| it.record.source_topic_id == id_bytes(local.id))
    }

    /// Producers can use schemas in any topic, without a config that shows it.
    pub fn schema_warning(&self) -> Option<String> {
        (self.metadata.topics.contains_key(schema_registry::TOPIC) && !self.has_schemas()).then(|| {
            format!("the source's _schemas is not mirrored: if the records use schemas, {SCHEMA_ADVICE}")
        })
    }

    fn lineage(&self, name: &str) -> Option<&Lineage> {
        self.lineages.as_ref()?.get(name)
    }

    /// A copy of the former primary's surplus would keep the mirror that has failed over from being deleted.
    fn is_surplus(&self, name: &str) -> bool {
        let origin = surplus_origin(name).and_then(|origin| self.view.topics.get(origin));
        origin.is_some_and(|topic| topic.record.state == MirrorState::Promoted)
    }

    /// Mirrors in both directions must not copy a topic back to its origin.
    pub fn follows_this_cluster(&self, name: &str) -> bool {
        self.lineage(name).is_some_and(|lineage| lineage.follows(self.control.state.cluster_id()))
    }

    /// Updates a topic's configs. Returns a request if the topic or some of its partitions are missing.
    async fn copy_one(&mut self, name: &str, configs: &Configs) -> Result<Option<NewMirroredTopic>, Refusal> {
        let source = self.metadata.topic(name).map_err(source_error)?.clone();
        if let Some(old) = self.replaced_topic(name) {
            let copy = self.convert_configs(name, configs)?;
            self.replace(old, self.new_topic(name, &source, configs, copy)).await?;
            return Ok(None);
        }
        let view = self.view;
        let local = view.topics.get(name);
        match local {
            // Its fetcher fails the topic.
            Some(local) if !local.has_source(&source) => return Ok(None),
            None if name == schema_registry::TOPIC && view.image.topic_named(name).is_some() => {
                return Err(blocked(
                    "a topic of this name exists here, and replacing it would change what this cluster's schema ids mean: \
                     exclude it, and run `vltava schemas recover _schemas` at the source to add its schemas",
                ));
            }
            None if view.image.topic_named(name).is_some() => {
                let resync = format!("vltava mirror resync {}", view.name());
                return Err(blocked(format!(
                    "a topic of this name exists here: exclude it, or replace it with `{resync} --topic {name}`; \
                     after a failover, `{resync} --truncate` keeps the records that both clusters have"
                )));
            }
            _ => {}
        }
        let copy = self.convert_configs(name, configs)?;
        if let Some(local) = local {
            let update = ConfigUpdate {
                state: &self.control.state,
                source: self.source,
                before: &view.image,
                is_dry_run: self.is_dry_run,
            };
            if let Err(refusal) = update.apply(&local.record, &copy).await {
                self.report(Kind::NotCopied, name, refusal.message);
            }
            if local.image.partition_count() as usize >= source.partitions.len() {
                return Ok(None);
            }
        }
        Ok(Some(self.new_topic(name, &source, configs, copy)))
    }

    fn replaced_topic(&self, name: &str) -> Option<&'a TopicImage> {
        self.view
            .image
            .topic_named(name)
            .map(|topic| &**topic)
            .filter(|topic| self.replaced.contains(&topic.id))
    }

    async fn replace(&mut self, old: &TopicImage, copy: NewMirroredTopic) -> Result<(), Refusal> {
        let time_ms = self.control.state.clock.certain_ms().ok();
        let request = TopicReplacement { topic_id: id_bytes(old.id), copy: Some(copy), time_ms };
        self.send(Change::ReplaceTopic(request)).await
    }

    fn convert_configs(&mut self, name: &str, configs: &Configs) -> Result<CopiedConfigs, Refusal> {
        if configs.get(RESTORE_IN_PROGRESS.name()).is_some_and(|config| config.value == "true") {
            return Err(blocked("its restore at the source has not finished"));
        }
        let overrides = self.overrides.of_topic(name);
        let copy = copied_configs(|name| configs.get(name).map(|it| it.value.as_str()), &overrides);
        if copy.is_kept_local {
            self.untiered_topics.push(name.to_owned());
        }
        if let Some(policy) = configs.get(CLEANUP_POLICY.name())
            && overrides.contains_key(CLEANUP_POLICY.name())
            && !self.view.topics.contains_key(name)
        {
            self.overridden_policies.insert(name.to_owned(), policy.value.clone());
        }
        for refused in &copy.refused {
            let cause = format!(
                "{}; override it with `vltava mirror alter --config {name}:{}=VALUE`",
                refused.reason, refused.name
            );
            if refused.is_blocker {
                return Err(blocked(cause));
            }
            self.report(Kind::Warning, name, cause);
        }
        let validations = [KEY_SCHEMA_VALIDATION.name(), VALUE_SCHEMA_VALIDATION.name()];
        if validations.into_iter().any(|key| copy.values.get(key).is_some_and(|value| value == "true"))
            && !self.has_schemas()
        {
            self.report(
                Kind::Warning,
                name,
                format!("its records use schemas that are not mirrored: {SCHEMA_ADVICE}"),
            );
        }
        if let Some(target) = copy.values.get(DELIVER_TO.name()) {
            if self.lineages.is_none() {
                return Err(blocked("a scheduled topic needs Vltava 0.4.0 or later at the source"));
            }
            // Otherwise the source's users could have records written to any topic of this cluster.
            let is_free =
                self.view.image.topic_named(target).is_none() || self.replaced_topic(target).is_some();
            let will_be_mirrored = self.filter.matches(target) && is_free;
            if !will_be_mirrored && !self.view.topics.contains_key(target.as_str()) {
                return Err(blocked(
                    "its deliver.to topic is not part of the mirror: include both or neither",
                ));
            }
        }
        Ok(copy)
    }

    /// A deleted copy counts too, because deleting it is one way to have a topic copied again.
    fn inherited_settings(&self, name: &str) -> Option<LocalSettings> {
        local_settings(&self.view.image, name).or_else(|| {
            let (topic, deletion) = self.view.image.last_deleted(name)?;
            let configs = deletion.configs.iter().map(|(name, value)| (&**name, &**value));
            let is_copy = self.view.image.mirrors().topic(topic.id)?.belongs_to(self.view.name());
            is_copy.then(|| LocalSettings::new(topic.replication_factor(), configs))
        })
    }

    fn new_topic(
        &self,
        name: &str,
        source: &Topic,
        configs: &Configs,
        copy: CopiedConfigs,
    ) -> NewMirroredTopic {
        let mut former_topic_ids = Vec::new();
        if let Some(Lineage { record, .. }) = self.lineage(name) {
            former_topic_ids.push(record.source_topic_id.clone());
            former_topic_ids.extend_from_slice(&record.former_topic_ids);
            former_topic_ids.retain(|id| !id.is_empty());
        }
        if let Some(restore) =
            configs.get(RESTORE_SOURCE.name()).and_then(|it| RestoreSource::parse(&it.value))
        {
            former_topic_ids.extend(restore.topic_ids.iter().copied().map(id_bytes));
        }
        let mut topic = NewTopic {
            name: name.to_owned(),
            partition_count: source.partitions.len() as u32,
            replication_factor: self.view.mirror.replication_factor,
            configs: copy.values.into_iter().collect(),
            assignments: Vec::new(),
        };
        if let Some(settings) = self.inherited_settings(name) {
            settings.apply(&mut topic);
        }
        let source_topic_id = source.id.map(id_bytes).unwrap_or_default();
        NewMirroredTopic { topic: Some(topic), source_topic_id, former_topic_ids }
    }

    async fn create(&mut self, topics: Vec<NewMirroredTopic>) -> Result<(), Refusal> {
        if self.is_dry_run || topics.is_empty() {
            self.new_topics.extend(topics.into_iter().filter_map(|it| it.topic).map(|topic| topic.name));
            return Ok(());
        }
        self.send(Change::CreateTopics(NewMirroredTopics { topics })).await
    }

    async fn send(&mut self, change: Change) -> Result<(), Refusal> {
        for topic in mirror::change(&self.control.state, self.view.name(), change).await?.topics {
            match topic.error {
                Some(error) => self.report(Kind::NotCopied, &topic.name, error.message),
                None => self.new_topics.push(topic.name),
            }
        }
        Ok(())
    }
}
