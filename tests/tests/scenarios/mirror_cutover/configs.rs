//! Config changes at the source, overrides, and topics that leave a mirror.

use serde_json::{Value, json};
use vltava_tests::Cluster;
use vltava_tests::fixtures::affected_clients::on_terminal;
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::mirror_cutover::{
    Sites, assert_warns, catch_up, json_of, named, run, wait_status,
};
use vltava_tests::fixtures::mirror_records::Fixture;
use vltava_tests::fixtures::support::create;

fn config(cluster: &Cluster, topic: &str, name: &str) -> Value {
    cluster.eventually("the topic's configs", || cluster.describe(topic))["configs"][name].clone()
}

/// It never asks for the status, which would copy the configs.
#[test]
fn configs_arrive_before_the_records_that_depend_on_them() {
    let fixture = Fixture::start(1, false, "");
    let change_and_produce = |topic: &str, name, value| {
        let mut source = fixture.source.state();
        source.topics.get_mut(topic).expect("the topic exists").configs.insert(name, value);
        source.log(topic, 0).produce(50);
    };
    let changes = [
        ("live", "cleanup.policy", "compact", "delete"),
        ("paused", "cleanup.policy", "compact", ""),
        ("compacted", "cleanup.policy", "delete", "compact"),
        ("kept", "retention.ms", "1000", "-1"),
    ];
    for (topic, name, old, _) in changes {
        fixture.create_topics(&[topic]);
        change_and_produce(topic, name, old);
    }
    fixture.run("mirror create old --topics .*");
    for (topic, name, _, new) in changes {
        fixture.wait_until_equal(topic);
        if topic != "live" {
            fixture.run(&format!("mirror pause old --topic {topic}"));
        }
        change_and_produce(topic, name, new);
        if new == "compact" {
            fixture.source.state().log(topic, 0).compact();
        }
        fixture.run("mirror resume old");
        fixture.wait_until_equal(topic);
        assert_eq!(config(&fixture.cluster, topic, name), new, "{topic}");
    }

    // A policy that can't be copied holds up only the records that the cleaner could remove.
    let before = records(&fixture.cluster, "compacted");
    fixture.run("mirror pause old");
    change_and_produce("compacted", "cleanup.policy", "unknown");
    change_and_produce("kept", "cleanup.policy", "unknown");
    fixture.run("mirror resume old");
    fixture.wait_until_equal("kept");
    fixture.wait_for_problem("its records wait for the topic's configs");
    assert_eq!(records(&fixture.cluster, "compacted"), before);
    fixture.wait_for_problem("--config compacted:cleanup.policy=VALUE");
    fixture.run("mirror alter old --config compacted:cleanup.policy=");
    fixture.cluster.eventually("the waiting records", || {
        let count = records(&fixture.cluster, "compacted").len();
        (count == before.len() + 50).then_some(()).ok_or(format!("{count} records"))
    });
}

#[test]
fn an_override_names_its_topics_or_lists_those_that_lose_compaction() {
    let Sites { east, west, .. } = &Sites::start(1);
    create(east, "archive", 1, 1, &["cleanup.policy="]);
    create(east, "prices", 1, 1, &["cleanup.policy=compact"]);
    create(east, "users", 1, 1, &["cleanup.policy=compact"]);
    let policies = || ["archive", "prices", "users"].map(|topic| config(west, topic, "cleanup.policy"));
    let listed = "the latest record of a key: prices, users";
    assert_warns(
        run(west, "mirror create east --topics .* --config cleanup.policy=delete --dry-run"),
        listed,
    );
    assert_warns(
        run(west, "mirror create east --topics .* --config p.*:segment.ms=1h --config typo:segment.ms=1h"),
        "match no topic yet: typo:segment.ms",
    );
    assert_eq!(["prices", "users"].map(|topic| config(west, topic, "segment.ms")), ["3600000", "604800000"]);

    let alter = "mirror alter east --config cleanup.policy=delete";
    let declined = on_terminal(west, alter, "n");
    assert!(declined.code == Some(1) && declined.out.contains(listed), "{declined:?}");
    assert_eq!(policies(), ["", "compact", "compact"]);
    on_terminal(west, "mirror alter east --config archive:cleanup.policy=delete", "y").ok();
    assert_eq!(policies(), ["delete", "compact", "compact"]);
    assert_warns(run(west, alter), listed);
    assert_eq!(policies(), ["delete"; 3]);
    run(west, "mirror alter east --delete-config cleanup.policy --delete-config archive:cleanup.policy").ok();
    assert_eq!(policies(), ["", "compact", "compact"]);
}

#[test]
fn excluded_topics_are_released_on_request() {
    let Sites { east, west, .. } = &Sites::start(1);
    create(east, "heartbeats", 1, 1, &[]);
    create(east, "jobs", 1, 1, &[]);
    create(east, "later", 1, 1, &["deliver.to=jobs"]);
    produce(east, "heartbeats", numbered(0..3));
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    assert_fails(
        run(west, "mirror alter east --exclude jobs --release-excluded --yes"),
        1,
        "exclude both or neither",
    );
    assert_warns(run(west, "mirror alter east --exclude heartbeats"), "--release-excluded: heartbeats");
    assert_warns(run(west, "mirror alter east --release-excluded --dry-run"), "from the source: heartbeats");
    let mistyped = "mirror alter east --topics jbos --release-excluded";
    assert_fails(run(west, mistyped), 2, "--yes");
    assert!(on_terminal(west, mistyped, "n").out.contains("heartbeats, jobs, later"));
    assert_eq!(json_of(west, "mirror list")[0]["states"], json!({"following": 3}));

    run(west, "mirror alter east --release-excluded --yes").ok();
    assert_eq!(json_of(west, "mirror list")[0]["states"], json!({"following": 2}));
    produce(east, "heartbeats", numbered(3..9));
    produce(west, "heartbeats", numbered(9..10));
    run(west, "mirror promote east --quiet-period 0s").ok();
    assert_eq!(records(west, "heartbeats").len(), 4);
}

#[test]
fn deleting_a_copy_excludes_its_original_but_no_later_topic_of_that_name() {
    let fixture = Fixture::start(1, false, "");
    fixture.create_topics(&["early", "late", "unwanted"]);
    fixture.run("mirror create old --topics .*");
    fixture.create_topics(&["early"]);
    fixture.source.state().topics.remove("late");
    fixture.run("topics delete early late unwanted --yes");
    let status =
        wait_status(&fixture.cluster, "old", "a new copy", |it| !named(&it["topics"], "early").is_null());
    assert!(named(&status["topics"], "unwanted").is_null());
    assert_eq!(json_of(&fixture.cluster, "mirror list")[0]["deleted_topics"], json!(["unwanted"]));
    fixture.create_topics(&["late"]);
    fixture.wait_for_state("late", "following", "");
    fixture.wait_until_equal("early");
    fixture.wait_until_equal("late");
}
