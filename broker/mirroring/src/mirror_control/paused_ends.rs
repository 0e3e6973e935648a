//! The source's log ends for paused topics. These have no fetcher, but a failover must report how far they are behind.

use tokio::time::Instant;
use vltava_kafka_client::OffsetKind;
use vltava_model::{MirrorState, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{self, MirrorPartitionStatus, MirrorTransition};

use super::memory::SourceEnd;
use super::source::SourceEnds;
use super::view::{MirrorView, names};
use super::{MirrorControl, transitions};

pub(super) async fn read(control: &MirrorControl, view: &MirrorView) -> Result<(), Refusal> {
    let memory = control.memories.of(&view.mirror.name);
    memory
        .contents()
        .paused_ends
        .retain(|partition, _| view.image.mirrors().topic(partition.topic).is_some_and(|it| !it.is_demoted));
    let node = Some(control.state.node_id);
    let topics = view.filter(|topic| {
        topic.record.state == MirrorState::Paused && topic.image.partitions().any(|(_, it)| it.leader == node)
    });
    if topics.is_empty() {
        return Ok(());
    }
    let source = control.mirrors.cluster(&view.mirror)?;
    let seen_at = Instant::now();
    let source_ends = SourceEnds::read(&source, &names(&topics), OffsetKind::HighWatermark).await?;
    // The earlier ends of such a topic would pass for its lag.
    let recreated = topics.iter().filter(|topic| {
        source_ends
            .topic_id(topic.name())
            .zip(topic.record.source_topic_id)
            .is_some_and(|(now, before)| now != before)
    });
    let failures = Vec::from_iter(recreated.map(|topic| MirrorTransition {
        reason: "the topic was deleted and created again at the source".to_owned(),
        ..transitions::transition(topic, v1::MirrorState::Failed)
    }));
    if !failures.is_empty() {
        transitions::apply(&control.state, view.name(), failures).await?;
    }
    let mut contents = memory.contents();
    for topic in &topics {
        // An unavailable topic keeps its earlier ends, which are reported with their age.
        for ((index, _), end) in topic.image.partitions().zip(source_ends.of(topic).unwrap_or_default()) {
            contents.paused_ends.insert(topic.image.topic_partition(index), SourceEnd { end, seen_at });
        }
    }
    Ok(())
}

/// Replaces the fetchers' last contact where this one is more recent.
pub(super) fn apply(control: &MirrorControl, view: &MirrorView, statuses: &mut [MirrorPartitionStatus]) {
    let memory = control.memories.of(&view.mirror.name);
    let contents = memory.contents();
    for status in statuses {
        let Some(topic) = TopicId::from_slice(&status.topic_id) else { continue };
        let partition = TopicPartition::new(topic, PartitionIndex::new(status.partition));
        let Some(source) = contents.paused_ends.get(&partition) else { continue };
        let age_ms = source.seen_at.elapsed().as_millis() as u64;
        if status.last_contact_ms.is_none_or(|fetched_ms| age_ms < fetched_ms) {
            status.last_source_end_offset = Some(source.end);
            status.last_contact_ms = Some(age_ms);
        }
    }
}
