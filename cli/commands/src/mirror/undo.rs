//! Undoes a reversal whose standby has not been promoted.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_health::shell::CommandLine;
use vltava_mirror::cutover::{is_demoted, return_mirror};
use vltava_proto::v1::{
    DeleteMirrorRequest, MirrorChange, MirrorTopicChange, MirrorTopicEnds, MirrorTopicsRequest,
};

use super::Session;
use super::waiting::Waiting;
use crate::exit::{CliError, CliResult, Failure};

/// Long enough for an election in either cluster.
const RETRY_TIME: Duration = Duration::from_secs(30);

pub struct Undo<'a> {
    pub standby: &'a Session,
    pub primary: &'a Session,
    pub forward_name: &'a str,
    pub return_name: &'a str,
}

impl Undo<'_> {
    /// Returns the topics that were reopened. The blockers name those that must stay stopped.
    pub async fn run(&self, topics: &BTreeSet<String>) -> CliResult<MirrorChange> {
        let mut change = MirrorChange::default();
        let Some(mirror) = self.primary.current(self.return_name).await? else { return Ok(change) };
        // The last request of an interrupted command can stop topics after they were found open.
        for _ in 0..2 {
            let step = self.reopen(topics).await;
            if step.as_ref().is_err_and(|error| error.failure() == Failure::NotFound)
                && self.primary.current(self.return_name).await?.is_none()
            {
                // Another command has finished the undo, since a mirror with stopped topics cannot be deleted.
                return Ok(change);
            }
            let step = step?;
            change.topics.extend(step.topics);
            change.blockers = step.blockers;
            if return_mirror::is_provisional(&mirror) || !change.topics.is_empty() {
                change.warnings = Vec::from_iter(delete_return_mirror(self.primary, self.return_name).await);
            }
            let remaining = self.primary.current(self.return_name).await?.unwrap_or_default().topics;
            if !change.blockers.is_empty()
                || !remaining.iter().any(|it| is_demoted(it) && topics.contains(&it.name))
            {
                return Ok(change);
            }
        }
        Err(CliError::failed("another command keeps stopping the topics, so end that first"))
    }

    async fn reopen(&self, topics: &BTreeSet<String>) -> CliResult<MirrorChange> {
        if topics.is_empty() {
            return Ok(MirrorChange::default());
        }
        let primary = &self.primary.admin;
        let mut waiting = Waiting::new(RETRY_TIME);
        let topics = Vec::from_iter(
            topics.iter().map(|name| MirrorTopicChange { name: name.clone(), ..Default::default() }),
        );
        let mut stopped =
            waiting.response(|| primary.revoke_demotion(request(self.return_name, &topics))).await?.topics;
        if stopped.is_empty() {
            return Ok(MirrorChange::default());
        }
        let cancellation = waiting
            .response(|| self.standby.admin.cancel_promotion(request(self.forward_name, &stopped)))
            .await
            .map_err(|error| error.context("the standby has not cancelled its promotion"))?;
        let cancelled: BTreeSet<_> = cancellation.topics.iter().map(|topic| &topic.name).collect();
        stopped.retain(|topic| cancelled.contains(&topic.name));
        if stopped.is_empty() {
            return Ok(cancellation);
        }
        let mut change =
            waiting.response(|| primary.reopen_topics(request(self.return_name, &stopped))).await?;
        change.blockers.extend(cancellation.blockers);
        Ok(change)
    }
}

fn request(mirror: &str, topics: &[MirrorTopicChange]) -> MirrorTopicsRequest {
    let topics = topics.iter().map(|topic| MirrorTopicEnds {
        name: topic.name.clone(),
        stop_version: topic.stop_version,
        ..MirrorTopicEnds::default()
    });
    MirrorTopicsRequest {
        name: mirror.to_owned(),
        topics: topics.collect(),
        ..MirrorTopicsRequest::default()
    }
}

/// An empty mirror would keep the primary from auto-creating topics. Returns a warning if one remains.
pub async fn delete_return_mirror(primary: &Session, name: &str) -> Option<String> {
    let cause = match primary.current(name).await {
        Ok(Some(mirror)) if return_mirror::is_disposable(&mirror) => primary
            .admin
            .delete_mirror(DeleteMirrorRequest { name: name.to_owned() })
            .await
            .err()?
            .to_string(),
        Ok(Some(mirror)) if return_mirror::is_empty(&mirror) => "it has settings of its own".to_owned(),
        Ok(_) => return None,
        Err(error) => error.to_string(),
    };
    Some(format!(
        "the primary's mirror {name} was not deleted ({cause}), so the topics that it selects are not auto-created \
         until you run `{}` there",
        CommandLine::new("mirror delete").operand(name)
    ))
}
