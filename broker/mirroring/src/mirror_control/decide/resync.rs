//! Which topics follow the source again, and which are deleted for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_kafka_client::Metadata;
use vltava_metadata::TopicImage;
use vltava_mirror::resync::{
    FAILOVER_ADVICE, Role, RoleError, TopicHistory, schema_advice, surplus, surplus_origin,
};
use vltava_mirror::source_losses::SourceLosses;
use vltava_model::{MirrorState, Refusal, TopicId, schema_registry};
use vltava_proto::v1::{self, MirrorChange, MirrorTopicChange, MirrorTopicsRequest, MirroredTopicRecord};

use crate::mirror_control::brokers::Reports;
use crate::mirror_control::log_starts;
use crate::mirror_control::source::{Lineage, SourceEnds, source_error};
use crate::mirror_control::transitions::topic_change;
use crate::mirror_control::view::{MirrorView, TopicFilter, blocked, id_bytes};

pub struct Candidate {
    pub name: String,
    /// `None` if the topic was deleted here.
    pub local: Option<Arc<TopicImage>>,
    /// The source's record of the cutover, if this cluster was the topic's primary.
    pub cutover: Option<MirroredTopicRecord>,
    /// The offsets that are copied into a surplus topic.
    pub saved: Vec<v1::MissedOffsets>,
}

pub fn block(change: &mut MirrorChange, topic: &str, reason: &str) {
    change.blockers.push(format!("topic {topic}: {reason}"));
}

pub struct ResyncRules<'a> {
    pub view: &'a MirrorView,
    pub request: &'a MirrorTopicsRequest,
}

impl ResyncRules<'_> {
    fn is_explicit(&self) -> bool {
        !self.request.topics.is_empty()
    }

    /// The topics that need a resync. The others get a blocker or a warning in `change`. `incomplete` has the copies that
    /// lack records although they have not failed.
    pub fn candidates(
        &self,
        metadata: &Metadata,
        lineages: &BTreeMap<String, Lineage>,
        incomplete: &BTreeSet<String>,
        may_describe: impl Fn(&str) -> bool,
        change: &mut MirrorChange,
    ) -> Result<Vec<Candidate>, Refusal> {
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
            match (self.candidate(&name, lineages, source_id, incomplete.contains(&name)), metadata.topic(&name)) {
                _ if !is_selected => block(change, &name, "the mirror's patterns do not select it"),
                // It is no blocker, because a repeated resync finds its topics following.
                (Ok(None), _) if self.is_explicit() => change.warnings.push(format!(
                    "topic {name} has not failed, so it is kept: to copy it again, delete it here and repeat this command"
                )),
                (Ok(None), _) => {}
                (Ok(Some(candidate)), Ok(_)) => candidates.push(candidate),
                // The local topic may be the last copy.
                (Ok(Some(_)), Err(error)) => block(change, &name, &source_error(error).message),
                (Err(RoleError::FailedOver), _) if !self.is_explicit() => has_failover = true,
                (Err(error), _) if self.is_explicit() || self.request.undo_failover => {
                    block(change, &name, &error.to_string());
                }
                (Err(_), _) => {}
            }
        }
        change.warnings.extend(has_failover.then(|| FAILOVER_ADVICE.to_owned()));
        for topic in self.view.image.stored_topics().filter(|it| !it.is_deleted() && !it.is_internal) {
            let name = &*topic.name;
            let is_only_here = filter.matches(name)
                && !metadata.topics.contains_key(name)
                && !self.view.image.mirrors().is_read_only(topic.id)
                && surplus_origin(name).is_none();
            if is_only_here && !self.is_explicit() && may_describe(name) {
                change.warnings.push(format!(
                    "topic {name} exists only here, and stays writable: copy its records to the source, or delete it"
                ));
                change.warnings.extend((name == schema_registry::TOPIC).then(|| schema_advice(name)));
            }
        }
        for name in metadata.topics.keys().filter(|name| filter.matches(name)) {
            let is_unrelated = self.view.image.topic_named(name).is_some()
                && !self.view.topics.contains_key(name.as_str())
                && lineages.get(name).is_none_or(|it| it.record.state() == v1::MirrorState::Promoted)
                && candidates.iter().all(|candidate| candidate.name != *name);
            if is_unrelated && !self.is_explicit() {
                change.warnings.push(format!(
                    "topic {name} is left as it is, because it is not a copy of the source's: name it with --topic to replace it"
                ));
                change.warnings.extend((name == schema_registry::TOPIC).then(|| schema_advice(name)));
            }
        }
        Ok(candidates)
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

    /// Whether a topic can follow the source as it is. If it cannot, the plan replaces it and lists what that deletes.
    pub fn compare(
        &self,
        candidate: &Candidate,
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
        Ok(plan)
    }

    /// Keeps the topics whose deletion the caller has not seen with their present ends.
    pub fn check_confirmed(&self, change: &mut MirrorChange) {
        for plan in std::mem::take(&mut change.topics) {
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
                change.topics.push(plan);
            } else {
                block(
                    change,
                    &plan.name,
                    "it has changed since the preview, so it is kept: repeat the command",
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::MirrorState::{Failed, Following, Promoted};
    use vltava_proto::v1::MissedOffsets;

    use super::*;
    use crate::mirror_control::decide::testing::*;

    struct Found {
        candidates: Vec<Candidate>,
        change: MirrorChange,
    }

    fn find(
        local: &Local,
        names: &[&str],
        at_source: &[&str],
        lineages: &BTreeMap<String, Lineage>,
    ) -> Found {
        let rules = ResyncRules { view: &local.view(), request: &request(names) };
        let mut change = MirrorChange::default();
        let may_describe = |name: &str| name != "secret";
        let candidates =
            rules.candidates(&source(at_source), lineages, &BTreeSet::new(), may_describe, &mut change);
        Found { candidates: candidates.unwrap(), change }
    }

    /// Compares a former primary that has these offsets with a source that was promoted at 9.
    fn compare(
        start: u64,
        end: u64,
        source_start: u64,
        allow_deletion: bool,
    ) -> Result<MirrorTopicChange, Refusal> {
        let local = Local::mirroring(&[".*"]).ordinary("orders");
        let found = find(&local, &[], &["orders"], &copied_from_here("orders", Promoted, &[9]));
        let request = MirrorTopicsRequest { allow_deletion, ..request(&[]) };
        ResyncRules { view: &local.view(), request: &request }.compare(
            &found.candidates[0],
            &reports("orders", settled(start, end)),
            &source_offset("orders", source_start),
            &SourceLosses::default(),
        )
    }

    fn range(start: u64, end: u64) -> Vec<MissedOffsets> {
        vec![MissedOffsets { partition: 0, start, end }]
    }

    #[test]
    fn without_names_only_failed_copies_and_former_primaries_are_touched() {
        let local = Local::mirroring(&[".*"]).copy("failed", Failed).copy("fine", Following);
        let local = local.ordinary("primary").ordinary("unrelated").ordinary("own").ordinary("secret");
        let at_source = ["failed", "fine", "primary", "unrelated"];
        let Found { candidates, change } =
            find(&local, &[], &at_source, &copied_from_here("primary", Promoted, &[9]));
        let found: Vec<_> = candidates.iter().map(|it| (it.name.as_str(), it.cutover.is_some())).collect();
        assert_eq!(found, [("failed", false), ("primary", true)]);
        let [own, unrelated] = &change.warnings[..] else { panic!("{:?}", change.warnings) };
        assert!(own.starts_with("topic own exists only here"), "{own}");
        assert!(unrelated.starts_with("topic unrelated is left as it is"), "{unrelated}");
    }

    #[test]
    fn a_named_topic_is_kept_if_it_is_healthy_unselected_or_the_last_copy() {
        let local = Local::mirroring(&["a.*"])
            .copy("a-fine", Following)
            .copy("a-last", Failed)
            .ordinary("a-other")
            .ordinary("b");
        let names = ["a-fine", "a-last", "a-other", "b"];
        let Found { candidates, change } =
            find(&local, &names, &["a-fine", "a-other", "b"], &BTreeMap::new());
        assert_eq!(Vec::from_iter(candidates.iter().map(|it| it.name.as_str())), ["a-other"]);
        assert!(change.warnings[0].starts_with("topic a-fine has not failed"), "{change:?}");
        let blocked: Vec<_> = change.blockers.iter().map(|it| it.split(':').next().unwrap()).collect();
        assert_eq!(blocked, ["topic a-last", "topic b"]);
    }

    #[test]
    fn a_former_primary_continues_only_if_it_has_exactly_the_sources_records() {
        assert!(!compare(0, 9, 0, true).unwrap().is_replaced);
        let longer = compare(0, 12, 0, true).unwrap();
        assert_eq!((longer.is_replaced, longer.surplus), (true, range(9, 12)));
        let without_oldest = compare(4, 9, 1, true).unwrap();
        assert_eq!((without_oldest.is_replaced, without_oldest.missing), (true, range(1, 4)));
        let expired_at_source = compare(0, 9, 3, true).unwrap();
        assert_eq!((expired_at_source.is_replaced, expired_at_source.surplus), (false, range(0, 3)));
    }

    #[test]
    fn a_reversal_deletes_nothing_and_ignores_the_last_moments_of_retention() {
        assert_refused(compare(0, 12, 0, false), "differs from the source");
        assert!(!compare(4, 9, 1, false).unwrap().is_replaced);
    }

    #[test]
    fn a_topic_is_deleted_only_with_the_ends_that_the_preview_showed() {
        let is_deleted = |local: Local, confirmed: &[u64]| {
            let mut request = request(&["orders"]);
            request.topics[0].ends = confirmed.to_vec();
            let plan = MirrorTopicChange { is_replaced: true, ..topic_change("orders", vec![12]) };
            let mut change = MirrorChange { topics: vec![plan], ..MirrorChange::default() };
            ResyncRules { view: &local.view(), request: &request }.check_confirmed(&mut change);
            assert_eq!(change.topics.len() + change.blockers.len(), 1);
            change.blockers.is_empty()
        };
        let primary = || Local::mirroring(&[".*"]).ordinary("orders");
        assert!(is_deleted(primary(), &[12]));
        assert!(!is_deleted(primary(), &[11]));
        assert!(!is_deleted(primary(), &[]));
        let copy = || Local::mirroring(&[".*"]).copy("orders", Following);
        assert!(is_deleted(copy(), &[11]), "its newer records are the source's");
        assert!(!is_deleted(copy(), &[]));
    }
}
