//! Copies the source's topics, partitions and configs.

use vltava_kafka_client::{Cluster, Configs};
use vltava_model::Refusal;
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{MirrorProblemKind as Kind, NewMirroredTopic, NewMirroredTopics, TopicReplacement};

use super::MirrorControl;
use super::decide::topics::{TopicPlan, TopicPlanner};
use super::source::{self, source_error};
use super::view::{MirrorView, id_bytes};
use crate::mirror::{self, ConfigUpdate};

/// Bounds the memory of configs.
pub(super) const TOPICS_PER_STEP: usize = 200;
/// In one request to the controller, unless one topic has more.
const PARTITIONS_PER_REQUEST: u32 = 500;

pub(super) struct TopicSync<'a> {
    control: &'a MirrorControl,
    view: &'a MirrorView,
    source: &'a Cluster,
    pub planner: TopicPlanner<'a>,
    pub is_dry_run: bool,
    pub new_topics: Vec<String>,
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
        let planner = TopicPlanner::new(view, control.state.cluster_id(), metadata, lineages)?;
        Ok(Self { control, view, source, planner, is_dry_run: false, new_topics: Vec::new() })
    }

    /// Creates the selected topics and updates those that follow. After a failover, it only reports new topics.
    pub async fn copy_all(&mut self) -> Result<(), Refusal> {
        // The source may have taken so long to respond that a failover has completed since the round began.
        let current = MirrorView::find(&self.control.state, self.view.name());
        let names = self.planner.select(current.is_ok_and(|view| view.has_failed_over()));
        self.copy(&names).await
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
                    Err(refusal) => self.planner.report(Kind::NotCopied, &name, refusal.message),
                }
            }
            self.create(requests).await?;
        }
        Ok(())
    }

    /// Updates a topic's configs. Returns a request if the topic or some of its partitions are missing.
    async fn copy_one(&mut self, name: &str, configs: &Configs) -> Result<Option<NewMirroredTopic>, Refusal> {
        let (update, creation) = match self.planner.plan(name, configs)? {
            TopicPlan::Replace { old, copy } => {
                let time_ms = self.control.state.clock.certain_ms().ok();
                let request = TopicReplacement { topic_id: id_bytes(old), copy: Some(copy), time_ms };
                self.send(Change::ReplaceTopic(request)).await?;
                return Ok(None);
            }
            TopicPlan::Copy { update, creation } => (update, creation),
        };
        if let Some(configs) = update {
            let update = ConfigUpdate {
                state: &self.control.state,
                source: self.source,
                before: &self.view.image,
                is_dry_run: self.is_dry_run,
            };
            if let Err(refusal) = update.apply(&self.view.topics[name].record, &configs).await {
                self.planner.report(Kind::NotCopied, name, refusal.message);
            }
        }
        Ok(creation)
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
                Some(error) => self.planner.report(Kind::NotCopied, &topic.name, error.message),
                None => self.new_topics.push(topic.name),
            }
        }
        Ok(())
    }
}
