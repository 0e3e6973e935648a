//! Compares a topic's identity, partition count and configs, and decides how its records are compared.

use std::collections::BTreeMap;

use vltava_kafka_client::{Configs, Topic};
use vltava_mirror::Selection;
use vltava_mirror::configs::copied_configs;
use vltava_proto::v1::{MirrorDescription, MirrorRecord, MirrorState, MirroredTopicRecord};

use super::records::Cleanup;
use super::{Findings, Report};

/// One topic in both clusters.
pub struct TopicPair<'a> {
    pub name: &'a str,
    pub record: &'a MirroredTopicRecord,
    pub overrides: BTreeMap<String, String>,
    pub source: &'a Topic,
    pub source_configs: Configs,
    pub local_partitions: usize,
    pub local_configs: BTreeMap<String, String>,
}

impl TopicPair<'_> {
    pub fn compare(&self, report: &mut Report) {
        let Self { name, record, source, local_partitions, .. } = self;
        let differences = &mut report.topics.entry(name).differences;
        if !record.source_topic_id.is_empty()
            && source.id.is_some_and(|id| id.to_bytes()[..] != record.source_topic_id[..])
        {
            differences.push(format!("{name}: the source's topic was re-created"));
        }
        let is_promoted = record.state() == MirrorState::Promoted;
        let partitions = source.partitions.len();
        if partitions > *local_partitions || (partitions < *local_partitions && !is_promoted) {
            differences.push(format!(
                "{name}: the source has {partitions} partitions, and the mirror {local_partitions}"
            ));
        }
        if !is_promoted {
            self.compare_configs(report);
        }
        for missed in &record.missed {
            let last = missed.end.saturating_sub(1);
            report.notes.push(format!(
                "{name}-{}: the source deleted offsets {} to {last} before they were copied",
                missed.partition, missed.start
            ));
        }
        if self.cleanup() == Cleanup::Delivery {
            report
                .notes
                .push(format!("{name} drops delivered records, so these may be missing from either side"));
        }
    }

    fn compare_configs(&self, report: &mut Report) {
        let name = self.name;
        let findings = report.topics.entry(name);
        let expected = copied_configs(|config| self.source_value(config), &self.overrides);
        for (config, value) in &expected.values {
            let found = self.local_value(config).unwrap_or("not set");
            if found != value {
                findings.differences.push(format!("{name}: {config} is {found} instead of {value}"));
            }
        }
        let stale =
            expected.unset.iter().filter(|config| self.local_value(config) != self.source_value(config));
        findings
            .differences
            .extend(stale.map(|config| format!("{name}: {config} is set only in the mirror")));
        findings.warnings.extend(crate::risky_override(name, &self.source_configs, &self.overrides));
        for config in &expected.refused {
            report.notes.push(format!("{name}: {} is not copied: {}", config.name, config.reason));
        }
    }

    pub fn cleanup(&self) -> Cleanup {
        let policies = [self.source_value("cleanup.policy"), self.local_value("cleanup.policy")];
        if self.delivery_target().is_some() {
            Cleanup::Delivery
        } else if policies.iter().flatten().any(|policy| policy.contains("compact")) {
            Cleanup::Compaction
        } else {
            Cleanup::None
        }
    }

    pub fn delivery_target(&self) -> Option<&str> {
        self.source_value("deliver.to").filter(|target| !target.is_empty())
    }

    fn source_value(&self, name: &str) -> Option<&str> {
        self.source_configs.get(name).map(|config| config.value.as_str())
    }

    fn local_value(&self, name: &str) -> Option<&str> {
        self.local_configs.get(name).map(String::as_str)
    }
}

/// Reports a topic that the mirror selects and does not have.
pub fn add_missing(name: &str, mirror: &MirrorRecord, report: &mut Report) {
    let findings = report.topics.entry(name);
    if mirror.deleted_topics.iter().any(|deleted| deleted == name) {
        findings.warnings.push(format!(
            "{name}: the source has this topic, but it is not mirrored because it was deleted here: run `vltava mirror \
             resync --topic`, or exclude it"
        ));
    } else {
        findings
            .differences
            .push(format!("{name}: the topic matches mirror {}, but is not mirrored", mirror.name));
    }
}

/// Warns about the topics and groups of a mirror that this cluster does not show to the caller.
pub fn hidden_parts(mirror: &MirrorDescription) -> Findings {
    let mut patterns = mirror.settings.iter().flat_map(|it| it.topics.iter().chain(&it.groups));
    if mirror.hidden_topics == 0 && !patterns.any(|pattern| pattern.contains(Selection::HIDDEN)) {
        return Findings::default();
    }
    Findings::unreadable("some of the mirror's topics or groups", "you may not describe them here", true)
}

#[cfg(test)]
mod tests {
    use vltava_kafka_client::Partition;

    use super::*;
    use crate::tests::configs;

    fn result(state: MirrorState, change: fn(&mut TopicPair<'_>)) -> &'static str {
        let partitions = vec![Partition { leader: None, leader_epoch: None, replicas: 1 }; 2];
        let mut pair = TopicPair {
            name: "t",
            record: &MirroredTopicRecord { state: state.into(), ..Default::default() },
            overrides: BTreeMap::new(),
            source: &Topic { id: None, is_internal: false, partitions },
            source_configs: configs(&[("cleanup.policy", "compact")]),
            local_partitions: 2,
            local_configs: policy("compact"),
        };
        change(&mut pair);
        let mut report = Report::default();
        pair.compare(&mut report);
        report.topics.entry("t").result()
    }

    fn policy(value: &str) -> BTreeMap<String, String> {
        [("cleanup.policy".to_owned(), value.to_owned())].into()
    }

    #[test]
    fn what_the_caller_may_not_describe_is_a_warning() {
        let warnings = |hidden_topics, group: &str| {
            let settings = Some(MirrorRecord { groups: vec![group.to_owned()], ..MirrorRecord::default() });
            hidden_parts(&MirrorDescription { settings, hidden_topics, ..Default::default() }).warnings.len()
        };
        assert_eq!([warnings(0, "a"), warnings(1, "a"), warnings(0, Selection::HIDDEN)], [0, 1, 1]);
    }

    #[test]
    fn only_a_promoted_topic_may_have_other_configs_and_more_partitions() {
        for (state, expected) in [(MirrorState::Following, "different"), (MirrorState::Promoted, "equal")] {
            assert_eq!(result(state, |_| {}), "equal");
            assert_eq!(result(state, |pair| pair.local_partitions = 1), "different");
            assert_eq!(result(state, |pair| pair.local_partitions = 3), expected);
            assert_eq!(result(state, |pair| pair.local_configs = policy("delete")), expected);
        }
    }

    #[test]
    fn an_override_that_removes_compaction_is_a_warning() {
        let found = result(MirrorState::Following, |pair| {
            pair.overrides = policy("delete");
            pair.local_configs = policy("delete");
        });
        assert_eq!(found, "warning");
    }

    #[test]
    fn a_topic_that_was_deleted_here_is_only_a_warning() {
        let mirror = MirrorRecord { deleted_topics: vec!["deleted".to_owned()], ..Default::default() };
        for (name, expected) in [("deleted", "warning"), ("new", "different")] {
            let mut report = Report::default();
            add_missing(name, &mirror, &mut report);
            assert_eq!(report.topics.entry(name).result(), expected);
        }
    }
}
