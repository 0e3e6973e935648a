//! The positions of groups, at their coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::requests::visibility::authorise_unnamed;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_groups::groups::job::{Job, Turn};
use vltava_broker_groups::groups::share_records::{records_from_proto, records_to_proto};
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_groups::groups::{GroupCoordinators, requests};
use vltava_coordinator::{Coordinator, GroupId, OffsetAndMetadata, OffsetKey};
use vltava_metadata::{Image, TopicImage};
use vltava_model::{ErrorCode, Offset, OffsetRanges, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{
    CatalogGroup, ExportGroupsRequest, ExportGroupsResponse, GroupPosition, ImportGroupResponse,
};

use super::{await_topic, check_restoring, invalid, topic_id};

/// The groups of one partition of `__consumer_offsets`.
pub async fn export(
    groups: &GroupCoordinators,
    caller: &Caller,
    request: ExportGroupsRequest,
) -> Result<ExportGroupsResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    let (state, index) = (&groups.state, PartitionIndex::new(request.partition));
    let topics = request.topic_ids.iter().map(|id| topic_id(id)).collect::<Result<BTreeSet<_>, _>>()?;
    let image = state.image();
    let known = image.clone();
    let describable = |it: &&Arc<TopicImage>| may(caller, Operation::Describe, &Resource::Topic(&it.name));
    let deleted = image.stored_topics().filter(|it| request.with_deleted_topics && it.is_deleted());
    let deleted: BTreeSet<TopicId> = deleted.filter(describable).map(|it| it.id).collect();
    let (job, response) = Job::new(move |turn: &mut Turn<'_>| {
        let is_wanted = |id| {
            (known.topic(id).is_some_and(|it| !it.is_internal) || deleted.contains(&id))
                && (topics.is_empty() || topics.contains(&id))
        };
        let all = turn.groups.list().map(|group| describe(turn.groups, &known, &group.id, is_wanted));
        all.filter(|group| !group.positions.is_empty()).collect::<Vec<_>>()
    });
    match groups.hosts.of(index) {
        // If its host has stopped, the job is dropped, and there is no response.
        Some(queue) => drop(queue.send(job).await),
        None => drop(job),
    }
    let found = response.await.unwrap_or(Err(ErrorCode::NotCoordinator)).map_err(|code| {
        let leader = OFFSETS.find(&image).and_then(|topic| topic.partition(index)?.leader);
        let message = format!(
            "node {} is not ready to coordinate the groups of {}-{index}",
            state.node_id, OFFSETS.name
        );
        Refusal::new(code, message).with_leader(leader)
    })?;
    let mut topics = BTreeSet::new();
    for group in &found {
        let alias = "a group that reads these topics, which the audit log names";
        authorise_unnamed(caller, Operation::Describe, &Resource::Group(&group.group_id), alias)?;
        topics.extend(group.positions.iter().filter_map(|it| TopicId::from_slice(&it.topic_id)));
    }
    for id in topics.into_iter().filter(|id| image.topic(*id).is_some()) {
        target::topic(state, &image, caller, Operation::Describe, TopicRef::with_id(id))?;
    }
    Ok(ExportGroupsResponse { groups: found })
}

pub fn describe(
    groups: &Coordinator,
    image: &Image,
    id: &GroupId,
    is_wanted: impl Fn(TopicId) -> bool,
) -> CatalogGroup {
    let mut positions: BTreeMap<TopicPartition, GroupPosition> = BTreeMap::new();
    for (key, committed) in groups.all_committed(id) {
        // The name may be another topic's by now.
        let topic = match committed.topic_id {
            Some(id) => image.stored_topic(id),
            None => image.topic_named(&key.topic),
        };
        if let Some(topic) = topic {
            let position = positions.entry(topic.topic_partition(key.partition)).or_default();
            (position.offset, position.metadata) = (committed.offset.get(), committed.metadata.to_string());
        }
    }
    for (partition, progress) in groups.all_share_progress(id) {
        positions.entry(partition).or_default().records = Some(records_to_proto(&progress.records));
    }
    for (partition, done) in groups.done_dead_letters(id) {
        positions.entry(partition).or_default().done_dead_letters = done.distances().collect();
    }
    let positions =
        positions.into_iter().filter(|(it, _)| is_wanted(it.topic) && image.partition(*it).is_some());
    let named = |(it, position): (TopicPartition, GroupPosition)| GroupPosition {
        topic_id: it.topic.to_wire(),
        partition: it.partition.get(),
        ..position
    };
    CatalogGroup {
        group_id: id.to_string(),
        is_share_group: groups.is_share_group(id),
        positions: positions.map(named).collect(),
    }
}

/// Sets all positions of the request, or none.
pub async fn import(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: CatalogGroup,
) -> Result<ImportGroupResponse, Refusal> {
    let (state, id) = (&groups.state, GroupId::from(group.group_id));
    authorise(caller, Operation::Read, &Resource::Group(id.as_str()))?;
    let count = group.positions.len();
    let (mut offsets, mut states, mut done) = (Vec::new(), Vec::new(), Vec::new());
    for position in group.positions {
        let topic = await_topic(state, &position.topic_id).await?;
        let image = state.image();
        let topic = target::topic(state, &image, caller, Operation::Read, topic)?;
        check_restoring(state, topic)?;
        let partition = topic.topic_partition(PartitionIndex::new(position.partition));
        if image.partition(partition).is_none() {
            return Err(invalid(format!("topic '{}' has no partition {}", topic.name, position.partition)));
        }
        let end = position.records.as_ref().map_or(position.offset, |records| records.end_offset);
        let offset = Some(Offset::new(end))
            .filter(|it| *it < Offset::MAX)
            .ok_or_else(|| invalid("an offset is too large"))?;
        let value = OffsetAndMetadata {
            offset,
            // The restored log has other epochs.
            leader_epoch: None,
            metadata: position.metadata.into(),
            at_ms: state.clock.now_ms(),
            expires_ms: None,
            topic_id: Some(topic.id),
            is_mirrored: false,
            source: None,
        };
        offsets.push((OffsetKey { topic: topic.name.clone(), partition: partition.partition }, value));
        states.extend(position.records.map(|records| (partition, records_from_proto(records))));
        if !position.done_dead_letters.is_empty() {
            let ranges = OffsetRanges::from_distances(&position.done_dead_letters);
            done.push((
                partition,
                ranges.ok_or_else(|| invalid("the offset ranges of resolved dead letters are malformed"))?,
            ));
        }
    }
    if count == 0 || (group.is_share_group && id.as_str().is_empty()) {
        return Err(invalid("the group has no positions, or is a share group without an id"));
    }
    OFFSETS.ensure(state).await?;
    let (own, node) = (id.clone(), Caller::node());
    let restored =
        requests::ask_any(groups, &node, Operation::Read, &id, move |turn| match group.is_share_group {
            true => turn
                .groups
                .restore_share_group(&mut turn.context, &own, states, done, turn.output)
                .map(|()| false),
            false => turn.groups.restore_offsets(&own, offsets, turn.output),
        });
    let has_readers = restored.await??;
    let change = format!("positions in {count} partitions restored");
    caller.log_change("import_group", &Resource::Group(id.as_str()).to_string(), &change);
    Ok(ImportGroupResponse { has_readers })
}
