//! Share groups by Kafka's protocol: locks, retries, dead letters and resets, and leaders and coordinators that die.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use serde_json::{Value, json};
use vltava_kafka::messages::share_fetch_request::{AcknowledgementBatch, ShareFetchRequest};
use vltava_model::ErrorCode;
use vltava_tests::fixtures::share_groups::{
    CONFIG, JOBS, WORKERS, configure, dead_letters, is, produce, single, wait_position,
};
use vltava_tests::fixtures::share_member::{ACCEPT, REJECT, RELEASE, ShareMember, result};
use vltava_tests::fixtures::support::{RECOVERY, create, rng, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{GROUP, Producer, Protocol, coordinator};
use vltava_tests::kafka::Connection;
use vltava_tests::wait;

#[test]
fn configs_decide_which_records_a_group_gets_and_when() {
    let mut cluster = single("");
    cluster.cli_with(&["produce", JOBS, "--key-separator", ":"], b"x:first\nx:second\ny:other\n").ok();

    configure(&cluster, "ordered", &["share.key.order=true"]);
    let [mut a, mut b] = ["a", "b"].map(|id| ShareMember::join(&cluster, "ordered", id, JOBS));
    assert_eq!([a.fetch_one(&cluster), b.fetch_one(&cluster)], [is("first", 1), is("other", 1)]);
    assert_eq!(b.acknowledge([(2, ACCEPT)]), Ok(()));
    assert_eq!(b.try_fetch(&cluster, Duration::ZERO), Ok(Vec::new()));
    wait_position(&cluster, "ordered", (0, 2));
    assert_eq!(a.acknowledge([(0, ACCEPT)]), Ok(()));
    assert_eq!(b.fetch_one(&cluster), is("second", 1));

    configure(&cluster, "hasty", &["share.record.lock.duration.ms=1000"]);
    let mut slow = ShareMember::join(&cluster, "hasty", "slow", JOBS);
    assert_eq!(slow.fetch_one(&cluster), is("first", 1));
    // Others may come first, while the end of the lock is being stored.
    assert!((0..3).any(|_| slow.fetch_one(&cluster) == is("first", 2)));

    configure(&cluster, "patient", &["share.release.backoff.mode=fixed", "share.release.backoff.ms=3600000"]);
    let mut patient = ShareMember::join(&cluster, "patient", "a", JOBS);
    assert_eq!(patient.fetch_one(&cluster), is("first", 1));
    assert_eq!(patient.acknowledge([(0, RELEASE)]), Ok(()));
    assert_eq!(patient.fetch(&cluster)[0].value, "second");

    // By default a group begins at the end, and skips markers.
    cluster
        .cli(&["configs", "alter", "--group", "late", "--add-config", "share.isolation.level=read_committed"])
        .ok();
    let mut late = ShareMember::join(&cluster, "late", "a", JOBS);
    assert_eq!(late.try_fetch(&cluster, Duration::ZERO), Ok(Vec::new()));
    wait_position(&cluster, "late", (3, 0));
    let mut producer = Producer::begin(&cluster, Protocol::V2, "writer", JOBS);
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write(&cluster, 1, value);
        producer.end(&cluster, commits);
    }
    assert_eq!(late.fetch_one(&cluster), is("committed", 1));

    cluster.cli(&["topics", "delete", JOBS, "--yes"]).ok();
    let refused = late.try_fetch(&cluster, Duration::ZERO).expect_err("the topic is gone");
    assert!(refused.contains("UNKNOWN_TOPIC_ID"), "{refused}");
    cluster.assert_healthy();
}

#[test]
fn requests_outside_their_session_are_refused() {
    let mut cluster = single("group.share.max.share.sessions = 1\n");
    let [a, b] = ["a", "b"].map(|id| ShareMember::join(&cluster, WORKERS, id, JOBS));
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    let mut send =
        |request: ShareFetchRequest| result(connection.call(2, &request).expect("it answers").error_code);
    let fetch = |member: &ShareMember, epoch| member.fetch_request(epoch, Duration::ZERO);
    let mut with_acknowledgement = fetch(&a, 0);
    with_acknowledgement.topics[0].partitions[0].acknowledgement_batches =
        vec![AcknowledgementBatch::default()];
    for (request, expected) in [
        (fetch(&a, 1), Err(ErrorCode::ShareSessionNotFound)),
        (with_acknowledgement, Err(ErrorCode::InvalidRequest)),
        (
            ShareFetchRequest { member_id: Some("m".repeat(37)), ..fetch(&a, 0) },
            Err(ErrorCode::InvalidRequest),
        ),
        (ShareFetchRequest { is_renew_ack: true, ..fetch(&a, 0) }, Err(ErrorCode::InvalidRequest)),
        (fetch(&a, 0), Ok(())),
        (fetch(&a, 2), Err(ErrorCode::InvalidShareSessionEpoch)),
        (fetch(&a, 1), Ok(())),
        (fetch(&a, 1), Err(ErrorCode::InvalidShareSessionEpoch)),
        (fetch(&b, 0), Err(ErrorCode::ShareSessionLimitReached)),
        (fetch(&a, -1), Ok(())),
        (fetch(&a, 2), Err(ErrorCode::ShareSessionNotFound)),
        (fetch(&b, 0), Ok(())),
    ] {
        assert_eq!(send(request.clone()), expected, "{request:?}");
    }
    cluster.assert_healthy();
}

/// Members accept, release and reject at random, and hold records while nodes die.
#[test]
fn no_record_is_lost_or_comes_after_its_acceptance_whichever_node_dies() {
    const RECORDS: i64 = 600;
    const DEAD_LETTERS: &str = "dlq.workers";
    let mut rng = rng("share groups");
    let mut cluster = three(&format!(
        "{CONFIG}errors.deadletterqueue.auto.create.topics.enable = true\ndefault.replication.factor = 3"
    ));
    create(&cluster, JOBS, 1, 3, &[]);
    wait_in_sync(&cluster, JOBS, 1, 3);
    let topic = format!("errors.deadletterqueue.topic.name={DEAD_LETTERS}");
    configure(
        &cluster,
        WORKERS,
        &[&topic, "errors.deadletterqueue.copy.record.enable=true", "share.delivery.count.limit=25"],
    );
    let mut members = ["a", "b", "c"].map(|id| ShareMember::join(&cluster, WORKERS, id, JOBS));
    wait_in_sync(&cluster, "__consumer_offsets", 2, 3);

    // By offset: how often it was delivered. Then those whose acceptance or rejection was confirmed, or may count.
    let mut delivered: BTreeMap<i64, i16> = BTreeMap::new();
    let (mut finished, mut in_doubt, mut rejected) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for round in 1..=4 {
        let end = round * RECORDS / 4;
        produce(
            &cluster,
            &(end - RECORDS / 4..end).map(|offset| format!("job {offset}\n")).collect::<String>(),
        );
        let mut victim = match round {
            1 | 3 => Some(cluster.leader(JOBS, 0)),
            _ => coordinator(&cluster, GROUP, WORKERS).ok(),
        };
        let mut killed = None;
        let done = wait::until("all records to be finished", 2 * RECOVERY, || {
            for member in &mut members {
                let Ok(records) = member.try_fetch(&cluster, Duration::from_millis(20)) else { continue };
                for record in &records {
                    assert_eq!(record.value, format!("job {}", record.offset));
                    assert!(!finished.contains(&record.offset), "{record:?} was finished");
                    in_doubt.remove(&record.offset);
                    let count = delivered.entry(record.offset).or_default();
                    *count += 1;
                    assert!(
                        record.deliveries <= *count + round as i16,
                        "{record:?} after {count} deliveries"
                    );
                }
                if !records.is_empty() && delivered.len() as i64 > end - RECORDS / 8 {
                    killed = killed.or(victim.take().inspect(|node| cluster.kill(*node)));
                }
                let kinds = [RELEASE, RELEASE, REJECT, ACCEPT, ACCEPT, ACCEPT, ACCEPT, ACCEPT];
                let all: Vec<_> =
                    records.iter().map(|it| (it.offset, kinds[rng.random_range(0..kinds.len())])).collect();
                let ended = all.iter().filter(|(_, kind)| *kind != RELEASE).map(|(offset, _)| *offset);
                if member.acknowledge(all.clone()).is_ok() {
                    finished.extend(ended);
                    rejected
                        .extend(all.iter().filter(|(_, kind)| *kind == REJECT).map(|(offset, _)| *offset));
                } else {
                    in_doubt.extend(ended);
                    member.session = None;
                }
            }
            if finished.union(&in_doubt).count() as i64 != end {
                return Err(format!("{} finished, {} in doubt", finished.len(), in_doubt.len()));
            }
            // Only the group knows whether those in doubt come again.
            let described = cluster.cli(&["groups", "describe", WORKERS, "--output", "json"]);
            let described: Value = serde_json::from_str(&described.out).map_err(|_| described.err)?;
            if described["groups"][0]["partitions"][0]["committed_offset"] == json!(end) {
                Ok(())
            } else {
                Err(described.to_string())
            }
        });
        done.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
        cluster.spawn(killed.expect("half of the records were delivered"));
        cluster.wait_ready();
        wait_in_sync(&cluster, JOBS, 1, 3);
        wait_in_sync(&cluster, "__consumer_offsets", 2, 3);
    }
    let letters = dead_letters(&cluster, DEAD_LETTERS, rejected.len()).concat();
    for offset in 0..RECORDS {
        let has_letter = letters.contains(&format!("\"job {offset}\""));
        assert!(
            has_letter == rejected.contains(&offset) || in_doubt.contains(&offset),
            "offset {offset}: {has_letter}"
        );
    }
    cluster.assert_healthy();
}
