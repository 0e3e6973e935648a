//! What deleting, restoring and growing a topic mean for its mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::{Mirror, MirroredTopic, TopicImage, record};
use vltava_model::{ErrorCode, MirrorState};
use vltava_proto::v1::MetadataRecord;

use super::{Refusal, View, offset_after};

pub(super) const DELETED_TOPICS_MAX: usize = Mirror::DELETED_TOPICS_MAX;

/// A version that no earlier decision has used, also for a mirror that was deleted and created again.
pub(super) fn next_version(view: &View) -> u64 {
    offset_after(view, 1).get()
}

fn mirror_of<'a>(view: &View<'a>, topic: &TopicImage) -> Option<&'a Arc<Mirror>> {
    let mirrors = view.image.mirrors();
    mirrors.get(mirrors.topic(topic.id)?.mirror.as_deref()?)
}

/// A partition that the source lacks could never be promoted.
pub(super) fn check_growth(view: &View, name: &str) -> Result<(), Refusal> {
    if view.image.topic_named(name).is_some_and(|topic| view.image.mirrors().is_read_only(topic.id)) {
        let what = format!("topic {name} is mirrored: add the partitions at the source, or promote it first");
        return Err(Refusal::new(ErrorCode::PolicyViolation, what));
    }
    Ok(())
}

/// The mirrors that a deletion changes, so that they do not copy the deleted topics again.
#[derive(Default)]
pub(super) struct MirrorExclusions(BTreeMap<Arc<str>, Mirror>);

impl MirrorExclusions {
    pub fn add(&mut self, view: &View, topic: &TopicImage) -> Result<(), Refusal> {
        let Some(before) = mirror_of(view, topic) else { return Ok(()) };
        let mirror = self
            .0
            .entry(before.name.clone())
            .or_insert_with(|| Mirror { version: next_version(view), ..Mirror::clone(before) });
        if mirror.deleted_topics.len() >= DELETED_TOPICS_MAX {
            let what = format!(
                "mirror {} excludes {DELETED_TOPICS_MAX} deleted topics already: exclude them by a pattern with \
                 `vltava mirror alter`, or delete the mirror",
                mirror.name
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, what));
        }
        mirror.deleted_topics.insert(topic.name.to_string());
        if let Some(id) = view.image.mirrors().topic(topic.id).and_then(|copy| copy.source_topic_id) {
            mirror.deleted_copies.insert(topic.name.to_string(), id);
        }
        Ok(())
    }

    /// Only its topics show that a mirror has failed over. It is paused with the last of them, because it would otherwise
    /// copy the former primary's topics again.
    pub fn into_records(mut self, view: &View) -> Vec<MetadataRecord> {
        for mirror in self.0.values_mut() {
            let topics = || view.image.mirrors().topics_of(&mirror.name);
            let before = topics().filter(|it| view.image.topic(it.id).is_some());
            let after = topics().filter(|it| {
                view.image.topic(it.id).is_some_and(|topic| !mirror.deleted_topics.contains(&*topic.name))
            });
            mirror.is_paused |=
                MirroredTopic::have_failed_over(before) && !MirroredTopic::have_failed_over(after);
        }
        self.0.values().map(record::mirror).collect()
    }
}

/// Makes a topic independent of its mirror. It keeps the ids that it had at the source.
pub(super) fn detach(view: &View, before: &MirroredTopic) -> MetadataRecord {
    let is_promoted_now = before.state.is_read_only();
    record::mirrored_topic(&MirroredTopic {
        mirror: None,
        is_demoted: false,
        state: MirrorState::Promoted,
        is_failover: before.is_failover || is_promoted_now,
        version: if is_promoted_now { next_version(view) } else { before.version },
        ..before.clone()
    })
}

/// A following topic comes back paused, because the source's log start would delete the records that the operator
/// may be after. Under another name it becomes an ordinary topic.
pub(super) fn after_undeletion(view: &View, topic: &TopicImage, name: &str) -> Vec<MetadataRecord> {
    let Some((before, mirror)) = view.image.mirrors().topic(topic.id).zip(mirror_of(view, topic)) else {
        return Vec::new();
    };
    if *topic.name != *name {
        return vec![detach(view, before)];
    }
    let version = next_version(view);
    let mut records = Vec::new();
    if matches!(before.state, MirrorState::Following | MirrorState::Stopped) && !before.is_demoted {
        records.push(record::mirrored_topic(&MirroredTopic {
            state: MirrorState::Paused,
            reason: "the topic was deleted and restored".to_owned(),
            version,
            ..MirroredTopic::clone(before)
        }));
    }
    let mut mirror = Mirror { version, ..Mirror::clone(mirror) };
    if mirror.deleted_topics.remove(name) {
        records.push(record::mirror(&mirror));
    }
    records
}
