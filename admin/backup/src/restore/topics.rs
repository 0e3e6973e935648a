//! Creates the topics of a restore, and opens them to clients in the end.

use std::collections::BTreeMap;

use vltava_client::{Admin, ClientError};
use vltava_model::configs::table::{DELETE_PROTECTION, RESTORE_IN_PROGRESS};
use vltava_model::{ErrorCode, TopicId};
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::defaults::{ConfigValues, is_same_value};
use super::plan::TopicState;
use super::targets::Target;
use crate::{BackupError, Job};

/// In one request, unless one topic has more.
const PARTITIONS_PER_REQUEST: usize = 500;

/// Checks that the cluster will accept each topic once it has `pending_defaults`.
pub(super) async fn validate(
    job: &Job,
    admin: &Admin,
    targets: &mut [Target<'_>],
    pending_defaults: &ConfigValues,
) -> Result<(), BackupError> {
    job.retry(async || create_missing(admin, targets, Some(pending_defaults)).await).await
}

/// Gives each target its id.
pub(super) async fn create(job: &Job, admin: &Admin, targets: &mut [Target<'_>]) -> Result<(), BackupError> {
    job.retry(async || create_missing(admin, targets, None).await).await
}

/// Asks first which exist: the response to an earlier attempt may have been lost.
async fn create_missing(
    admin: &Admin,
    targets: &mut [Target<'_>],
    validate_with: Option<&ConfigValues>,
) -> Result<(), BackupError> {
    let existing = admin.survey_topics().await?;
    let existing: BTreeMap<&str, _> = existing.iter().map(|topic| (topic.name.as_str(), topic)).collect();
    let mut missing = Vec::new();
    for target in targets {
        match target.plan.state_with(existing.get(target.plan.name.as_str()).copied()) {
            TopicState::New => missing.push(target),
            TopicState::Restoring(id) => target.id = id,
            TopicState::Restored | TopicState::Taken => {
                return Err(BackupError::Exists(format!(
                    "another client has just created topic {}: delete it, or use --as or --skip existing",
                    target.plan.name
                )));
            }
        }
    }
    let mut partitions = 0;
    let same_request = |one: &&mut Target<'_>, _: &&mut Target<'_>| {
        partitions += one.logs.len();
        partitions < PARTITIONS_PER_REQUEST || std::mem::take(&mut partitions) == 0
    };
    for targets in missing.chunk_by_mut(same_request) {
        let created = admin
            .create_topics(
                targets.iter().map(|it| it.plan.new_topic(validate_with)).collect(),
                validate_with.is_some(),
            )
            .await?;
        for (target, created) in targets.iter_mut().zip(created.topics) {
            BackupError::check(created.error).map_err(|error| refused(&target.plan.name, error))?;
            target.id = TopicId::from_slice(&created.topic_id).unwrap_or_default();
        }
    }
    Ok(())
}

fn refused(name: &str, error: BackupError) -> BackupError {
    let hint = match error.code() {
        // The next attempt finds out whose it is.
        Some(ErrorCode::TopicAlreadyExists) => {
            return ClientError::new(
                ErrorCode::RequestTimedOut,
                format!("topic {name} has just been created"),
            )
            .into();
        }
        Some(ErrorCode::InvalidReplicationFactor) => " as it was (see --replication-factor)",
        Some(ErrorCode::InvalidConfig) => " as it was (see --config)",
        _ => "",
    };
    error.within(format!("topic {name} can't be created{hint}"))
}

/// Ends the restore of a topic. First pins the inherited values that are not in effect, and returns all pinned ones.
pub(super) async fn open(job: &Job, admin: &Admin, target: &Target<'_>) -> Result<ConfigValues, BackupError> {
    let plan = target.plan;
    let resource = ConfigTarget { resource: ConfigResource::Topic.into(), name: plan.name.clone() };
    let open = async || {
        let described = admin.describe_configs(vec![resource.clone()]).await?.pop().unwrap_or_default();
        BackupError::check(described.error)?;
        let mut pinned = plan.inherited.clone();
        pinned.retain(|name, value| {
            !plan.configs.contains_key(name)
                && described.entries.iter().all(|it| it.name != *name || !is_same_value(&it.value, value))
        });
        pinned.extend(plan.pinned.clone());
        let set = pinned.iter().chain(plan.configs.get_key_value(DELETE_PROTECTION.name()));
        let request = AlterConfigsRequest {
            target: Some(resource.clone()),
            set: set.map(|(name, value)| (name.clone(), value.clone())).collect(),
            clear: vec![RESTORE_IN_PROGRESS.name().to_owned()],
            validate_only: false,
        };
        admin.alter_configs(request).await?;
        Ok::<_, BackupError>(pinned)
    };
    job.retry(open)
        .await
        .map_err(|error| error.within(format!("cannot finish the restore of topic {}", plan.name)))
}
