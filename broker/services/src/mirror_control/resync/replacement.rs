//! Deletes topics, and creates them again as copies that keep this cluster's own settings.

use std::collections::BTreeMap;

use vltava_broker_core::requests::admin;
use vltava_metadata::{ConfigTarget, Image, TopicImage};
use vltava_mirror::resync::LocalSettings;
use vltava_model::Refusal;
use vltava_model::configs::table::DELETE_PROTECTION;
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{self, AlterConfigsRequest, ConfigResource, DeleteTopicsRequest, MirrorProblemKind};

use super::{Candidate, Resync};
use crate::mirror;
use crate::mirror_control::topic_sync::TopicSync;
use crate::mirror_control::view::{MirrorView, blocked, id_bytes};

fn local_settings(image: &Image, name: &str) -> Option<LocalSettings> {
    let topic = image.topic_named(name)?;
    Some(LocalSettings::new(
        topic.replication_factor(),
        image.configs().of(&ConfigTarget::Topic(topic.name.clone())),
    ))
}

impl Resync<'_> {
    pub(super) async fn replace(&mut self, candidates: &[Candidate]) -> Result<(), Refusal> {
        let control = self.control;
        let mut names = self.planned(true);
        let image = control.state.image();
        let replaced: BTreeMap<_, _> =
            names.iter().filter_map(|name| Some((name.clone(), local_settings(&image, name)?))).collect();
        for candidate in candidates {
            if let Some(local) = &candidate.local
                && names.contains(&candidate.name)
                && let Err(refusal) = self.delete(local).await
            {
                names.remove(&candidate.name);
                self.change.topics.retain(|topic| topic.name != candidate.name);
                self.block(&candidate.name, &refusal.message);
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        // A deletion excludes the topic's name from its mirror.
        let mut settings = MirrorView::find(&control.state, &self.request.name)?.mirror.to_record();
        settings.deleted_topics.retain(|name| !names.contains(name));
        mirror::change(&control.state, &self.request.name, Change::Put(settings)).await?;
        let view = MirrorView::find(&control.state, &self.request.name)?;
        let source = self.source.clone();
        let mut sync = TopicSync::begin(control, &view, &source).await?;
        sync.replaced.clone_from(&replaced);
        sync.copy(&Vec::from_iter(names)).await?;
        for problem in sync.problems.iter().filter(|problem| problem.kind() != MirrorProblemKind::Warning) {
            self.block(&problem.topic, &problem.cause);
        }
        self.report_lost_settings(&replaced);
        Ok(())
    }

    fn report_lost_settings(&mut self, replaced: &BTreeMap<String, LocalSettings>) {
        let image = self.control.state.image();
        for (name, before) in replaced {
            let lost = local_settings(&image, name).map(|after| before.lost_in(&after)).unwrap_or_default();
            if !lost.is_empty() {
                self.change.warnings.push(format!(
                    "topic {name} no longer has {}: check the mirror's overrides and the source's configs",
                    lost.join(", ")
                ));
            }
        }
    }

    async fn delete(&self, topic: &TopicImage) -> Result<(), Refusal> {
        let state = &self.control.state;
        if self.is_protected(topic) {
            let request = AlterConfigsRequest {
                target: Some(v1::ConfigTarget {
                    resource: ConfigResource::Topic.into(),
                    name: topic.name.to_string(),
                }),
                set: [(DELETE_PROTECTION.name().to_owned(), "false".to_owned())].into(),
                ..AlterConfigsRequest::default()
            };
            admin::alter_configs(state, self.caller, request).await?;
        }
        let request =
            DeleteTopicsRequest { topic_ids: vec![id_bytes(topic.id)], ..DeleteTopicsRequest::default() };
        let response = admin::delete_topics(state, self.caller, request).await?;
        response
            .topics
            .into_iter()
            .find_map(|topic| topic.error)
            .map_or(Ok(()), |error| Err(blocked(error.message)))
    }
}
