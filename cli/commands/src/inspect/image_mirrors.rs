//! Mirrors and their topics in `vltava inspect image`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use vltava_metadata::{Image, Mirror, MirroredTopic};

use crate::output::{Rows, or_dash};
use crate::text::one_line;
use crate::times::time_text;

#[derive(Serialize)]
pub struct MirrorsView {
    mirrors: Vec<MirrorView>,
    mirrored_topics: Vec<TopicView>,
}

#[derive(Serialize)]
struct MirrorView {
    name: String,
    source: String,
    source_cluster_id: String,
    topics: Vec<String>,
    exclude_topics: Vec<String>,
    groups: Vec<String>,
    exclude_groups: Vec<String>,
    deleted_topics: BTreeSet<String>,
    /// The ids that deleted topics had at the source, where known.
    deleted_copies: BTreeMap<String, String>,
    rate_bytes_per_second: Option<u64>,
    configs: BTreeMap<String, String>,
    replication_factor: u32,
    paused: bool,
    prune_groups: bool,
    version: u64,
}

#[derive(Serialize)]
struct TopicView {
    topic: Option<String>,
    topic_id: String,
    mirror: Option<String>,
    state: &'static str,
    reason: String,
    changed_at_ms: Option<i64>,
    source_topic_id: Option<String>,
    former_topic_ids: Vec<String>,
    cutover_offsets: Vec<u64>,
    failover: bool,
    demoted: bool,
    missed: Vec<MissedView>,
    late_writes: String,
    cuts: Vec<CutView>,
    may_lack_tombstones: bool,
    version: u64,
}

#[derive(Serialize)]
struct MissedView {
    partition: u32,
    start: u64,
    end: u64,
}

#[derive(Serialize)]
struct CutView {
    partition: u32,
    offset: u64,
    leader_epoch: u32,
    source_version: u64,
}

impl From<&Image> for MirrorsView {
    fn from(image: &Image) -> Self {
        Self {
            mirrors: image.mirrors().iter().map(|mirror| view_mirror(mirror)).collect(),
            mirrored_topics: image.mirrors().topics().map(|topic| view_topic(image, topic)).collect(),
        }
    }
}

fn view_mirror(mirror: &Mirror) -> MirrorView {
    MirrorView {
        name: mirror.name.to_string(),
        source: mirror.source.to_string(),
        source_cluster_id: mirror.source_cluster_id.to_string(),
        topics: mirror.topics.clone(),
        exclude_topics: mirror.exclude_topics.clone(),
        groups: mirror.groups.clone(),
        exclude_groups: mirror.exclude_groups.clone(),
        deleted_topics: mirror.deleted_topics.clone(),
        deleted_copies: mirror
            .deleted_copies
            .iter()
            .map(|(name, id)| (name.clone(), id.to_string()))
            .collect(),
        rate_bytes_per_second: mirror.rate_bytes_per_second,
        configs: mirror.configs.clone(),
        replication_factor: mirror.replication_factor,
        paused: mirror.is_paused,
        prune_groups: mirror.is_pruning_groups,
        version: mirror.version,
    }
}

fn view_topic(image: &Image, topic: &MirroredTopic) -> TopicView {
    let missed = topic.missed.iter().map(|range| MissedView {
        partition: range.partition.get(),
        start: range.start.get(),
        end: range.end.get(),
    });
    let cuts = topic.to_record().cuts.into_iter().map(|cut| CutView {
        partition: cut.partition,
        offset: cut.offset,
        leader_epoch: cut.leader_epoch,
        source_version: cut.source_version,
    });
    TopicView {
        topic: image.stored_topic(topic.id).map(|topic| topic.name.to_string()),
        topic_id: topic.id.to_string(),
        mirror: topic.mirror.as_deref().map(str::to_owned),
        state: topic.state.name(),
        reason: topic.reason.clone(),
        changed_at_ms: topic.time_ms,
        source_topic_id: topic.source_topic_id.map(|id| id.to_string()),
        former_topic_ids: topic.former_topic_ids.iter().map(ToString::to_string).collect(),
        cutover_offsets: topic.ends.iter().map(|end| end.get()).collect(),
        failover: topic.is_failover,
        demoted: topic.is_demoted,
        missed: missed.collect(),
        late_writes: topic.late_writes.clone(),
        cuts: cuts.collect(),
        may_lack_tombstones: topic.may_lack_tombstones,
        version: topic.version,
    }
}

impl MirrorsView {
    pub fn text(&self) -> String {
        let mut text = String::new();
        if !self.mirrors.is_empty() {
            let mut rows = Rows::new(&["mirror", "source", "source cluster", "paused", "topics", "groups"]);
            for mirror in &self.mirrors {
                rows.add([
                    mirror.name.clone(),
                    mirror.source.clone(),
                    one_line(&mirror.source_cluster_id),
                    mirror.paused.to_string(),
                    patterns(&mirror.topics, &mirror.exclude_topics),
                    patterns(&mirror.groups, &mirror.exclude_groups),
                ]);
            }
            text += &format!("\n{}", rows.render());
        }
        if !self.mirrored_topics.is_empty() {
            let mut rows = Rows::new(&["mirrored topic", "id", "mirror", "state", "since", "reason"]);
            for topic in &self.mirrored_topics {
                rows.add([
                    or_dash(topic.topic.as_ref()),
                    topic.topic_id.clone(),
                    or_dash(topic.mirror.as_ref()),
                    topic.state.to_owned(),
                    or_dash(topic.changed_at_ms.map(time_text)),
                    one_line(&topic.reason),
                ]);
            }
            text += &format!("\n{}", rows.render());
        }
        text
    }
}

fn patterns(included: &[String], excluded: &[String]) -> String {
    one_line(&match (included, excluded) {
        ([], _) => "-".to_owned(),
        (_, []) => included.join(","),
        _ => format!("{} except {}", included.join(","), excluded.join(",")),
    })
}
