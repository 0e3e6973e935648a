//! Creates, alters, pauses, resumes and deletes mirrors.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_core::configs::check_store;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_metadata::Mirror;
use vltava_mirror::{Overrides, Selection};
use vltava_model::configs::table::CLEANUP_POLICY;
use vltava_model::{ClusterId, ErrorCode, MirrorState, Refusal};
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{
    DeleteMirrorRequest, MirrorChange, MirrorProblemKind, MirrorRecord, MirrorTask, MirrorTopicsRequest,
    PutMirrorRequest,
};

use super::decide::pause::{self, StateChange};
use super::topic_sync::TopicSync;
use super::transitions::{self, audit, topic_change};
use super::view::{MirrorView, blocked, names};
use super::{MirrorControl, brokers, exclusions};
use crate::mirror;

/// The response lists the topics of the mirror. Its blockers name those that can't be copied.
pub async fn put(
    control: &MirrorControl,
    caller: &Caller,
    request: PutMirrorRequest,
) -> Result<MirrorChange, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    let state = &control.state;
    let mirror = check(control, Mirror::from_record(&request.settings.unwrap_or_default())).await?;
    let name = mirror.name.clone();
    let overrides = Overrides::new(&mirror.configs)?;
    overrides.values().try_for_each(|config| check_store(&state.options, &[config].into()))?;
    let preview = MirrorView::of(state.image(), Arc::new(mirror.clone()));
    if request.release_excluded {
        exclusions::check_release(&preview)?;
    }
    // From the copies, because the source may be down, and paused topics get the overrides later.
    let mut policies = cleanup_policies(&preview);
    let mut view = if request.dry_run {
        preview
    } else {
        OFFSETS.ensure(state).await?;
        mirror::change(state, &name, Change::Put(mirror.to_record())).await?;
        let change = format!("copies topics {:?} and groups {:?}", mirror.topics, mirror.groups);
        caller.log_change("put_mirror", &format!("mirror {name}"), &change);
        MirrorView::find(state, &name)?
    };
    let mut change = MirrorChange::default();
    let excluded = names(&exclusions::excluded_topics(&view)?);
    if request.release_excluded {
        if !request.dry_run {
            exclusions::release(state, caller, &view).await?;
        }
        for name in &excluded {
            view.topics.remove(name.as_str());
            policies.remove(name);
        }
    }
    let fate = match request.release_excluded {
        true => "released topics accept writes here, and get no more records from the source",
        false => "excluded topics stay in the mirror until you delete them, or add --release-excluded",
    };
    change.warnings.extend(topics_warning(fate, &excluded));
    match copy_topics(control, &view, &overrides, request.dry_run, &mut change).await {
        Ok(source_policies) => policies.extend(source_policies),
        Err(refusal) => change.blockers.push(refusal.message),
    }
    for (loss, topics) in overrides.cleanup_losses(&policies) {
        change.warnings.extend(topics_warning(&loss, &topics));
        change.cleanup_changes.extend(topics);
    }
    if !request.dry_run {
        // Clients that start next find the topics at every broker that responds.
        brokers::run(state, &name, MirrorTask::ReadPartitions, &[]).await;
    }
    Ok(change)
}

fn cleanup_policies(view: &MirrorView) -> BTreeMap<String, String> {
    let copies = view.topics.values().filter(|topic| topic.record.state.is_read_only());
    let policies = copies.map(|topic| {
        let policy =
            view.image.own_config(&topic.image, CLEANUP_POLICY.name()).unwrap_or(CLEANUP_POLICY.default);
        (topic.name().to_owned(), policy.to_owned())
    });
    policies.collect()
}

fn topics_warning(text: &str, topics: &[String]) -> Option<String> {
    (!topics.is_empty()).then(|| format!("{text}: {}", topics.join(", ")))
}

/// Validates the settings, and fills in the source's cluster id.
async fn check(control: &MirrorControl, mut mirror: Mirror) -> Result<Mirror, Refusal> {
    let state = &control.state;
    if mirror.topics.is_empty() {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "a mirror needs at least one topic pattern"));
    }
    let topics = Selection::new(&mirror.topics, &mirror.exclude_topics)?;
    Selection::new(&mirror.groups, &mirror.exclude_groups)?;
    mirror.deleted_topics.retain(|name| topics.matches_topic(name));
    state.read_index.catch_up_once().await;
    let image = state.image();
    state.check_metadata(&image)?;
    let broker_count = image.brokers().count();
    if mirror.replication_factor as usize > broker_count {
        let message =
            format!("the replication factor exceeds the number of brokers, which is {broker_count}");
        return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message));
    }
    // An existing mirror can be altered while its source is down.
    if mirror.version > 0 && image.mirrors().get(&mirror.name).is_some_and(|old| old.source == mirror.source)
    {
        return Ok(mirror);
    }
    let id = brokers::check_source(state, &mirror.source).await?;
    let file = format!("{}.properties", mirror.source);
    if ClusterId::of_text(&id) == state.cluster_id() {
        return Err(blocked(format!(
            "{file} leads to this cluster itself: correct its bootstrap.servers. If it leads to another cluster that \
             also has the id {id:?}, create this cluster again with another cluster id"
        )));
    }
    if !mirror.source_cluster_id.is_empty()
        && ClusterId::of_text(&mirror.source_cluster_id) != ClusterId::of_text(&id)
    {
        let expected = &mirror.source_cluster_id;
        return Err(blocked(format!(
            "{file} leads to cluster {id:?}, not {expected:?}: correct its bootstrap.servers"
        )));
    }
    Ok(Mirror { source_cluster_id: id.into(), ..mirror })
}

/// Returns [`TopicSync::overridden_policies`].
async fn copy_topics(
    control: &MirrorControl,
    view: &MirrorView,
    overrides: &Overrides,
    is_dry_run: bool,
    change: &mut MirrorChange,
) -> Result<BTreeMap<String, String>, Refusal> {
    let source =
        control.mirrors.source(&view.mirror.source)?.expecting_cluster_id(&view.mirror.source_cluster_id);
    let mut sync = TopicSync::begin(control, view, &source).await?;
    sync.is_dry_run = is_dry_run;
    sync.copy_all().await?;
    change.warnings.extend(sync.planner.schema_warning());
    let mut names = sync.new_topics;
    names.extend(view.topics.keys().map(ToString::to_string));
    names.sort();
    names.dedup();
    let untiered = "remote.storage.enable does not apply to compacted and scheduled topics";
    change.warnings.extend(topics_warning(untiered, &sync.planner.untiered_topics));
    change.warnings.extend(topics_warning("these overrides match no topic yet", &overrides.unused(&names)));
    change.topics = names.iter().map(|name| topic_change(name, Vec::new())).collect();
    for problem in sync.planner.problems {
        let text = format!("topic {}: {}", problem.topic, problem.cause);
        match problem.kind() {
            MirrorProblemKind::Warning => change.warnings.push(text),
            _ => change.blockers.push(text),
        }
    }
    Ok(sync.planner.overridden_policies)
}

pub async fn delete(
    control: &MirrorControl,
    caller: &Caller,
    request: DeleteMirrorRequest,
) -> Result<MirrorChange, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    control.state.read_index.catch_up_once().await;
    let mut change = MirrorChange::default();
    // An unknown mirror counts as deleted.
    if let Ok(view) = MirrorView::find(&control.state, &request.name) {
        for topic in view.filter(|topic| !topic.record.late_writes.is_empty()) {
            change.warnings.push(format!(
                "topic {}: at the last check, {}",
                topic.name(),
                topic.record.late_writes
            ));
        }
    }
    mirror::change(&control.state, &request.name, Change::Delete(true)).await?;
    caller.log_change("delete_mirror", &format!("mirror {}", request.name), "deleted");
    Ok(change)
}

pub async fn pause(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let change = set_state(control, caller, &request, MirrorState::Paused).await?;
    audit(caller, "pause_mirror", &request, &change);
    Ok(change)
}

pub async fn resume(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    let change = set_state(control, caller, &request, MirrorState::Following).await?;
    audit(caller, "resume_mirror", &request, &change);
    Ok(change)
}

async fn set_state(
    control: &MirrorControl,
    caller: &Caller,
    request: &MirrorTopicsRequest,
    target: MirrorState,
) -> Result<MirrorChange, Refusal> {
    let state = &control.state;
    let mut view = MirrorView::for_request(state, caller, Operation::Alter, &request.name).await?;
    let is_pause = target == MirrorState::Paused;
    if request.topics.is_empty() && !request.dry_run {
        // First, so that a topic that is created meanwhile gets the new state too.
        let record = MirrorRecord { paused: is_pause, ..view.mirror.to_record() };
        mirror::change(state, &request.name, Change::Put(record)).await?;
        view = MirrorView::find(state, &request.name)?;
    }
    let StateChange { mut change, changes } = pause::plan(&view, request, target)?;
    if !request.dry_run {
        transitions::apply(state, &request.name, changes).await?;
        // Nothing is copied once `pause` has returned.
        let reports = brokers::run(state, &request.name, MirrorTask::ReadPartitions, &[]).await;
        change.warnings.extend(reports.errors.into_iter().map(|error| error.message));
    }
    Ok(change)
}
