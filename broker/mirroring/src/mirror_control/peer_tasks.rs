//! The tasks that another broker, or this one, requests from all brokers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_groups::groups::requests;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_model::{ErrorCode, MetadataOffset, Refusal, TopicId};
use vltava_proto::v1::{
    CheckMirrorSourceRequest, CheckMirrorSourceResponse, MirrorTask, MirrorTaskRequest, MirrorTaskResponse,
};

use super::rounds::sync_topics;
use super::state_rounds::{next_round, set_unknown, sync_states};
use super::state_sync::{self, RoundKind};
use super::view::{MirrorView, blocked};
use super::{MirrorControl, local_status, paused_ends};

/// How long a status request waits for its round.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(15);

pub async fn check_source(
    control: &MirrorControl,
    caller: &Caller,
    request: CheckMirrorSourceRequest,
) -> Result<CheckMirrorSourceResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let source = control.mirrors.source(&request.source)?;
    let metadata = source.metadata(Some(&[])).await.map_err(blocked)?;
    let cluster_id = metadata.cluster_id.ok_or_else(|| blocked("the source reports no cluster id"))?;
    let source = source.expecting_cluster_id(&cluster_id);
    for address in metadata.brokers.values() {
        source.connect(address).await.map_err(blocked)?;
    }
    Ok(CheckMirrorSourceResponse { cluster_id })
}

pub async fn run_task(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTaskRequest,
) -> Result<MirrorTaskResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let state = &control.state;
    state.wait_for_metadata(MetadataOffset::new(request.metadata_offset)).await;
    let topics: BTreeSet<_> = request.topic_ids.iter().filter_map(|id| TopicId::from_slice(id)).collect();
    let view = MirrorView::find(state, &request.name)?;
    let name = &view.mirror.name;
    match request.task() {
        MirrorTask::Unspecified => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "this broker does not support the mirror task: upgrade it",
        )),
        MirrorTask::ReadPartitions => {
            let partitions = local_status::partitions(control, &view.image, &topics);
            Ok(MirrorTaskResponse { partitions, ..MirrorTaskResponse::default() })
        }
        MirrorTask::Report => Ok(report(control, &view)),
        MirrorTask::Sync if request.states_only => {
            let mut groups = next_round(control, name).await?;
            groups.retain(|group| !group.queue_topics.is_empty());
            Ok(MirrorTaskResponse { groups, ..MirrorTaskResponse::default() })
        }
        MirrorTask::Sync => {
            let rounds =
                async { tokio::join!(biased; sync_topics(control, name), sync_states(control, name)) };
            let has_timed_out = tokio::time::timeout(REFRESH_TIMEOUT, rounds).await.is_err();
            let mut response = report(control, &MirrorView::find(state, name)?);
            if has_timed_out {
                set_unknown(&mut response.groups, "the source did not respond in time");
            }
            Ok(response)
        }
        MirrorTask::FinalSync => final_sync(control, name, &topics).await,
        MirrorTask::HoldTransactions => Ok(super::demotion::hold_transactions(control, &view, &topics).await),
        MirrorTask::MarkOffsets => Ok(mark_offsets(control, &view, &topics).await),
    }
}

fn report(control: &MirrorControl, view: &MirrorView) -> MirrorTaskResponse {
    let mut groups = control.memories.of(&view.mirror.name).contents().groups.clone();
    groups.retain(|group| OFFSETS.coordinator(&view.image, &group.group_id) == Some(control.state.node_id));
    let topics = view.topics.values().map(|topic| topic.image.id).collect();
    let mut partitions = local_status::partitions(control, &view.image, &topics);
    paused_ends::apply(control, view, &mut partitions);
    MirrorTaskResponse {
        partitions,
        groups,
        problems: local_status::problems(control, view),
        group_partitions: Vec::new(),
    }
}

/// The response lists what was covered, because leadership may move between the brokers' rounds.
async fn final_sync(
    control: &MirrorControl,
    name: &Arc<str>,
    ids: &BTreeSet<TopicId>,
) -> Result<MirrorTaskResponse, Refusal> {
    let memory = control.memories.of(name);
    let _turn = memory.state_turn.acquire().await;
    let view = MirrorView::find(&control.state, name)?;
    let topics = view.filter(|topic| ids.contains(&topic.image.id) && topic.is_synced());
    let outcome = Box::pin(state_sync::run(control, &view, topics, RoundKind::Final)).await?;
    let coordinators = OFFSETS.find(&view.image).into_iter().flat_map(|topic| topic.partitions());
    let led = coordinators.filter(|(_, partition)| partition.leader == Some(control.state.node_id));
    Ok(MirrorTaskResponse {
        partitions: local_status::partitions(control, &view.image, ids),
        groups: outcome.groups,
        problems: outcome.problems,
        group_partitions: led.map(|(index, _)| index.get()).collect(),
    })
}

async fn mark_offsets(
    control: &MirrorControl,
    view: &MirrorView,
    ids: &BTreeSet<TopicId>,
) -> MirrorTaskResponse {
    let topics = view.filter(|topic| ids.contains(&topic.image.id) && topic.record.is_demoted);
    let names: Arc<BTreeSet<_>> = Arc::new(topics.iter().map(|topic| topic.image.name.clone()).collect());
    let results = requests::ask_each(&control.groups, move |turn| {
        turn.groups.mark_offsets_mirrored(|key| names.contains(&key.topic), turn.output);
    })
    .await;
    let covered = results.into_iter().filter(|(_, result)| result.is_ok());
    MirrorTaskResponse {
        group_partitions: covered.map(|(index, _)| index.get()).collect(),
        ..MirrorTaskResponse::default()
    }
}
