//! Waits until a standby has what its sources have now.
//!
//! A mirror copies groups, topics and schemas independently. So a saved position can be ahead of its results, and a
//! saved record ahead of its schema, until the copy has reached the source's ends of a later moment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::Admin;
use vltava_mirror::cutover::catch_up::Backlog;
use vltava_mirror::cutover::{failure, is_demoted, is_pending};
use vltava_model::{Backoff, schema_registry};
use vltava_proto::v1::{DescribeMirrorRequest, MirrorDescription, MirrorProblemKind, MirrorTopicStatus};
use vltava_remote_log::catalog::Omissions;

use super::CreateOptions;
use crate::error::some_of;
use crate::{BackupError, Job};

/// Each poll asks the source for the ends of all partitions.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

pub(super) struct MirrorWait<'a> {
    pub job: &'a Job,
    pub admin: &'a Admin,
    pub options: &'a CreateOptions,
    pub omissions: &'a mut Omissions,
}

fn is_copy(topic: &MirrorTopicStatus) -> bool {
    is_pending(topic) && !is_demoted(topic)
}

impl MirrorWait<'_> {
    /// Call this after positions are read.
    pub async fn for_records(self) -> Result<(), BackupError> {
        let options = self.options;
        let is_wanted = |name: &str| name != schema_registry::TOPIC && options.includes(name);
        self.wait("mirrored records", "--exclude-topic", &is_wanted).await
    }

    /// Call this after records are copied.
    pub async fn for_schemas(self) -> Result<(), BackupError> {
        self.wait("mirrored schemas", "--without-schemas", &|name| name == schema_registry::TOPIC).await
    }

    async fn wait(
        mut self,
        what: &str,
        omitting_flag: &str,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<(), BackupError> {
        let mirrors = self.job.retry(async || self.admin.list_mirrors().await).await?;
        let mut reasons = Vec::new();
        for mirror in mirrors {
            // A backup of this cluster's own topics must not depend on a source.
            if mirror.topics.iter().any(|topic| is_copy(topic) && self.options.includes(&topic.name)) {
                reasons.extend(self.catch_up(mirror.settings.unwrap_or_default().name, is_wanted).await?);
            }
        }
        self.job.progress().waiting_for = None;
        if reasons.is_empty() {
            return Ok(());
        }
        let gap = format!("{what} may be missing: {}", some_of(reasons));
        if self.options.allows_partial {
            self.omissions.gaps.push(gap);
            return Ok(());
        }
        Err(BackupError::Incomplete(format!(
            "no backup was created, because {gap}. See `vltava mirror status`, and repair the mirror or raise \
             --timeout, or use {omitting_flag} or --allow-partial"
        )))
    }

    fn record_omissions(&mut self, mirror: &MirrorDescription, is_wanted: &dyn Fn(&str) -> bool) {
        let mut by_cause: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for omission in mirror.omissions.iter().filter(|it| it.topic.is_empty() || is_wanted(&it.topic)) {
            let subject = match omission.topic.as_str() {
                "" => format!("mirror {}", omission.mirror),
                topic => format!("topic {topic}"),
            };
            by_cause.entry(&omission.cause).or_default().push(subject);
        }
        let warnings = &mut self.omissions.mirror_warnings;
        warnings
            .extend(by_cause.into_iter().map(|(cause, subjects)| format!("{}: {cause}", some_of(subjects))));
        warnings.sort();
        warnings.dedup();
    }

    /// Returns what is still missing when a copy has failed, or has made no progress for the timeout.
    async fn catch_up(
        &mut self,
        name: String,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>, BackupError> {
        // The first request also creates the source's new topics and partitions, to which results may have gone.
        let mut request = DescribeMirrorRequest { name, refresh_ends: true, refresh_groups: true };
        let mut backlog = Backlog::default();
        let mut backoff = POLL_BACKOFF;
        let mut most_copied = 0;
        let mut progress_at = Instant::now();
        loop {
            let mirror = self.job.retry(async || self.admin.describe_mirror(request.clone()).await).await?;
            self.record_omissions(&mirror, is_wanted);
            let copies = mirror.topics.iter().filter(|topic| is_copy(topic) && is_wanted(&topic.name));
            let running = copies.filter(|topic| failure(topic).is_none());
            request.refresh_groups &=
                running.clone().flat_map(|it| &it.partitions).any(|it| it.source_end_offset.is_none());
            let behind = backlog.observe_all(running);
            if backlog.copied > most_copied {
                most_copied = backlog.copied;
                progress_at = Instant::now();
            }
            if behind.is_empty() || progress_at.elapsed() >= self.job.retry_timeout {
                return Ok([failed_copies(&mirror, is_wanted), behind].concat());
            }
            self.job.progress().waiting_for = Some(some_of(behind));
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// The topics that have failed, and those that the mirror selects but could not create.
fn failed_copies(mirror: &MirrorDescription, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
    let existing: BTreeSet<_> = mirror.topics.iter().map(|topic| &topic.name).collect();
    let failed = mirror.topics.iter().filter(|topic| failure(topic).is_some()).map(|topic| &topic.name);
    let problems = mirror.problems.iter().filter(|problem| problem.kind() == MirrorProblemKind::NotCopied);
    let absent = problems.map(|it| &it.topic).filter(|name| !name.is_empty() && !existing.contains(name));
    failed
        .chain(absent)
        .filter(|name| is_wanted(name))
        .map(|name| format!("the copy of {name} has failed"))
        .collect()
}
