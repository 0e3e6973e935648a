//! Makes topics follow the source again. A former primary's topic continues from its end if that is where its standby
//! was promoted, and it has the source's oldest records. One that has a surplus is truncated on request. Any other topic is
//! deleted and copied again.

mod cut_steps;
mod lost_results;
mod replacement;
mod surplus_topic;
mod truncation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::configs;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_kafka_client::{Cluster, Configs, Error, OffsetKind};
use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_mirror::resync::{
    FAILOVER_ADVICE, Role, RoleError, TopicHistory, schema_advice, stored_surplus, surplus, surplus_origin,
};
use vltava_mirror::retention::deletes_sooner;
use vltava_mirror::source_losses::SourceLosses;
use vltava_model::configs::table::DELETE_PROTECTION;
use vltava_model::{MirrorState, Refusal, TopicId, schema_registry};
use vltava_proto::v1::{
    self, MirrorChange, MirrorTask, MirrorTopicChange, MirrorTopicsRequest, MirroredTopicRecord,
};

pub use self::cut_steps::run_cut_step;
use self::truncation::CutError;
use super::brokers::{self, Reports};
use super::demotion::attachment;
use super::source::{self, Lineage, SourceEnds, source_error};
use super::topic_sync::TOPICS_PER_STEP;
use super::transitions::{self, audit, topic_change, transition};
use super::view::{MirrorView, TopicFilter, blocked, id_bytes, images, names};
use super::{MirrorControl, log_starts};

/// How long a step is retried: long enough for an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

struct Candidate {
    name: String,
    /// `None` if the topic was deleted here.
    local: Option<Arc<TopicImage>>,
    /// The source's record of the cutover, if this cluster was the topic's primary.
    cutover: Option<MirroredTopicRecord>,
    /// The offsets that are copied into a surplus topic.
    saved: Vec<v1::MissedOffsets>,
}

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
        resync.check_confirmed();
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
        let filter = TopicFilter::of(&self.view.mirror)?;
        let mut names: BTreeSet<String> =
            self.request.topics.iter().map(|topic| topic.name.clone()).collect();
        if names.is_empty() && self.request.undo_failover {
            let image = &self.view.image;
            for record in image.mirrors().topics().filter(|record| record.is_failover) {
                // The mirror may have been deleted and created again since.
                let is_ours = |name: &str| {
                    record.belongs_to(self.view.name()) || (record.mirror.is_none() && filter.matches(name))
                };
                names.extend(
                    image.topic(record.id).map(|it| it.name.to_string()).filter(|name| is_ours(name)),
                );
            }
        } else if names.is_empty() {
            names.extend(self.view.topics.keys().map(ToString::to_string));
            names.extend(lineages.keys().filter(|name| filter.matches(name)).cloned());
        }
        let mut candidates = Vec::new();
        let mut has_failover = false;
        for name in names {
            let is_selected = filter.matches(&name)
                || self.view.mirror.deleted_topics.contains(&name)
                || self.view.topics.contains_key(name.as_str());
            let source_id = metadata.topic(&name).ok().and_then(|topic| topic.id);
            match (self.candidate(&name, &lineages, source_id, incomplete.contains(&name)), metadata.topic(&name)) {
                _ if !is_selected => self.block(&name, "the mirror's patterns do not select it"),
                // It is no blocker, because a repeated resync finds its topics following.
                (Ok(None), _) if self.is_explicit() => self.change.warnings.push(format!(
                    "topic {name} has not failed, so it is kept: to copy it again, delete it here and repeat this command"
                )),
                (Ok(None), _) => {}
                (Ok(Some(candidate)), Ok(_)) => candidates.push(candidate),
                // The local topic may be the last copy.
                (Ok(Some(_)), Err(error)) => self.block(&name, &source_error(error).message),
                (Err(RoleError::FailedOver), _) if !self.is_explicit() => has_failover = true,
                (Err(error), _) if self.is_explicit() || self.request.undo_failover => {
                    self.block(&name, &error.to_string());
                }
                (Err(_), _) => {}
            }
        }
        self.change.warnings.extend(has_failover.then(|| FAILOVER_ADVICE.to_owned()));
        for topic in self.view.image.stored_topics().filter(|it| !it.is_deleted() && !it.is_internal) {
            let name = &*topic.name;
            let is_only_here = filter.matches(name)
                && !metadata.topics.contains_key(name)
                && !self.view.image.mirrors().is_read_only(topic.id)
                && surplus_origin(name).is_none();
            if is_only_here
                && !self.is_explicit()
                && may(self.caller, Operation::Describe, &Resource::Topic(name))
            {
                self.change.warnings.push(format!(
                    "topic {name} exists only here, and stays writable: copy its records to the source, or delete it"
                ));
                self.change.warnings.extend((name == schema_registry::TOPIC).then(|| schema_advice(name)));
            }
        }
        for name in metadata.topics.keys().filter(|name| filter.matches(name)) {
            let is_unrelated = self.view.image.topic_named(name).is_some()
                && !self.view.topics.contains_key(name.as_str())
                && lineages.get(name).is_none_or(|it| it.record.state() == v1::MirrorState::Promoted)
                && candidates.iter().all(|candidate| candidate.name != *name);
            if is_unrelated && !self.is_explicit() {
                self.change.warnings.push(format!(
                    "topic {name} is left as it is, because it is not a copy of the source's: name it with --topic to replace it"
                ));
                self.change.warnings.extend((name == schema_registry::TOPIC).then(|| schema_advice(name)));
            }
        }
        Ok(candidates)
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

    /// Keeps the topics whose deletion the caller has not seen with their present ends.
    fn check_confirmed(&mut self) {
        for plan in std::mem::take(&mut self.change.topics) {
            let request = self.request.topics.iter().find(|topic| topic.name == plan.name);
            let confirmed = request.map(|topic| topic.ends.as_slice()).unwrap_or_default();
            // What a following topic has gained since then comes from the source.
            let follows = self
                .view
                .topics
                .get(plan.name.as_str())
                .is_some_and(|it| it.record.state == MirrorState::Following);
            if !plan.is_replaced
                || plan.ends.is_empty()
                || plan.ends == confirmed
                || (follows && !confirmed.is_empty())
            {
                self.change.topics.push(plan);
            } else {
                self.block(&plan.name, "it has changed since the preview, so it is kept: repeat the command");
            }
        }
    }

    fn block(&mut self, topic: &str, reason: &str) {
        self.change.blockers.push(format!("topic {topic}: {reason}"));
    }

    /// `None` if the topic needs no resync.
    fn candidate(
        &self,
        name: &str,
        lineages: &BTreeMap<String, Lineage>,
        source_id: Option<TopicId>,
        is_incomplete: bool,
    ) -> Result<Option<Candidate>, RoleError> {
        let local = self.view.image.topic_named(name);
        let candidate =
            Candidate { name: name.to_owned(), local: local.cloned(), cutover: None, saved: Vec::new() };
        let Some(local) = local else { return Ok(self.is_explicit().then_some(candidate)) };
        let own = self.view.image.mirrors().topic(local.id).map(|record| record.to_record());
        let source_id = source_id.map(id_bytes);
        let history = TopicHistory {
            mirror: self.view.name(),
            own: own.as_ref(),
            other: lineages
                .get(name)
                .map(|it| &it.record)
                .filter(|it| it.source_topic_id == id_bytes(local.id)),
            source_id: source_id.as_deref(),
            partition_count: local.partition_count() as usize,
        };
        let has_failed = self.view.image.mirrors().state(local.id) == Some(MirrorState::Failed);
        Ok(match history.role(self.request.undo_failover)? {
            Role::Copy => (has_failed || is_incomplete).then_some(candidate),
            Role::FormerPrimary(cutover) => Some(Candidate { cutover: Some(*cutover), ..candidate }),
            Role::Unrelated => (self.is_explicit() || self.request.undo_failover).then_some(candidate),
        })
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
        let mut plan = MirrorTopicChange { is_replaced: true, ..topic_change(&candidate.name, Vec::new()) };
        let Some(local) = &candidate.local else { return Ok(plan) };
        plan.ends = reports.ends(local)?;
        let source_id = source_starts.topic_id(&candidate.name);
        if !self.is_explicit() && losses.has_topic(source_id) {
            for (partition, start) in (0..).zip(reports.starts(local)?) {
                losses.check(source_id, partition, start).map_err(blocked)?;
            }
        }
        if let Some(cutover) = &candidate.cutover {
            // In a reversal the starts differ only by the last moments of retention, which must not hold it up.
            if self.request.allow_deletion {
                plan.missing = log_starts::missing(local, reports, source_starts)?;
                let starts = source_starts.of_name(&candidate.name)?;
                let expired: Vec<_> = starts
                    .iter()
                    .zip(&cutover.ends)
                    .zip(&plan.ends)
                    .map(|((start, promoted_at), end)| *start.min(promoted_at).min(end))
                    .collect();
                plan.surplus = surplus(&expired, &reports.starts(local)?);
            }
            if plan.ends == cutover.ends && plan.missing.is_empty() {
                return Ok(MirrorTopicChange {
                    is_replaced: false,
                    ends: reports.settled_ends(local)?,
                    ..plan
                });
            }
            plan.surplus.extend(surplus(&plan.ends, &cutover.ends));
        }
        if !self.request.allow_deletion {
            return Err(blocked("it differs from the source: replace it with `vltava mirror resync`"));
        }
        authorise(self.caller, Operation::Delete, &Resource::Topic(&candidate.name))?;
        if self.method == Method::Truncate {
            // Until the topic is stopped, a forgotten producer can keep it from settling.
            if self.view.image.mirrors().state(local.id) == Some(MirrorState::Stopped) {
                reports
                    .settled_ends(local)
                    .map_err(|it| blocked(format!("{}: repeat the command later", it.message)))?;
            }
            match Box::pin(self.plan_cut(local, candidate.cutover.as_ref(), &plan, source_starts)).await {
                Ok(cut) => plan = cut,
                Err(CutError::Impossible(obstacle)) => plan.replacement_reason = obstacle.to_string(),
                Err(CutError::Refused(refusal)) => return Err(refusal),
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
