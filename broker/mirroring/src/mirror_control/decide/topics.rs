//! Which of the source's topics are created, updated, replaced or reported.

use std::collections::{BTreeMap, BTreeSet};

use vltava_kafka_client::{Configs, Metadata, Topic};
use vltava_metadata::{ConfigTarget, Image, TopicImage};
use vltava_mirror::Overrides;
use vltava_mirror::configs::{CopiedConfigs, copied_configs};
use vltava_mirror::resync::{LocalSettings, surplus_origin};
use vltava_model::configs::RestoreSource;
use vltava_model::configs::table::{
    CLEANUP_POLICY, DELIVER_TO, KEY_SCHEMA_VALIDATION, RESTORE_IN_PROGRESS, RESTORE_SOURCE,
    VALUE_SCHEMA_VALIDATION,
};
use vltava_model::{ClusterId, MirrorState, Refusal, TopicId, schema_registry};
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind as Kind, NewMirroredTopic, NewTopic};

use crate::mirror_control::source::{Lineage, source_error};
use crate::mirror_control::view::{MirrorView, TopicFilter, blocked, id_bytes};

const SCHEMA_ADVICE: &str = "a registry in this cluster would resolve their schema ids wrongly or not at all. Add _schemas \
                             to the mirror's --topics, unless clients keep using the source's registry";

const LEFT_AT_FORMER_PRIMARY: &str = "the source has a topic of this name that is not copied, because the mirror has failed \
                                      over: save its records before you retire the source, or follow it again with \
                                      `vltava mirror resync --topic`, which replaces a topic of that name here";

const NO_COPY: &str = "the source's topic has no copy here";
const COPY_OF_COPY: &str = "the source is itself a standby, whose lag is unknown, so groups may be past input whose \
                            results are missing";

pub enum TopicPlan {
    Replace {
        old: TopicId,
        copy: NewMirroredTopic,
    },
    Copy {
        /// The configs that the existing copy should have.
        update: Option<CopiedConfigs>,
        /// Set if the topic or some of its partitions are missing.
        creation: Option<NewMirroredTopic>,
    },
}

pub struct TopicPlanner<'a> {
    view: &'a MirrorView,
    cluster_id: ClusterId,
    filter: TopicFilter,
    overrides: Overrides,
    /// The source's.
    pub metadata: Metadata,
    /// `None` if the source can't export its state.
    lineages: Option<BTreeMap<String, Lineage>>,
    /// The local topics that a resync gives up for new copies.
    pub replaced: BTreeSet<TopicId>,
    /// The source's `cleanup.policy`, for the topics that don't exist here and have an override of it.
    pub overridden_policies: BTreeMap<String, String>,
    /// The topics to which an override that enables tiered storage does not apply.
    pub untiered_topics: Vec<String>,
    pub problems: Vec<MirrorProblem>,
}

pub fn local_settings(image: &Image, name: &str) -> Option<LocalSettings> {
    let topic = image.topic_named(name)?;
    Some(LocalSettings::new(
        topic.inheritable_replication_factor(),
        image.configs().of(&ConfigTarget::Topic(topic.name.clone())),
    ))
}

impl<'a> TopicPlanner<'a> {
    pub fn new(
        view: &'a MirrorView,
        cluster_id: ClusterId,
        metadata: Metadata,
        lineages: Option<BTreeMap<String, Lineage>>,
    ) -> Result<Self, Refusal> {
        Ok(Self {
            view,
            cluster_id,
            filter: TopicFilter::of(&view.mirror)?,
            overrides: Overrides::new(&view.mirror.configs)?,
            metadata,
            lineages,
            replaced: BTreeSet::new(),
            overridden_policies: BTreeMap::new(),
            untiered_topics: Vec::new(),
            problems: Vec::new(),
        })
    }

    /// The source's topics that a round copies. After a failover there are none, and new topics are only reported.
    pub fn select(&mut self, has_failed_over: bool) -> Vec<String> {
        let view = self.view;
        let is_wanted = |name: &&String| match view.topics.get(name.as_str()) {
            Some(topic) => topic.record.state == MirrorState::Following,
            None => !view.mirror.is_paused && self.is_selected(name),
        };
        let names: Vec<String> = self.metadata.topics.keys().filter(is_wanted).cloned().collect();
        if has_failed_over {
            for name in names.iter().filter(|name| !view.topics.contains_key(name.as_str())) {
                self.report(Kind::Warning, name, LEFT_AT_FORMER_PRIMARY.to_owned());
            }
            return Vec::new();
        }
        if !view.is_promoted() {
            self.report_deleted();
        }
        names
    }

    /// `configs` are those of the source's topic.
    pub fn plan(&mut self, name: &str, configs: &Configs) -> Result<TopicPlan, Refusal> {
        let source = self.metadata.topic(name).map_err(source_error)?.clone();
        if let Some(old) = self.replaced_topic(name) {
            let copy = self.convert_configs(name, configs)?;
            return Ok(TopicPlan::Replace {
                old: old.id,
                copy: self.new_topic(name, &source, configs, &copy),
            });
        }
        let view = self.view;
        let local = view.topics.get(name);
        match local {
            // The source's topic was recreated. The fetcher marks the copy as failed.
            Some(local) if !local.has_source(&source) => {
                return Ok(TopicPlan::Copy { update: None, creation: None });
            }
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
        let is_complete =
            local.is_some_and(|it| it.image.partition_count() as usize >= source.partitions.len());
        let creation = (!is_complete).then(|| self.new_topic(name, &source, configs, &copy));
        Ok(TopicPlan::Copy { update: local.map(|_| copy), creation })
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

    pub fn report(&mut self, kind: Kind, topic: &str, cause: String) {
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
        self.lineage(name).is_some_and(|lineage| lineage.follows(self.cluster_id))
    }

    fn replaced_topic(&self, name: &str) -> Option<&'a TopicImage> {
        self.view
            .image
            .topic_named(name)
            .map(|topic| &**topic)
            .filter(|topic| self.replaced.contains(&topic.id))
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
        copy: &CopiedConfigs,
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
            configs: copy.values.clone().into_iter().collect(),
            assignments: Vec::new(),
        };
        if let Some(settings) = self.inherited_settings(name) {
            settings.apply(&mut topic);
        }
        let source_topic_id = source.id.map(id_bytes).unwrap_or_default();
        NewMirroredTopic { topic: Some(topic), source_topic_id, former_topic_ids }
    }
}

#[cfg(test)]
mod tests {
    use vltava_kafka_client::ConfigValue;
    use vltava_model::MirrorState::{Following, Paused, Promoted};

    use super::*;
    use crate::mirror_control::decide::testing::*;

    fn planner<'a>(view: &'a MirrorView, at_source: &[&str]) -> TopicPlanner<'a> {
        TopicPlanner::new(view, HERE, source(at_source), Some(BTreeMap::new())).unwrap()
    }

    fn configs(values: &[(&str, &str)]) -> Configs {
        let value = |text: &str| ConfigValue {
            value: text.to_owned(),
            is_explicit: true,
            memory: Default::default(),
        };
        let required = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
        required.iter().chain(values).map(|(name, text)| (name.to_string(), value(text))).collect()
    }

    fn topics_of(problems: &[MirrorProblem]) -> Vec<&str> {
        problems.iter().map(|problem| problem.topic.as_str()).collect()
    }

    /// Whether configs are updated, and how many partitions are requested.
    fn steps(plan: Result<TopicPlan, Refusal>) -> (bool, Option<u32>) {
        let Ok(TopicPlan::Copy { update, creation }) = plan else { panic!("the topic is not copied") };
        (update.is_some(), creation.map(|it| it.topic.unwrap().partition_count))
    }

    #[test]
    fn a_round_copies_the_following_topics_and_those_that_the_patterns_select() {
        let mut local =
            Local::mirroring(&["a.*"]).copy("a1", Following).copy("a2", Paused).copy("b1", Following);
        local.mirror.deleted_topics.insert("a3".to_owned());
        let at_source = ["a1", "a2", "a3", "a4", "b1", "b2"];
        let view = local.view();
        let mut round = planner(&view, &at_source);
        assert_eq!(round.select(false), ["a1", "a4", "b1"]);
        assert_eq!(topics_of(&round.problems), ["a3"], "it was deleted here");
        assert_eq!(topics_of(&round.omissions()), ["a3", "a4"]);

        local.mirror.is_paused = true;
        assert_eq!(planner(&local.view(), &at_source).select(false), ["a1", "b1"]);
    }

    #[test]
    fn after_a_failover_new_topics_are_only_reported() {
        let view = Local::mirroring(&[".*"]).copy_with("orders", Promoted, |it| it.is_failover = true).view();
        let mut round = planner(&view, &["new", "orders"]);
        assert!(round.select(true).is_empty());
        assert_eq!(topics_of(&round.problems), ["new"]);
    }

    #[test]
    fn a_copy_of_this_clusters_topic_is_not_copied_back() {
        let view = Local::mirroring(&[".*"]).view();
        for (state, is_copied) in [(Following, false), (Promoted, true)] {
            let lineages = Some(copied_from_here("orders", state, &[]));
            let mut round = TopicPlanner::new(&view, HERE, source(&["orders"]), lineages).unwrap();
            assert_eq!(!round.select(false).is_empty(), is_copied, "{state}");
        }
    }

    #[test]
    fn a_topic_is_created_updated_or_given_the_sources_partitions() {
        let view = Local::mirroring(&[".*"]).copy("orders", Following).view();
        let mut round = planner(&view, &["new", "orders"]);
        assert_eq!(steps(round.plan("new", &configs(&[]))), (false, Some(1)));
        assert_eq!(steps(round.plan("orders", &configs(&[]))), (true, None));
        round.metadata.topics.insert("orders".to_owned(), Ok(source_topic(source_id("orders"), 3)));
        assert_eq!(steps(round.plan("orders", &configs(&[]))), (true, Some(3)));
        round.metadata.topics.insert("orders".to_owned(), Ok(source_topic(TopicId::new(77), 3)));
        assert_eq!(steps(round.plan("orders", &configs(&[]))), (false, None), "it is another topic");
    }

    #[test]
    fn a_local_topic_is_replaced_only_for_a_resync() {
        let view = Local::mirroring(&[".*"]).ordinary("orders").ordinary(schema_registry::TOPIC).view();
        let mut round = planner(&view, &["orders", schema_registry::TOPIC]);
        assert_refused(round.plan("orders", &configs(&[])), "vltava mirror resync east --topic orders");
        assert_refused(round.plan(schema_registry::TOPIC, &configs(&[])), "vltava schemas recover");
        round.replaced.insert(local_id("orders"));
        let plan = round.plan("orders", &configs(&[]));
        assert!(matches!(plan, Ok(TopicPlan::Replace { old, .. }) if old == local_id("orders")));
    }

    #[test]
    fn an_unfinished_restore_is_not_copied() {
        let view = Local::mirroring(&[".*"]).view();
        let restoring = configs(&[(RESTORE_IN_PROGRESS.name(), "true")]);
        assert_refused(planner(&view, &["orders"]).plan("orders", &restoring), "has not finished");
    }

    #[test]
    fn a_scheduled_topic_may_deliver_only_to_a_topic_of_its_mirror() {
        let view = Local::mirroring(&["app-.*"]).ordinary("app-own").copy("app-jobs", Following).view();
        let plan = |target| {
            planner(&view, &["app-later"]).plan("app-later", &configs(&[(DELIVER_TO.name(), target)]))
        };
        assert_eq!(steps(plan("app-jobs")), (false, Some(1)));
        assert_eq!(steps(plan("app-new")), (false, Some(1)));
        assert_refused(plan("app-own"), "not part of the mirror");
        assert_refused(plan("payments"), "not part of the mirror");
    }

    #[test]
    fn a_mirror_warns_unless_it_has_the_sources_schemas() {
        let at_source = ["orders", schema_registry::TOPIC];
        let validated = configs(&[(VALUE_SCHEMA_VALIDATION.name(), "true")]);
        for (patterns, warns) in [(&at_source[..1], true), (&at_source[..], false)] {
            let view = Local::mirroring(patterns).view();
            let mut round = planner(&view, &at_source);
            steps(round.plan("orders", &validated));
            assert_eq!([round.schema_warning().is_some(), !round.problems.is_empty()], [warns; 2]);
        }
        assert_eq!(planner(&Local::mirroring(&["orders"]).view(), &["orders"]).schema_warning(), None);
    }
}
