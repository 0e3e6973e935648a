//! Which findings a source and a target cause, and with which severity.

use vltava_kafka_client::{CommittedOffset, Error, Group, GroupKind, Reservation, TopicPartition};
use vltava_model::{ErrorCode, Offset};
use vltava_proto::v1::{CreatedTopic, ErrorDetail};

use super::Severity::{Blocker, Note, Warning};
use super::*;
use crate::tests::configs;

fn report_of(topics: &[&str]) -> Report {
    let topics = topics.iter().map(|name| {
        (
            (*name).to_owned(),
            TopicSummary { replication_factor: 3, size_bytes: Some(10), ..Default::default() },
        )
    });
    Report { topics: topics.collect(), ..Report::default() }
}

/// Leaves out the notes about configs that are not copied.
fn findings(report: &Report) -> Vec<(Severity, &'static str)> {
    let findings = report.findings.iter().filter(|it| it.check != "configs_not_copied");
    findings.map(|it| (it.severity, it.check)).collect()
}

fn created(name: &str, replication_factor: u32) -> CreatedTopic {
    CreatedTopic { name: name.to_owned(), replication_factor, ..CreatedTopic::default() }
}

fn check_policy(topic: &str, policy: &str, (name, value): (&str, &str), report: &mut Report) {
    let source = configs(&[("cleanup.policy", policy), ("retention.ms", "-1"), ("retention.bytes", "-1")]);
    topics::check_configs(topic, &source, &[(name.to_owned(), value.to_owned())].into(), report);
}

#[test]
fn overrides_are_assessed_for_each_topic() {
    for (policy, config, expected) in [
        ("archive", ("retention.ms", "1"), Some((Blocker, "refused_configs"))),
        ("delete", ("cleanup.policy", "delete"), None),
        ("compact", ("cleanup.policy", "delete"), Some((Warning, "cleanup_overrides"))),
        ("compact", ("remote.storage.enable", "true"), Some((Note, "not_tiered"))),
    ] {
        let mut report = report_of(&["t"]);
        check_policy("t", policy, config, &mut report);
        assert_eq!(findings(&report), Vec::from_iter(expected), "{policy} {config:?}");
    }
}

#[test]
fn a_copy_with_fewer_replicas_is_a_warning() {
    let refused = CreatedTopic { error: Some(ErrorDetail::default()), ..created("t", 0) };
    for (result, expected) in [
        (created("t", 3), None),
        (created("t", 2), Some((Warning, "fewer_replicas"))),
        (refused, Some((Blocker, "topic_creation"))),
    ] {
        let mut report = report_of(&["t"]);
        target::check_creations(&[result], &mut report);
        assert_eq!(findings(&report), Vec::from_iter(expected));
    }
}

#[test]
fn topics_that_cannot_be_tiered_must_fit_on_the_disks() {
    let mut report = report_of(&["compact", "delete"]);
    for name in ["compact", "delete"] {
        check_policy(name, name, ("remote.storage.enable", "true"), &mut report);
    }
    let space = target::check_creations(&[created("compact", 3), created("delete", 3)], &mut report);
    assert_eq!([29, 30, 60].map(|free| space.shortage(free)), [Some(Blocker), Some(Warning), None]);
}

#[test]
fn only_topics_of_another_origin_clash() {
    let mut report = report_of(&["a.b", "copy", "new"]);
    let existing = ["a_b", "copy"].map(String::from);
    let topics = target::new_topics(&existing, &["copy".to_owned()].into(), 0, &mut report);
    assert_eq!(Vec::from_iter(topics.iter().map(|topic| &topic.name)), ["new"]);
    assert_eq!(report.findings[0].details, ["a.b clashes with the target's topic a_b"]);
}

#[test]
fn only_an_old_transaction_is_a_blocker() {
    let partition = TopicPartition { topic: "t".to_owned(), partition: 0 };
    for (last_write, expected) in [
        (Ok(None), None),
        (Ok(Some(100_000)), Some((Note, "open_transactions"))),
        (Ok(Some(99_999)), Some((Blocker, "hanging_transactions"))),
        (Err(Error::Unsupported { address: String::new(), api: "" }), Some((Warning, "open_transactions"))),
    ] {
        let mut report = Report::default();
        topics::check_transaction(&partition, Offset::ZERO, last_write, 1_000_000, &mut report);
        assert_eq!(findings(&report), Vec::from_iter(expected));
    }
}

#[test]
fn only_groups_that_read_the_selected_topics_are_assessed() {
    let group = Group {
        id: "g".to_owned(),
        coordinator: String::new(),
        kind: GroupKind::Streams,
        has_members: false,
        memory: Reservation::default(),
    };
    let committed =
        CommittedOffset { offset: Offset::ZERO, metadata: String::new(), memory: Reservation::default() };
    let offsets = ["a", "b"]
        .map(|name| (TopicPartition { topic: name.to_owned(), partition: 0 }, committed.clone()))
        .into();
    assert!(!clients::check_group(&group, &offsets, &mut report_of(&["c"])));
    let mut report = report_of(&["a"]);
    assert!(clients::check_group(&group, &offsets, &mut report));
    assert_eq!(findings(&report), [(Warning, "partial_groups"), (Note, "streams_groups")]);
}

#[test]
fn a_denied_request_is_a_blocker_only_if_the_mirror_needs_it() {
    let error =
        Error::Refused { code: ErrorCode::ClusterAuthorizationFailed.number(), subject: String::new() };
    let mut report = Report::default();
    report.add_error(&error);
    clients::check_acls(Err(error), &mut report);
    assert_eq!(findings(&report), [(Blocker, "permissions"), (Warning, "access")]);
}
