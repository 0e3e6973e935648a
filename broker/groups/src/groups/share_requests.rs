//! Requests to share groups: of their members, and of the leaders of their partitions.

use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_coordinator::{
    ConsumerHeartbeatResult, GroupId, LoadedShareState, MemberId, Owner, ShareHeartbeat, ShareWrite,
};
use vltava_model::{ErrorCode, LeaderEpoch, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{
    LoadShareStateRequest, LoadShareStateResponse, SharePartitionKey, StoreShareStateRequest,
    StoreShareStateResponse,
};

use super::share_records::{progress_from_proto, progress_to_proto, records_from_proto, records_to_proto};
use super::{GroupCoordinators, requests};

/// The length of a UUID as text.
const MEMBER_ID_MAX: usize = 36;

pub fn member_id(id: &str) -> Result<MemberId, Refusal> {
    match id.chars().count() {
        1..=MEMBER_ID_MAX => Ok(id.into()),
        _ => Err(invalid(&format!("a member id must have 1 to {MEMBER_ID_MAX} characters"))),
    }
}

/// Handles a heartbeat, by which a member also joins and leaves.
///
/// # Errors
/// Like [`requests::ask`]; `TOPIC_AUTHORIZATION_FAILED` for a topic that the caller may not describe; or an error
/// after which the member has to join again.
pub async fn heartbeat(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    heartbeat: ShareHeartbeat,
) -> Result<ConsumerHeartbeatResult, Refusal> {
    groups.state.require_metadata()?;
    for topic in heartbeat.topics.iter().flatten() {
        authorise(caller, Operation::Describe, &Resource::Topic(topic))?;
    }
    let id = group.clone();
    let response = requests::ask(groups, caller, Operation::Read, group, move |turn| {
        turn.groups.share_heartbeat(&mut turn.context, &id, heartbeat, turn.output)
    });
    response.await?
}

/// Loads the state of a partition that this broker leads from the group's coordinator, which may be another broker.
pub async fn load_state(
    groups: &GroupCoordinators,
    group: &GroupId,
    partition: TopicPartition,
    leader_epoch: LeaderEpoch,
) -> Result<LoadedShareState, Refusal> {
    let state = &groups.state;
    let mut replaced_owner = 0;
    // A second load in one epoch needs two requests, because the first only learns the owner.
    for _ in 0..2 {
        let request = LoadShareStateRequest {
            key: Some(key(group, partition)),
            leader_epoch: leader_epoch.get(),
            replaced_owner: Some(replaced_owner),
        };
        let node = requests::coordinator(state, &Caller::node(), group).await?;
        let local =
            async |request: LoadShareStateRequest| load_state_here(groups, &Caller::node(), request).await;
        let remote = async |route: Route, request: LoadShareStateRequest| {
            route.group_peer().load_share_state(request).await
        };
        let response =
            state.peers.dispatch(node, state.options.groups.commit_timeout, request, local, remote).await?;
        if !response.has_other_owner {
            let progress = response.progress.map(progress_from_proto);
            return Ok(LoadedShareState { owner: parse_owner(response.owner)?, progress });
        }
        replaced_owner = response.owner;
    }
    let message = format!("an earlier request has loaded the state of share group '{group}' meanwhile");
    Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, message))
}

/// Stores a partition's state at the group's coordinator. Returns when every in-sync replica has it.
pub async fn store_state(
    groups: &GroupCoordinators,
    group: &GroupId,
    partition: TopicPartition,
    write: &ShareWrite,
) -> Result<(), Refusal> {
    let request = StoreShareStateRequest {
        key: Some(key(group, partition)),
        owner: write.owner.get(),
        sequence: write.sequence,
        records: Some(records_to_proto(&write.records)),
    };
    let state = &groups.state;
    let node = requests::coordinator(state, &Caller::node(), group).await?;
    let local =
        async |request: StoreShareStateRequest| store_state_here(groups, &Caller::node(), request).await;
    let remote = async |route: Route, request: StoreShareStateRequest| {
        route.group_peer().store_share_state(request).await
    };
    state.peers.dispatch(node, state.options.groups.commit_timeout, request, local, remote).await.map(drop)
}

/// [`load_state`] at the coordinator.
pub async fn load_state_here(
    groups: &GroupCoordinators,
    caller: &Caller,
    request: LoadShareStateRequest,
) -> Result<LoadShareStateResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let (group, partition) = parse_key(request.key)?;
    let id = group.clone();
    let epoch = LeaderEpoch::new(request.leader_epoch);
    let node = Caller::node();
    let response = requests::ask(groups, &node, Operation::Read, &group, move |turn| {
        if let Some(owner) = turn.groups.share_state_owner(&id, partition, epoch)
            && request.replaced_owner.is_some_and(|replaced| replaced != owner.get())
        {
            return Ok(LoadShareStateResponse { owner: owner.get(), progress: None, has_other_owner: true });
        }
        let loaded = turn.groups.load_share_state(&mut turn.context, &id, (partition, epoch), turn.output)?;
        let progress = loaded.progress.as_ref().map(progress_to_proto);
        Ok(LoadShareStateResponse { owner: loaded.owner.get(), progress, has_other_owner: false })
    });
    response.await?
}

/// [`store_state`] at the coordinator.
pub async fn store_state_here(
    groups: &GroupCoordinators,
    caller: &Caller,
    request: StoreShareStateRequest,
) -> Result<StoreShareStateResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let (group, partition) = parse_key(request.key)?;
    let records = records_from_proto(request.records.ok_or_else(|| invalid("the records are missing"))?);
    let write = ShareWrite { owner: parse_owner(request.owner)?, sequence: request.sequence, records };
    let (id, node) = (group.clone(), Caller::node());
    let stored = requests::ask(groups, &node, Operation::Read, &group, move |turn| {
        turn.groups.store_share_state(&mut turn.context, &id, (partition, write), turn.output)
    });
    stored.await?.map(|()| StoreShareStateResponse {})
}

fn key(group: &GroupId, partition: TopicPartition) -> SharePartitionKey {
    let topic_id = partition.topic.to_bytes().to_vec().into();
    SharePartitionKey { group_id: group.to_string(), topic_id, partition: partition.partition.get() }
}

fn parse_key(key: Option<SharePartitionKey>) -> Result<(GroupId, TopicPartition), Refusal> {
    let key = key.unwrap_or_default();
    let topic = TopicId::from_slice(&key.topic_id).ok_or_else(|| invalid("a topic id must be 16 bytes"))?;
    Ok((key.group_id.into(), TopicPartition::new(topic, PartitionIndex::new(key.partition))))
}

fn parse_owner(owner: u64) -> Result<Owner, Refusal> {
    Owner::new(owner).ok_or_else(|| invalid("the owner must not be 0"))
}

fn invalid(why: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}
