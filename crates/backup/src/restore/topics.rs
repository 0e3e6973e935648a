//! Creates the topics of a restore, and opens them to clients in the end.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Admin, ClientError};
use vltava_model::configs::table::{DELETE_PROTECTION, RESTORE_IN_PROGRESS};
use vltava_model::{ErrorCode, TopicId};
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::Target;
use super::plan::TopicState;
use crate::{BackupError, Job};

/// In one request, unless one topic has more.
const PARTITIONS_PER_REQUEST: usize = 500;

/// Gives each target its id. Creates none unless the cluster would accept each of them.
pub(super) async fn create(
    job: &Job,
    admin: &Admin,
    targets: &mut [Target<'_>],
    is_dry_run: bool,
) -> Result<(), BackupError> {
    job.retry(async || create_missing(admin, targets, true).await).await?;
    if !is_dry_run {
        job.retry(async || create_missing(admin, targets, false).await).await?;
    }
    Ok(())
}

/// Asks first which exist: the response to an earlier attempt may have been lost.
async fn create_missing(
    admin: &Admin,
    targets: &mut [Target<'_>],
    validate_only: bool,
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
                    "somebody else has just created topic {}",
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
            .create_topics(targets.iter().map(|it| it.plan.new_topic()).collect(), validate_only)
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

/// The order of the words in a list does not count.
fn words(value: &str) -> BTreeSet<&str> {
    value.split(',').map(str::trim).collect()
}

/// Ends the restore of a topic. Where this cluster's defaults would treat its records otherwise than the old ones did, it
/// gets the old values: the returned note says so.
pub(super) async fn open(
    job: &Job,
    admin: &Admin,
    target: &Target<'_>,
) -> Result<Option<String>, BackupError> {
    let plan = target.plan;
    let resource = ConfigTarget { resource: ConfigResource::Topic.into(), name: plan.name.clone() };
    let open = async || {
        let described = admin.describe_configs(vec![resource.clone()]).await?.pop().unwrap_or_default();
        BackupError::check(described.error)?;
        let differs = |(name, value): &(&String, &String)| {
            !plan.configs.contains_key(*name)
                && described.entries.iter().all(|it| it.name != **name || words(&it.value) != words(value))
        };
        let pinned: BTreeMap<_, _> = plan.source.defaults.iter().filter(differs).collect();
        let set = pinned.clone().into_iter().chain(plan.configs.get_key_value(DELETE_PROTECTION.name()));
        let request = AlterConfigsRequest {
            target: Some(resource.clone()),
            set: set.map(|(name, value)| (name.clone(), value.clone())).collect(),
            clear: vec![RESTORE_IN_PROGRESS.name().to_owned()],
            validate_only: false,
        };
        admin.alter_configs(request).await?;
        Ok::<_, BackupError>(Vec::from_iter(pinned.iter().map(|(name, value)| format!("{name}={value}"))))
    };
    let pinned = job
        .retry(open)
        .await
        .map_err(|error| error.within(format!("topic {} can't be opened to clients", plan.name)))?;
    Ok((!pinned.is_empty())
        .then(|| format!("{} keeps the defaults of its old cluster: {}", plan.name, pinned.join(" "))))
}
