//! Copies the progress of scheduled delivery, for the partitions that this broker leads.

use std::collections::BTreeSet;

use vltava_broker_queues::schedules::{records, state_requests};
use vltava_model::configs::table::DELIVER_TO;
use vltava_model::{ErrorClass, PartitionIndex, Refusal};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{CatalogPartition, ExportCatalogRequest, MirrorProblemKind};

use super::{LogEnds, Outcome, Round, RoundKind};
use crate::mirror_control::export_limits::schedule_bytes;
use crate::mirror_control::source::{self, source_partition};
use crate::mirror_control::view::{LocalTopic, blocked};

pub(super) async fn copy(round: &Round<'_>, outcome: &mut Outcome) {
    let state = &round.control.state;
    let mut led = BTreeSet::new();
    for topic in round.topics.values() {
        let is_led = topic.image.partitions().any(|(_, it)| it.leader == Some(state.node_id));
        if !is_led || state.topic_config(topic.image.id).delivery.is_none() {
            continue;
        }
        led.insert(topic.image.id);
        if let Err(refusal) = copy_topic(round, topic).await
            && (round.kind == RoundKind::Final || refusal.code.class() == ErrorClass::GiveUp)
        {
            let cause = format!("the progress of its scheduled delivery is not copied: {}", refusal.message);
            outcome.problems.push(round.view.problem(MirrorProblemKind::NotCopied, topic.name(), cause));
        }
    }
    round.memory.contents().schedules.retain(|id, _| led.contains(id));
}

async fn copy_topic(round: &Round<'_>, topic: &LocalTopic) -> Result<(), Refusal> {
    let request = ExportCatalogRequest { topics: vec![topic.name().to_owned()], with_passwords: false };
    let mut export = source::export(&round.source, None, Some(Subject::Catalog(request))).await?;
    let source = export.as_mut().and_then(|export| export.contents.catalog.as_mut()?.topics.pop());
    let mut source = source.ok_or_else(|| blocked("the source does not export it"))?;
    let has_open_step =
        source.partitions.iter().filter_map(|it| it.schedule.as_ref()).any(|it| it.step.is_some());
    let mut topics = BTreeSet::from([topic.name().to_owned()]);
    topics.extend(source.configs.remove(DELIVER_TO.name()));
    let ends = round.read_ends(topics.clone()).await?;
    let required = round.required_ends(&topics, &ends);
    let release = {
        let mut contents = round.memory.contents();
        let deferred = contents.schedules.entry(topic.image.id).or_default();
        let release = deferred.offer(source.partitions, required, &ends.local);
        deferred.charge(|state| round.control.memories.reserve_deferred(schedule_bytes(state)?));
        release
    };
    if round.kind == RoundKind::Final && (has_open_step || !release.is_latest) {
        return Err(blocked("the source is delivering records, or its deliveries are not copied yet"));
    }
    match release.state {
        Some(partitions) => store(round, topic, &partitions, &ends).await,
        None => Ok(()),
    }
}

async fn store(
    round: &Round<'_>,
    topic: &LocalTopic,
    partitions: &[CatalogPartition],
    ends: &LogEnds,
) -> Result<(), Refusal> {
    let schedules = &round.control.schedules;
    for (index, source) in (0..).zip(partitions) {
        let partition = topic.image.topic_partition(PartitionIndex::new(index));
        let led = topic
            .image
            .partition(partition.partition)
            .filter(|it| it.leader == Some(schedules.state.node_id));
        let end = ends.local.get(&source_partition(topic.name(), index));
        let (Some(led), Some(progress), Some(end)) = (led, &source.schedule, end) else { continue };
        let copy = records::from_proto(progress).map_err(blocked)?.restored(*end, led.leader_epoch);
        // An idle schedule costs no write. If this read fails, the write reports why.
        if state_requests::load(schedules, partition, None).await.is_ok_and(|(_, stored)| stored == copy) {
            continue;
        }
        // A promotion raises the leader epoch, so the task that then delivers fences this write.
        let (generation, _) = state_requests::load(schedules, partition, Some(led.leader_epoch)).await?;
        state_requests::store(schedules, partition, (generation, 1), &copy).await?;
    }
    Ok(())
}
