//! Copies the configs of the selected groups, including queues whose workers have never started.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use vltava_broker_core::requests::{Caller, Operation, admin};
use vltava_broker_groups::groups::requests;
use vltava_coordinator::GroupId;
use vltava_kafka_client::{Configs, Error, Group};
use vltava_metadata::ConfigTarget;
use vltava_mirror::Selection;
use vltava_mirror::group_configs::{ConfigChanges, GroupConfigs};
use vltava_model::{ErrorClass, ErrorCode, Refusal};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{self, AlterConfigsRequest, ConfigResource, MirrorProblem, MirrorProblemKind as Kind};
use vltava_threads::lock;

use super::{Outcome, Round, RoundKind, group_error};
use crate::mirror_control::source::{self, source_error};
use crate::mirror_control::view::blocked;

const GROUPS_PER_STEP: usize = 200;
const CANNOT_LIST: &str = "the configs of queues whose workers have never started are not copied, so their jobs would \
                           be skipped: allow the source's user DescribeConfigs on the cluster and on the groups";

const EDITED: &str = "its configs were changed here, and stay so because another mirror may copy them too: give them \
                      the source's values, or a failover uses these";

const AFTER_FAILOVER: &str = "its configs differ from the source's, and stay so because topics of the mirror have failed \
                              over: give them the source's values if the group still runs there";

/// `listed` are the groups that exist at the source, and `is_own` selects those that this broker copies.
pub(super) async fn copy(
    round: &Round<'_>,
    listed: &[Group],
    is_own: impl Fn(&str) -> bool,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let listed: BTreeSet<&String> = listed.iter().map(|group| &group.id).collect();
    let configured = list_configured(round).await?;
    let has_list = configured.is_some();
    let mut ids = configured.unwrap_or_else(|| {
        outcome.problems.push(round.view.problem(Kind::Warning, "", CANNOT_LIST));
        listed.iter().copied().cloned().collect()
    });
    ids.retain(|id| is_own(id));
    {
        // A group leaves the source's list when its last config is cleared.
        let mut copied = lock(&round.memory.group_configs);
        copied.retain(|id, _| is_own(id));
        ids.extend(copied.keys().cloned());
    }
    for ids in Vec::from_iter(ids).chunks(GROUPS_PER_STEP) {
        for (id, configs) in round.source.group_configs(ids).await.map_err(source_error)? {
            let result = match configs {
                Ok(configs) => copy_group(round, &id, &convert(configs), outcome).await,
                // Most groups have no configs, and one warning has named the permission.
                Err(error) if !has_list && !error.is_retriable() => continue,
                Err(error) => Err(group_error(error)),
            };
            let Err(refusal) = result else { continue };
            let message = format!("its configs are not copied: {}", refusal.message);
            if listed.contains(&id) && refusal.code.class() == ErrorClass::GiveUp {
                // A consumer group works without them, and a queue with progress reports this itself.
                let problem = round.view.problem(Kind::Warning, "", message);
                outcome.problems.push(MirrorProblem { group_id: id, ..problem });
            } else {
                round.report_error(outcome, &id, &Refusal { message, ..refusal });
            }
        }
    }
    Ok(())
}

/// Returns `None` if the source's user may not list them.
async fn list_configured(round: &Round<'_>) -> Result<Option<BTreeSet<String>>, Refusal> {
    // Unlike Kafka's request, the export needs no permission on the cluster.
    let export = source::export(&round.source, None, Some(Subject::ConfiguredGroups(true))).await?;
    if let Some(groups) = export.and_then(|export| export.contents.configured_groups) {
        return Ok(Some(groups.group_ids.into_iter().collect()));
    }
    match round.source.configured_groups().await {
        Ok(ids) => Ok(Some(ids.into_iter().collect())),
        Err(Error::Unsupported { .. }) => Ok(Some(BTreeSet::new())),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Ok(None),
        Err(error) => Err(source_error(error)),
    }
}

async fn copy_group(
    round: &Round<'_>,
    group: &str,
    configs: &GroupConfigs,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let mut hasher = DefaultHasher::new();
    configs.hash(&mut hasher);
    let hash = configs.has_values().then(|| hasher.finish());
    let is_unchanged = lock(&round.memory.group_configs).get(group) == hash.map(Some).as_ref();
    let is_edited =
        is_unchanged && hash.is_some() && changes(round, group, configs) != ConfigChanges::default();
    if (is_unchanged && !is_edited) || has_own_progress(round, group).await? {
        return Ok(());
    }
    let obstacle = if may_have_failed_over(round, group, configs).await? {
        Some(AFTER_FAILOVER)
    } else if is_edited && round.kind == RoundKind::Periodic && has_other_mirror(round, group).await? {
        Some(EDITED)
    } else {
        None
    };
    if let Some(cause) = obstacle {
        let problem = round.view.problem(Kind::Warning, "", cause);
        outcome.problems.push(MirrorProblem { group_id: group.to_owned(), ..problem });
        return Ok(());
    }
    store(round, group, configs).await?;
    let mut copied = lock(&round.memory.group_configs);
    match hash {
        Some(hash) => copied.insert(group.to_owned(), Some(hash)),
        None => copied.remove(group),
    };
    Ok(())
}

/// Whether a copy would change a group that may now belong to this cluster. A group that has not started could read any
/// topic, so its configs are copied only if it has none here.
async fn may_have_failed_over(
    round: &Round<'_>,
    group: &str,
    configs: &GroupConfigs,
) -> Result<bool, Refusal> {
    if changes(round, group, configs) == ConfigChanges::default()
        || !round.view.topics.values().any(|topic| topic.record.has_failed_over())
    {
        return Ok(false);
    }
    let id = GroupId::from(group);
    let key = id.clone();
    let topics: BTreeSet<_> =
        requests::ask_any(&round.control.groups, &Caller::node(), Operation::Describe, &id, move |turn| {
            turn.groups.all_committed(&key).map(|(key, _)| key.topic.clone()).collect()
        })
        .await?;
    if topics.is_empty() {
        return Ok(round.view.image.configs().of(&ConfigTarget::Group(group.into())).next().is_some());
    }
    Ok(topics
        .iter()
        .filter_map(|name| round.view.topics.get(name))
        .any(|topic| topic.record.has_failed_over()))
}

/// Whether another mirror copies to this cluster, or from it to the source. The two would undo each other's changes.
async fn has_other_mirror(round: &Round<'_>, group: &str) -> Result<bool, Refusal> {
    for mirror in round.view.image.mirrors().iter().filter(|it| *it.name != *round.view.name()) {
        if Selection::new(&mirror.groups, &mirror.exclude_groups)?.matches(group)
            && round.view.image.mirrors().topics_of(&mirror.name).any(|it| it.state.is_read_only())
        {
            return Ok(true);
        }
    }
    let cluster_id = round.control.state.cluster_id();
    let lineages = source::lineages(&round.source).await?.unwrap_or_default();
    Ok(lineages.values().any(|lineage| lineage.follows(cluster_id)))
}

async fn has_own_progress(round: &Round<'_>, group: &str) -> Result<bool, Refusal> {
    let state = round.control.state.clone();
    let id = GroupId::from(group);
    let group = id.clone();
    requests::ask_any(&round.control.groups, &Caller::node(), Operation::Describe, &id, move |turn| {
        let image = state.image();
        turn.groups.has_own_progress(&group, |topic| {
            image.topic(topic).is_none() || image.mirrors().is_read_only(topic)
        })
    })
    .await
}

pub(super) async fn read(round: &Round<'_>, group: &Group) -> Result<GroupConfigs, Refusal> {
    let mut all = round.source.group_configs(std::slice::from_ref(&group.id)).await.map_err(group_error)?;
    let configs = all.remove(&group.id).ok_or_else(|| blocked("the source omits its configs"))?;
    configs.map(convert).map_err(group_error)
}

fn convert(configs: Configs) -> GroupConfigs {
    GroupConfigs::new(
        configs.into_iter().map(|(name, config)| (name, config.is_explicit.then_some(config.value))),
    )
}

fn changes(round: &Round<'_>, group: &str, configs: &GroupConfigs) -> ConfigChanges {
    let image = round.control.state.image();
    let target = ConfigTarget::Group(group.into());
    configs.changes(|name| image.configs().value(&target, name))
}

pub(super) async fn store(round: &Round<'_>, group: &str, configs: &GroupConfigs) -> Result<(), Refusal> {
    let changes = changes(round, group, configs);
    if changes == ConfigChanges::default() {
        return Ok(());
    }
    let request = AlterConfigsRequest {
        target: Some(v1::ConfigTarget { resource: ConfigResource::Group.into(), name: group.to_owned() }),
        set: changes.set.into_iter().collect(),
        clear: changes.clear,
        ..AlterConfigsRequest::default()
    };
    admin::alter_configs(&round.control.state, &Caller::node(), request).await.map(drop)
}
