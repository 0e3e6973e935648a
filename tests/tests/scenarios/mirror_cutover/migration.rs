//! Following a source, moving groups, and promotion.

use serde_json::json;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::mirror_cutover::{
    Sites, catch_up, json_of, run, wait_health_problem, wait_status,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::ask;

fn auto_create(cluster: &Cluster, topic: &str) -> bool {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    ask(cluster, || Ok(1), 9, &request, |_| 0);
    cluster.describe(topic).is_ok()
}

#[test]
fn a_mirror_without_topics_is_called_unneeded_only_if_none_is_blocked() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, "taken", 1, 1, &[]);
    create(west, "taken", 1, 1, &[]);
    let status_with =
        |text: &str| wait_status(west, "east", text, |status| status.to_string().contains(text)).to_string();
    run(west, "mirror create east --topics taken").ok();
    let status = status_with("a topic of this name exists here");
    assert!(!status.contains("delete it if it is not needed"), "{status}");
    assert!(run(west, "mirror status east").out.contains("`vltava mirror alter east --exclude`"));
    run(west, "mirror alter east --exclude taken").ok();
    status_with("delete it if it is not needed");
}

#[test]
fn topics_and_configs_follow_the_source() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, "app.users", 1, 1, &["cleanup.policy=compact", "flush.messages=100"]);
    for topic in ["app.taken", "app.test", "other"] {
        create(east, topic, 1, 1, &[]);
    }
    create(east, "app.escape", 1, 1, &["deliver.to=other"]);
    create(west, "app.taken", 1, 1, &[]);
    produce(west, "app.taken", numbered(0..2));
    for (flags, code, text) in [
        ("east", 2, "--topics"),
        ("east --topics (", 1, "("),
        ("north --topics .*", 1, "north.properties"),
        ("west --topics .*", 1, "this cluster itself"),
        ("east --topics .* --config retention.mss=1", 1, "retention.ms"),
        ("east --topics .* --replication-factor 2", 1, "number of brokers"),
        ("east --topics .* --dry-run", 1, "topic app.taken: a topic of this name exists here"),
        ("east --topics .* --dry-run", 1, "`vltava mirror resync east --topic app.taken`"),
    ] {
        assert_fails(run(west, &format!("mirror create {flags}")), code, text);
    }
    assert_eq!(json_of(west, "mirror list"), json!([]));
    assert_fails(run(west, "mirror status east"), 3, "no mirror");

    let created = json_of(west, "mirror create east --topics app.* --exclude .*test --config segment.ms=1h");
    assert_eq!(created["topics"].as_array().map(Vec::len), Some(1), "{created}");
    assert!(
        created["warnings"].to_string().contains("its deliver.to topic is not part of the mirror"),
        "{created}"
    );
    let config = |name: &str| west.describe("app.users").unwrap()["configs"][name].take();
    assert_eq!(
        ["cleanup.policy", "retention.ms", "segment.ms", "flush.messages"].map(config),
        [json!("compact"), json!("604800000"), json!("3600000"), json!(null)]
    );
    assert_eq!(["app.new", "unrelated"].map(|topic| auto_create(west, topic)), [false, true]);
    assert_fails(run(west, "mirror promote east"), 1, "topic app.taken is not copied");
    wait_health_problem(west, "mirror-not-copied", "app.taken");
    let resynced = json_of(west, "mirror resync east --yes");
    assert_eq!(resynced["topics"], json!([]));
    assert!(resynced["warnings"].to_string().contains("topic app.taken is left as it is"), "{resynced}");
    assert_eq!(records(west, "app.taken").len(), 2, "an existing topic is neither adopted nor replaced");

    run(west, "mirror alter east --exclude .*(test|taken|escape) --rate 10MiB").ok();
    run(east, "configs alter --topic app.users --add-config retention.ms=5000000").ok();
    run(east, "topics alter app.users --partitions 3").ok();
    create(east, "app.new", 1, 1, &[]);
    produce(east, "app.new", numbered(0..3));
    catch_up(west, "east");
    assert_eq!(config("retention.ms"), "5000000");
    assert_eq!(west.describe("app.users").unwrap()["partition_count"], 3);
    assert_eq!(records(west, "app.new"), records(east, "app.new"));
    let health = run(west, "cluster health --wait").ok();
    assert!(health.contains("mirrored topics are read-only: 4 of"), "{health}");

    west.eventually("the metric that the lag alert uses", || {
        let metrics = west.page(1, "/metrics")?;
        metrics.contains(r#"vltava_mirror_lag_seconds{mirror="east"} 0"#).then_some(()).ok_or(metrics)
    });

    run(west, "mirror pause east").ok();
    west.eventually("the state in the topic's description", || {
        let text = run(west, "topics describe app.new").out;
        text.contains("Mirror: east  State: paused (read-only)").then_some(()).ok_or(text)
    });
    assert_eq!(west.describe("app.taken").unwrap().get("mirror"), None);
    produce(east, "app.new", numbered(3..7));
    assert_eq!(json_of(west, "mirror status east")["lag"], 4);
    let preview = json_of(west, "mirror failover east --topic app.new --dry-run");
    assert_eq!(preview["partitions"][0]["last_known_lag"], 4);
    assert!(west.page(1, "/api/mirrored-topics").unwrap().contains(r#""name":"app.new","state":"paused""#));
    assert_fails(run(west, "mirror promote east"), 1, "is paused");
    assert_fails(run(west, "mirror delete east"), 1, "promote or delete");
    run(west, "mirror resume east").ok();
    catch_up(west, "east");
    let kept = json_of(west, "mirror resync east --topic app.new --yes");
    assert!(kept["warnings"].to_string().contains("delete it here and repeat"), "{kept}");

    run(east, "topics delete app.new --yes").ok();
    wait_health_problem(west, "mirror-failed", "app.new");
    assert_fails(run(west, "mirror resync east --yes"), 1, "topic app.new: at the source");
    assert_eq!(records(west, "app.new").len(), 7, "the last copy is kept");
    create(east, "app.new", 1, 1, &[]);
    produce(east, "app.new", numbered(20..22));
    run(west, "configs alter --topic app.new --add-config delete.protection=true").ok();
    assert_fails(run(west, "mirror resync east --yes"), 1, "delete.protection");
    assert_fails(run(west, "mirror resync east --topic app.new"), 2, "--yes");
    run(west, "mirror resync east --topic app.new --yes").ok();
    catch_up(west, "east");
    assert_eq!(records(west, "app.new"), records(east, "app.new"));
}

#[test]
fn a_source_topic_that_was_deleted_here_is_reported_until_it_is_copied_again() {
    let sites = Sites::start(1);
    let Sites { east, west, sources } = &sites;
    for topic in ["kept", "clicks"] {
        create(east, topic, 1, 1, &[]);
        produce(east, topic, numbered(0..3));
    }
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    run(west, "topics delete clicks --yes").ok();
    let is_reported = |text: String| text.contains("clicks") && text.contains("deleted here");
    wait_status(west, "east", "the warning", |status| is_reported(status["warnings"].to_string()));
    for command in [
        format!("mirror verify {}", sources.path().join("east.properties").display()),
        "mirror promote east --quiet-period 0s --dry-run".to_owned(),
        "mirror failover east --dry-run".to_owned(),
    ] {
        west.eventually(&command, || {
            let output = run(west, &command);
            let text = output.out + &output.err;
            is_reported(text.clone()).then_some(()).ok_or(text)
        });
    }
    run(west, "mirror resync east --topic clicks").ok();
    catch_up(west, "east");
    assert_eq!(records(west, "clicks"), records(east, "clicks"));
    wait_status(west, "east", "no warning", |status| status["warnings"] == json!([]));
}
