//! Handles copied groups that the source no longer lists: they are deleted, or its user may no longer describe them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_groups::groups::requests;
use vltava_coordinator::GroupId;
use vltava_kafka::messages::describe_groups_request::DescribeGroupsRequest;
use vltava_kafka_client::{Group, Metadata};
use vltava_mirror::Selection;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{MirrorGroupStatus, MirrorProblem, MirrorProblemKind};

use super::{Outcome, Round, RoundKind, check_current};
use crate::mirror_control::source::source_error;

const GROUPS_PER_REQUEST: usize = 1_000;
const CAUSE: &str = "the source's user may no longer describe it, so its offsets here may be stale";

/// ListGroups omits deleted and forbidden groups alike. DescribeGroups tells them apart at any broker, because it
/// authorizes a group before it looks for its coordinator.
pub(super) async fn check(
    round: &Round<'_>,
    metadata: &Metadata,
    selection: &Selection,
    listed: &[Group],
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let mut unlisted = copied_groups(round).await?;
    for group in listed {
        unlisted.remove(&group.id);
    }
    unlisted.retain(|id| selection.matches(id));
    for ids in Vec::from_iter(unlisted).chunks(GROUPS_PER_REQUEST) {
        let request = DescribeGroupsRequest { groups: ids.to_vec(), ..DescribeGroupsRequest::default() };
        let response = round.source.call_any(&request).await.map_err(source_error)?;
        let forbidden =
            response.groups.iter().filter(|it| it.error_code == ErrorCode::GroupAuthorizationFailed.number());
        let forbidden: BTreeSet<_> = forbidden.map(|group| &group.group_id).collect();
        for id in ids.iter().filter(|id| forbidden.contains(id)) {
            let problem = round.view.problem(MirrorProblemKind::NotCopied, "", CAUSE);
            outcome.problems.push(MirrorProblem { group_id: id.clone(), ..problem });
            outcome.groups.push(MirrorGroupStatus {
                group_id: id.clone(),
                reason: CAUSE.to_owned(),
                ..MirrorGroupStatus::default()
            });
        }
        if round.view.mirror.is_pruning_groups && round.kind == RoundKind::Periodic {
            let deleted = confirm_deleted(round, metadata, &request).await?;
            remove(round, ids.iter().filter(|id| deleted.contains(*id)).collect(), outcome).await;
        }
    }
    Ok(())
}

/// The groups of an offline coordinator are not listed either, so only a group's coordinator can confirm its deletion.
async fn confirm_deleted(
    round: &Round<'_>,
    metadata: &Metadata,
    request: &DescribeGroupsRequest,
) -> Result<BTreeSet<String>, Refusal> {
    let mut deleted = BTreeSet::new();
    for address in metadata.brokers.values() {
        let response = round.source.call(address, request).await.map_err(source_error)?;
        for group in response.groups.into_iter().take(GROUPS_PER_REQUEST) {
            let is_dead = group.error_code == 0 && group.group_state == "Dead";
            if is_dead || group.error_code == ErrorCode::GroupIdNotFound.number() {
                deleted.insert(group.group_id);
            }
        }
    }
    if !deleted.is_empty() {
        // DescribeGroups finds only classic groups, and their coordinator may have started since the first list.
        for group in round.source.list_groups(metadata).await.map_err(source_error)? {
            deleted.remove(&group.id);
        }
    }
    Ok(deleted)
}

async fn remove(round: &Round<'_>, ids: Vec<&String>, outcome: &mut Outcome) {
    let topics: Arc<BTreeMap<_, _>> =
        Arc::new(round.topics.values().map(|it| (it.image.id, it.clone())).collect());
    for name in ids {
        let id = GroupId::from(name.as_str());
        let group = id.clone();
        let state = round.control.state.clone();
        let topics = topics.clone();
        let result =
            requests::ask_any(&round.control.groups, &Caller::node(), Operation::Delete, &id, move |turn| {
                check_current(&state, &topics)?;
                Ok(turn.groups.remove_mirrored(&group, |topic| topics.contains_key(&topic), turn.output))
            })
            .await;
        match result.and_then(|removal| removal) {
            Ok(true) => {
                tracing::info!(mirror = round.view.name(), group = ?name, "removed a group that the source has deleted");
            }
            Ok(false) => {}
            Err(refusal) => round.report_error(outcome, name, &refusal),
        }
    }
}

/// The groups that this broker coordinates and that have mirrored offsets in the round's topics.
async fn copied_groups(round: &Round<'_>) -> Result<BTreeSet<String>, Refusal> {
    let topics: Arc<BTreeSet<String>> = Arc::new(round.topics.keys().cloned().collect());
    let ids: Arc<BTreeSet<_>> = Arc::new(round.topics.values().map(|topic| topic.image.id).collect());
    let results = round
        .ask_coordinators(move |turn| {
            let mut groups = turn.groups.mirrored_groups(|key| topics.contains(&*key.topic));
            // A read-only topic serves no share group, so all progress in it is copied.
            groups.extend(turn.groups.share_groups_of(|id| ids.contains(&id)));
            groups
        })
        .await?;
    Ok(results.iter().flatten().map(ToString::to_string).collect())
}
