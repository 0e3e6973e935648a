//! The steps of a truncation that run at the replicas and the group coordinators. Each is safe to repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::read::{self, Isolation, Position, ReadRole};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, inspect, target};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests;
use vltava_broker_tiering::backup::import::import_batches;
use vltava_commitlog::log::{AbortedBatches, ReadError};
use vltava_mirror::fillers;
use vltava_mirror::resync::surplus_batches;
use vltava_model::batch::Batch;
use vltava_model::{
    ErrorCode, MetadataOffset, NodeId, Offset, PartitionIndex, Refusal, TopicId, TopicPartition,
};
use vltava_proto::v1::cut_step_request::Step;
use vltava_proto::v1::{
    CutStepRequest, CutStepResponse, GroupRewind, ImportBatchesRequest, LeaderCutLimits, PartitionOffset,
    ReplicaCutLimits, SurplusCopy,
};
use vltava_threads::{joined, offload};

use super::lost_results;
use crate::mirror_control::MirrorControl;
use crate::mirror_control::view::partition_offset;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 1 << 20;

pub(super) async fn request(
    state: &BrokerState,
    node: NodeId,
    step: Step,
) -> Result<CutStepResponse, Refusal> {
    let request = CutStepRequest { metadata_offset: state.image().offset().get(), step: Some(step) };
    let call = async |route: Route| route.mirror_peer().run_cut_step(request).await;
    state.peers.request(node, STEP_TIMEOUT, call).await
}

pub async fn run_cut_step(
    control: &MirrorControl,
    caller: &Caller,
    request: CutStepRequest,
) -> Result<CutStepResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let state = &control.state;
    let offset = MetadataOffset::new(request.metadata_offset);
    state.wait_for_metadata(offset).await;
    // Until this broker knows that the topic is stopped, it could compact or upload more than it reports.
    if state.image().offset() < offset {
        let message =
            format!("broker {} lacks the latest metadata: see `vltava cluster health`", state.node_id);
        return Err(Refusal::new(ErrorCode::BrokerNotAvailable, message));
    }
    let mut response = CutStepResponse::default();
    match request.step.ok_or_else(malformed)? {
        Step::Inspect(at) => response.limits = read_limits(state, &at).await?,
        Step::Read(from) => response.batches = Box::pin(read_surplus(state, &from)).await?,
        Step::Save(copy) => response.end_offset = Box::pin(save(state, copy)).await?,
        Step::Rewind(groups) => return rewind(control, &groups).await,
    }
    Ok(response)
}

fn malformed() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "the step needs a topic id of 16 bytes and a valid offset")
}

fn partition_of(at: &PartitionOffset) -> Result<TopicPartition, Refusal> {
    let topic = TopicId::from_slice(&at.topic_id).filter(|_| at.offset <= Offset::MAX.get());
    Ok(TopicPartition::new(topic.ok_or_else(malformed)?, PartitionIndex::new(at.partition)))
}

/// Returns `None` if the replica is offline.
async fn read_limits(state: &BrokerState, at: &PartitionOffset) -> Result<Option<ReplicaCutLimits>, Refusal> {
    let partition = partition_of(at)?;
    let offset = Offset::new(at.offset);
    let Some(handle) = state.partition(partition) else { return Ok(None) };
    let Some(reader) = handle.shared().reader() else { return Ok(None) };
    let remote_end = handle.shared().leader_epoch().map(|_| remote_end(&handle)).transpose()?;
    let (compacted_to, search) =
        inspect::log(state, &handle, |log| (log.compaction_reach(), log.boundary_search())).await?;
    let read = move || {
        let local_start = reader.log_start();
        let mut limits = ReplicaCutLimits {
            local_start: local_start.get(),
            compacted_to: compacted_to.get(),
            created_ms: reader.segments_from(local_start)?.first().map_or(i64::MAX, |it| it.created_ms),
            leader: None,
        };
        if let Some(remote_end) = remote_end {
            limits.leader = Some(LeaderCutLimits {
                boundary: search.last_up_to(offset)?.map(Offset::get),
                remote_end: remote_end.get(),
                surplus_ms: reader
                    .first_from(offset.max(local_start), reader.log_end()?)?
                    .map(|it| it.timestamp_ms),
            });
        }
        Ok(Some(limits))
    };
    joined(offload(read)).await.map_err(|error: ReadError| {
        Refusal::new(
            ErrorCode::KafkaStorageError,
            format!("{} can't be read: {error}", handle.shared().name()),
        )
    })
}

fn remote_end(handle: &PartitionHandle) -> Result<Offset, Refusal> {
    let shared = handle.shared();
    if !shared.tier().is_enabled() {
        return Ok(Offset::ZERO);
    }
    // Only a leader that has written its own manifest has fenced the uploads of earlier epochs.
    let led = shared.led_tier().filter(|led| led.deletions.is_some());
    led.map(|led| led.manifest.end()).ok_or_else(|| {
        let message =
            format!("the remote log of {} is not available: see `vltava store check`", shared.name());
        Refusal::new(ErrorCode::OffsetNotAvailable, message)
    })
}

async fn read_surplus(state: &Arc<BrokerState>, from: &PartitionOffset) -> Result<Bytes, Refusal> {
    let partition = partition_of(from)?;
    let offset = Offset::new(from.offset);
    let explain = |code| target::explain(state, partition, code);
    let position = Position {
        handle: state.partition(partition).ok_or_else(|| explain(ErrorCode::NotLeaderOrFollower))?,
        offset,
        max_bytes: READ_BYTES,
        epoch: None,
        isolation: Isolation::ReadCommitted,
        role: ReadRole::Leader,
    };
    let slice = read::read_uncounted(state, &position).await?;
    // Checked afterwards, because a concurrent resync may have given these offsets to the source's records.
    if !is_demoted(state, partition.topic) {
        return Err(Refusal::new(ErrorCode::PolicyViolation, "it is no longer stopped: repeat the command"));
    }
    if slice.bytes.is_empty() {
        return Err(explain(ErrorCode::OffsetNotAvailable));
    }
    joined(offload(move || {
        let aborted = AbortedBatches::new(&slice.aborted);
        let batches =
            surplus_batches(Batch::split(slice.bytes, usize::MAX)?, offset, |it| aborted.contains(it))?;
        Ok(Vec::from_iter(batches.into_iter().map(Batch::into_bytes)).concat().into())
    }))
    .await
}

fn is_demoted(state: &BrokerState, topic: TopicId) -> bool {
    state.image().mirrors().topic(topic).is_some_and(|it| it.is_demoted)
}

/// Appends the next part, and returns the committed end. That end is the only checkpoint.
async fn save(state: &BrokerState, copy: SurplusCopy) -> Result<u64, Refusal> {
    let start = copy.start.ok_or_else(malformed)?;
    let source = partition_of(&start)?;
    let caller = Caller::node();
    let mut import = ImportBatchesRequest {
        topic_id: copy.target_topic_id,
        partition: start.partition,
        ..ImportBatchesRequest::default()
    };
    let end = import_batches(state, &caller, import.clone()).await?.end_offset;
    if end >= copy.end_offset {
        return Ok(end);
    }
    if end <= start.offset {
        import.log_start_offset = end;
        import_batches(state, &caller, import.clone()).await?;
    }
    import.batches = match fillers(Offset::new(end)..Offset::new(start.offset)).next() {
        Some(filler) => filler.into_bytes(),
        None => {
            request(state, target::leader(state, source)?, Step::Read(partition_offset(source, end)))
                .await?
                .batches
        }
    };
    Ok(import_batches(state, &caller, ImportBatchesRequest { log_start_offset: 0, ..import })
        .await?
        .end_offset)
}

async fn rewind(control: &MirrorControl, request: &GroupRewind) -> Result<CutStepResponse, Refusal> {
    let ends = request.ends.iter().map(|end| Ok((partition_of(end)?, Offset::new(end.offset))));
    let ends: BTreeMap<_, _> = ends.collect::<Result<_, Refusal>>()?;
    let is_dry_run = request.dry_run;
    let state = control.state.clone();
    let results = requests::ask_each(&control.groups, move |turn| {
        let image = state.image();
        let name_of = |partition: &TopicPartition| Some(image.topic(partition.topic)?.name.clone());
        let names = BTreeSet::from_iter(ends.keys().filter_map(name_of));
        let readers = turn.groups.active_readers(&names);
        if !is_dry_run {
            let mut ends = ends.clone();
            ends.retain(|it, _| {
                is_demoted(&state, it.topic) && name_of(it).is_some_and(|name| !readers.contains_key(&name))
            });
            turn.groups.rewind_offsets(
                |key| ends.get(&image.topic_named(&key.topic)?.topic_partition(key.partition)).copied(),
                turn.output,
            );
            turn.groups.rewind_share_groups(&ends, turn.context.wall_ms, turn.output);
            lost_results::reset_queues(&state, turn, &names)?;
        }
        Ok::<_, Refusal>(readers)
    });
    let mut response = CutStepResponse::default();
    for (index, readers) in results.await {
        // The caller retries until every partition is covered.
        let Ok(readers) = readers else { continue };
        response.group_partitions.push(index.get());
        response.active_groups.extend(readers?.iter().map(|(topic, id)| (topic.to_string(), id.to_string())));
    }
    Ok(response)
}
