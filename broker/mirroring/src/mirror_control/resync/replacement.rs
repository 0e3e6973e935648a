//! Replaces topics with new copies that keep this cluster's own settings.

use std::collections::BTreeSet;

use vltava_metadata::Image;
use vltava_model::Refusal;
use vltava_proto::v1::MirrorProblemKind;
use vltava_proto::v1::change_mirror_request::Change;

use super::{Candidate, Resync};
use crate::mirror;
use crate::mirror_control::decide::topics::local_settings;
use crate::mirror_control::topic_sync::TopicSync;
use crate::mirror_control::view::MirrorView;

impl Resync<'_> {
    /// A topic whose copy can't be created is kept, so a repeated command finds it again.
    pub(super) async fn replace(&mut self, candidates: &[Candidate]) -> Result<(), Refusal> {
        let control = self.control;
        let mut names = self.planned(true);
        if names.is_empty() {
            return Ok(());
        }
        // An earlier deletion excludes the topic's name from its mirror.
        let mut settings = MirrorView::find(&control.state, &self.request.name)?.mirror.to_record();
        settings.deleted_topics.retain(|name| !names.contains(name));
        mirror::change(&control.state, &self.request.name, Change::Put(settings)).await?;
        let view = MirrorView::find(&control.state, &self.request.name)?;
        let source = self.source.clone();
        let mut sync = TopicSync::begin(control, &view, &source).await?;
        let replaced = candidates.iter().filter(|candidate| names.contains(&candidate.name));
        sync.planner.replaced = replaced.filter_map(|candidate| Some(candidate.local.as_ref()?.id)).collect();
        sync.copy(&Vec::from_iter(names.iter().cloned())).await?;
        for problem in
            sync.planner.problems.iter().filter(|problem| problem.kind() != MirrorProblemKind::Warning)
        {
            names.remove(&problem.topic);
            self.change.topics.retain(|topic| topic.name != problem.topic);
            self.block(&problem.topic, &problem.cause);
        }
        self.report_lost_settings(&view.image, &names);
        Ok(())
    }

    fn report_lost_settings(&mut self, earlier: &Image, replaced: &BTreeSet<String>) {
        let image = self.control.state.image();
        for name in replaced {
            let Some(before) = local_settings(earlier, name) else { continue };
            let lost = local_settings(&image, name).map(|after| before.lost_in(&after)).unwrap_or_default();
            if !lost.is_empty() {
                self.change.warnings.push(format!(
                    "topic {name} no longer has {}: check the mirror's overrides and the source's configs",
                    lost.join(", ")
                ));
            }
        }
    }
}
