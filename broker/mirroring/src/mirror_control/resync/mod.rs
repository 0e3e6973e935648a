//! Makes topics follow the source again. A former primary's topic continues from its end if that is where its standby
//! was promoted, and it has the source's oldest records. One that has a surplus is truncated on request. Any other topic is
//! deleted and copied again.

mod cut_steps;
mod lost_results;
mod replacement;
mod surplus_topic;
mod truncation;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_broker_core::configs;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_kafka_client::{Cluster, Configs, Error, OffsetKind};
use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_mirror::resync::stored_surplus;
use vltava_mirror::retention::deletes_sooner;
use vltava_mirror::source_losses::SourceLosses;
use vltava_model::configs::table::DELETE_PROTECTION;
use vltava_model::{MirrorState, Refusal};
use vltava_proto::v1::{self, MirrorChange, MirrorTask, MirrorTopicChange, MirrorTopicsRequest};

pub use self::cut_steps::run_cut_step;
use self::truncation::TruncationError;
use super::brokers::{self, Reports};
use super::decide::demotion::attachment;
use super::decide::resync::{Candidate, ResyncRules, block};
use super::source::{self, SourceEnds, source_error};
use super::topic_sync::TOPICS_PER_STEP;
use super::transitions::{self, audit, transition};
use super::view::{MirrorView, blocked, images, names};
use super::{MirrorControl, log_starts};

/// How long a step is retried: long enough for an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// What happens to a former primary's topic that has a surplus.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Replace,
    Truncate,
}

struct Resync<'a> {
    control: &'a MirrorControl,
    caller: &'a Caller,
    request: &'a MirrorTopicsRequest,
    view: MirrorView,
    source: Cluster,
    change: MirrorChange,
    method: Method,
}

pub async fn resync(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    Box::pin(run(control, caller, request, Method::Replace)).await
}

pub async fn truncate(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
) -> Result<MirrorChange, Refusal> {
    Box::pin(run(control, caller, request, Method::Truncate)).await
}

async fn run(
    control: &MirrorControl,
    caller: &Caller,
    request: MirrorTopicsRequest,
    method: Method,
) -> Result<MirrorChange, Refusal> {
    let view = MirrorView::for_request(&control.state, caller, Operation::Alter, &request.name).await?;
    let source = control.mirrors.cluster(&view.mirror)?;
    let mut resync =
        Resync { control, caller, request: &request, view, source, method, change: MirrorChange::default() };
    let mut candidates = resync.find_candidates().await?;
    resync.check_retention(&mut candidates).await?;
    resync.plan(&mut candidates).await?;
    resync.rewind_groups(&mut candidates, true).await?;
    if request.dry_run {
        resync.warn_about_writable_inputs();
    } else {
        resync.stop_primaries(&candidates).await?;
        // Only now are the ends final.
        resync.plan(&mut candidates).await?;
        ResyncRules { view: &resync.view, request: &request }.check_confirmed(&mut resync.change);
        Box::pin(resync.save_surpluses(&candidates)).await;
        resync.rewind_groups(&mut candidates, false).await?;
        Box::pin(resync.reset_lost_results())
            .await
            .map_err(|it| blocked(format!("{}: repeat the command", it.message)))?;
        resync.follow(&candidates).await?;
        resync.end_pause(&candidates).await?;
        Box::pin(resync.replace(&candidates)).await?;
    }
    let keeps_deleted =
        configs::cluster(&resync.view.image, &control.state.options).deleted_topic_retention_ms > 0;
    if !keeps_deleted && resync.change.topics.iter().any(|topic| topic.is_replaced) {
        let warning = "deleted.topic.retention.ms is 0, so the replaced topics can't be undeleted";
        resync.change.warnings.push(warning.to_owned());
    }
    audit(caller, "resync_mirror", &request, &resync.change);
    Ok(resync.change)
}

impl Resync<'_> {
    fn is_explicit(&self) -> bool {
        !self.request.topics.is_empty()
    }

    async fn find_candidates(&mut self) -> Result<Vec<Candidate>, Refusal> {
        let metadata = self.source.metadata(None).await.map_err(|error| match error {
            Error::OtherCluster { .. } => blocked(format!(
                "{error}. If the source was rebuilt, this copy may be newer: keep it with `vltava mirror failover`. To \
                 follow the new cluster after that, delete the mirror, create it again, and resync each topic with --topic"
            )),
            _ => source_error(error),
        })?;
        let lineages = source::lineages(&self.source).await?.unwrap_or_default();
        let incomplete = self.find_incomplete().await?;
        let may_describe = |name: &str| may(self.caller, Operation::Describe, &Resource::Topic(name));
        let rules = ResyncRules { view: &self.view, request: self.request };
        rules.candidates(&metadata, &lineages, &incomplete, may_describe, &mut self.change)
    }

    /// The requested copies that have not failed, but lack the source's oldest records or its tombstones.
    async fn find_incomplete(&self) -> Result<BTreeSet<String>, Refusal> {
        let topics = self.view.filter(|topic| {
            matches!(topic.record.state, MirrorState::Following | MirrorState::Paused)
                && self.request.topics.iter().any(|it| it.name == topic.name())
                && log_starts::is_comparable(self.control, &topic.image)
        });
        let mut incomplete = BTreeSet::new();
        if topics.is_empty() || !self.request.allow_deletion {
            return Ok(incomplete);
        }
        let reports = brokers::read_bounds(&self.control.state, self.view.name(), &images(&topics)).await;
        let starts = SourceEnds::read(&self.source, &names(&topics), OffsetKind::LogStart).await?;
        for topic in &topics {
            if topic.record.may_lack_tombstones
                || reports.may_lack_tombstones(&topic.image)
                || !log_starts::missing(&topic.image, &reports, &starts)?.is_empty()
            {
                incomplete.insert(topic.name().to_owned());
            }
        }
        Ok(incomplete)
    }

    /// Drops a former primary's topics that would inherit a shorter retention, such as an override of the standby's mirror.
    async fn check_retention(&mut self, candidates: &mut Vec<Candidate>) -> Result<(), Refusal> {
        // A reversal has compared the configs before it stopped the primary.
        if !self.request.allow_deletion {
            return Ok(());
        }
        let primaries: Vec<_> =
            candidates.iter().filter(|it| it.cutover.is_some()).map(|it| it.name.clone()).collect();
        for names in primaries.chunks(TOPICS_PER_STEP) {
            let all = self.source.topic_configs(names).await.map_err(source_error)?;
            for (name, source) in all {
                if let Err(refusal) =
                    source.map_err(source_error).and_then(|it| self.compare_retention(&name, &it))
                {
                    self.block(&name, &refusal.message);
                    candidates.retain(|candidate| candidate.name != name);
                }
            }
        }
        Ok(())
    }

    fn compare_retention(&self, topic: &str, source: &Configs) -> Result<(), Refusal> {
        let target = ConfigTarget::Topic(topic.into());
        for local in configs::describe(&self.view.image, &self.control.state.options, &target) {
            if let Some(new) = source.get(local.name.as_str())
                && deletes_sooner(&local.name, &local.value, &new.value)
            {
                return Err(blocked(format!(
                    "it has {}={} here and {} at the source, so following would delete records: set the value that \
                     you want in both clusters",
                    local.name, local.value, new.value
                )));
            }
        }
        Ok(())
    }

    fn block(&mut self, topic: &str, reason: &str) {
        block(&mut self.change, topic, reason);
    }

    /// Decides what happens to each topic, and drops those that are blocked.
    async fn plan(&mut self, candidates: &mut Vec<Candidate>) -> Result<(), Refusal> {
        let state = &self.control.state;
        let image = state.image();
        for local in candidates.iter_mut().filter_map(|it| it.local.as_mut()) {
            // It may have got partitions before it was stopped.
            if let Some(current) = image.topic(local.id) {
                *local = current.clone();
            }
        }
        let topics: Vec<_> = candidates.iter().filter_map(|it| it.local.clone()).collect();
        let reports = brokers::read_bounds(state, &self.request.name, &topics).await;
        let names: Vec<_> = topics.iter().map(|topic| topic.name.to_string()).collect();
        let source_starts = SourceEnds::read(&self.source, &names, OffsetKind::LogStart).await?;
        let losses = source::losses(&self.source).await?;
        self.change.topics.clear();
        for mut candidate in std::mem::take(candidates) {
            match self.plan_topic(&mut candidate, &reports, &source_starts, &losses).await {
                Ok(plan) => {
                    self.change.topics.push(plan);
                    candidates.push(candidate);
                }
                Err(refusal) => self.block(&candidate.name, &refusal.message),
            }
        }
        Ok(())
    }

    async fn plan_topic(
        &self,
        candidate: &mut Candidate,
        reports: &Reports,
        source_starts: &SourceEnds,
        losses: &SourceLosses,
    ) -> Result<MirrorTopicChange, Refusal> {
        let rules = ResyncRules { view: &self.view, request: self.request };
        let mut plan = rules.compare(candidate, reports, source_starts, losses)?;
        let Some(local) = candidate.local.as_ref().filter(|_| plan.is_replaced) else { return Ok(plan) };
        authorise(self.caller, Operation::Delete, &Resource::Topic(&candidate.name))?;
        if self.method == Method::Truncate {
            // Until the topic is stopped, a forgotten producer can keep it from settling.
            if self.view.image.mirrors().state(local.id) == Some(MirrorState::Stopped) {
                reports
                    .settled_ends(local)
                    .map_err(|it| blocked(format!("{}: repeat the command later", it.message)))?;
            }
            match Box::pin(self.plan_truncation(local, candidate.cutover.as_ref(), &plan, source_starts))
                .await
            {
                Ok(cut) => plan = cut,
                Err(TruncationError::Impossible(obstacle)) => plan.replacement_reason = obstacle.to_string(),
                Err(TruncationError::Refused(refusal)) => return Err(refusal),
            }
            // A deleted topic expires, so a replacement saves its surplus too.
            if let Some(cutover) = &candidate.cutover {
                candidate.saved = stored_surplus(&reports.starts(local)?, &plan.ends, &cutover.ends);
                if !candidate.saved.is_empty() {
                    plan.surplus_topic = self.name_surplus_topic(local, cutover, &plan.ends)?;
                }
            }
        }
        if plan.is_replaced && self.is_protected(local) {
            if !self.is_explicit() {
                return Err(blocked("it has delete.protection: name it with --topic to replace it anyway"));
            }
            // The replacement overrides that config.
            authorise(self.caller, Operation::AlterConfigs, &Resource::Topic(&candidate.name))?;
        }
        Ok(plan)
    }

    fn is_protected(&self, topic: &TopicImage) -> bool {
        let target = ConfigTarget::Topic(topic.name.clone());
        let value = self.view.image.configs().value(&target, DELETE_PROTECTION.name());
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    async fn stop_primaries(&mut self, candidates: &[Candidate]) -> Result<(), Refusal> {
        let mut attachments = Vec::new();
        for candidate in candidates {
            if let (Some(local), Some(cutover)) = (&candidate.local, &candidate.cutover)
                && !self.view.image.mirrors().is_read_only(local.id)
            {
                // The source has no record of this cluster's failover, so a repeated undo needs its ends from here.
                let failover = self.request.undo_failover;
                let ends = if failover { cutover.ends.clone() } else { Vec::new() };
                attachments.push(v1::MirrorTransition { ends, failover, ..attachment(local, cutover) });
            }
        }
        self.view = transitions::apply(&self.control.state, &self.request.name, attachments).await?;
        // After a concurrent resync, the source's records would pass for a surplus.
        let is_stopped = |name: &str| self.view.topics.get(name).is_some_and(|it| it.record.is_demoted);
        if let Some(changed) = candidates.iter().find(|it| it.cutover.is_some() && !is_stopped(&it.name)) {
            return Err(blocked(format!(
                "another request has changed topic {}: repeat the command",
                changed.name
            )));
        }
        Ok(())
    }

    /// A pause from before a cutover, or that of an unfinished reversal, would keep new topics from being copied.
    async fn end_pause(&self, candidates: &[Candidate]) -> Result<(), Refusal> {
        let state = &self.control.state;
        let view = MirrorView::find(state, self.view.name())?;
        let ends_cutover = self.request.undo_failover || candidates.iter().any(|it| it.cutover.is_some());
        if ends_cutover && view.has_only_discovery_paused() {
            let settings = v1::MirrorRecord { paused: false, ..view.mirror.to_record() };
            crate::mirror::change(state, view.name(), v1::change_mirror_request::Change::Put(settings))
                .await?;
        }
        Ok(())
    }

    fn planned(&self, is_replaced: bool) -> BTreeSet<String> {
        self.change
            .topics
            .iter()
            .filter(|it| it.is_replaced == is_replaced)
            .map(|it| it.name.clone())
            .collect()
    }

    async fn follow(&self, candidates: &[Candidate]) -> Result<(), Refusal> {
        let state = &self.control.state;
        let names = self.planned(false);
        let topics = self.view.filter(|topic| names.contains(topic.name()));
        if topics.is_empty() {
            return Ok(());
        }
        brokers::run(state, self.view.name(), MirrorTask::MarkOffsets, &images(&topics))
            .await
            .check_groups(state)?;
        let plans: BTreeMap<_, _> = self.change.topics.iter().map(|plan| (&plan.name, plan)).collect();
        let mut changes = Vec::new();
        for Candidate { name, cutover, .. } in candidates.iter().filter(|it| names.contains(&it.name)) {
            if let Some((topic, cutover)) = self.view.topics.get(name.as_str()).zip(cutover.as_ref()) {
                let cuts = truncation::cuts(plans[name], cutover.version);
                changes.push(v1::MirrorTransition { cuts, ..transition(topic, v1::MirrorState::Following) });
            }
        }
        transitions::apply(state, self.view.name(), changes).await.map(drop)
    }
}
