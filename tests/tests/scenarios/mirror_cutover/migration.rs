//! Following a source, moving groups, and promotion.

use serde_json::json;
use tokio::runtime::Runtime;
use vltava_client::{Admin, Client};
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequest;
use vltava_proto::v1::{MirrorTopicEnds, MirrorTopicsRequest};
use vltava_tests::Cluster;

use super::{Background, Sites, catch_up, json_of, named, run, wait_group, wait_health_problem, wait_status};
use crate::backups::{assert_fails, numbered, produce, records};
use crate::support::create;
use crate::transactional_producer::{GROUP, Producer, Protocol, ask, coordinator};

const METADATA: &str = "checkpoint 7";

/// Commits as a Kafka consumer that assigns its own partitions.
fn commit(cluster: &Cluster, group: &str, topic: &str, offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: offset,
        committed_leader_epoch: 40,
        committed_metadata: Some(METADATA.to_owned()),
        ..Default::default()
    }];
    let topics = vec![OffsetCommitRequestTopic { name: topic.to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: group.to_owned(), topics, ..Default::default() };
    let response = ask(
        cluster,
        || coordinator(cluster, GROUP, group),
        8,
        &request,
        |it| it.topics[0].partitions[0].error_code,
    );
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// The group's only offset, with its leader epoch and metadata.
fn stored(cluster: &Cluster, group: &str) -> Option<(i64, i32, String)> {
    let request = OffsetFetchRequest { group_id: group.to_owned(), topics: None, ..Default::default() };
    let mut response = ask(cluster, || coordinator(cluster, GROUP, group), 7, &request, |it| it.error_code);
    let partition = response.topics.pop()?.partitions.pop()?;
    Some((
        partition.committed_offset,
        partition.committed_leader_epoch,
        partition.metadata.unwrap_or_default(),
    ))
}

fn offset(cluster: &Cluster, group: &str) -> Option<i64> {
    stored(cluster, group).map(|(offset, ..)| offset)
}

fn auto_create(cluster: &Cluster, topic: &str) -> bool {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    ask(cluster, || Ok(1), 9, &request, |_| 0);
    cluster.describe(topic).is_ok()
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

#[test]
fn groups_move_without_repeats_or_gaps() {
    let mut sites = Sites::start(1);
    let Sites { east, west, .. } = &mut sites;
    for topic in ["orders", "emptied", "held"] {
        create(east, topic, 1, 1, &[]);
        produce(east, topic, numbered(0..10));
    }
    run(east, "topics delete-records emptied --partition 0 --before-offset 10").ok();
    let mut open = Producer::begin(east, Protocol::V2, "open", "held");
    open.write(east, 1, "uncommitted");
    let groups = [
        ("zero", "orders", 0, Some(0)),
        ("lagging", "orders", 3, Some(3)),
        ("beyond", "orders", 99, Some(10)),
        ("emptied", "emptied", 10, Some(10)),
        ("ahead", "held", 11, Some(10)),
        ("private", "orders", 5, None),
    ];
    for (group, topic, committed, _) in groups {
        commit(east, group, topic, committed);
    }
    run(west, "mirror create east --topics .* --exclude-groups private").ok();
    run(west, "mirror status east --group zero --group lagging --group beyond --group emptied --wait 60s")
        .ok();
    wait_status(west, "east", "the stable records", |status| status["lag"] == 1);
    wait_group(west, "ahead", "behind");
    for (group, _, _, expected) in groups {
        assert_eq!(stored(west, group), expected.map(|offset| (offset, -1, METADATA.to_owned())), "{group}");
    }
    assert_fails(run(west, "mirror promote east --wait 1s"), 1, "held-0 has an open transaction");
    open.end(east, true);

    // A reset at the source is followed, and shows that the group has not stopped.
    commit(east, "lagging", "orders", 2);
    assert_eq!(named(&json_of(west, "mirror status east")["groups"], "lagging")["can_move"], false);
    assert_eq!(run(west, "consume orders --group lagging --max-messages 3 --format %o,").ok(), "2,3,4,");
    let member = Background::start(east, "consume emptied --group emptied");
    wait_status(west, "east", "a member at the source", |status| {
        named(&status["groups"], "emptied")["reason"] == "it has members at the source"
    });

    // After a restart, the mirror still tells its own offsets from those of a group that has moved.
    west.restart(1);
    west.wait_ready();
    commit(east, "zero", "orders", 1);
    wait_group(west, "lagging", "moved");
    wait_status(west, "east", "the new commit", |_| offset(west, "zero") == Some(1));
    assert_eq!(offset(west, "lagging"), Some(5));
    run(west, "groups delete-offsets lagging --topic orders").ok();
    wait_status(west, "east", "the offset to be handed back", |_| offset(west, "lagging") == Some(2));

    catch_up(west, "east");
    run(west, "mirror promote east --quiet-period 0s --dry-run").ok();
    assert_eq!(json_of(west, "mirror list")[0]["states"], json!({"following": 3}));
    promote_after_a_last_commit(east, west);
    let promoted = json_of(west, "mirror promote east --quiet-period 1s");
    assert_eq!(named(&promoted["topics"], "held")["ends"], json!([12]));
    assert!(promoted["warnings"].to_string().contains("group emptied still has members"), "{promoted}");
    drop(member);
    assert_eq!(offset(west, "ahead"), Some(11));
    assert_eq!(json_of(west, "mirror promote east")["topics"], promoted["topics"]);

    produce(west, "orders", numbered(10..11));
    produce(east, "orders", numbered(20..23));
    commit(east, "zero", "orders", 13);
    run(west, "mirror status east").ok();
    wait_health_problem(west, "mirror-late-writes", "offsets 10 to 12 of partition 0");
    assert!(
        west.page(1, "/metrics")
            .unwrap()
            .contains(r#"vltava_mirror_problems{mirror="east",kind="late-writes"} 1"#)
    );
    assert_eq!((records(west, "orders").len(), offset(west, "zero")), (11, Some(8)));
    run(east, "topics delete orders --yes").ok();
    create(east, "orders", 1, 1, &[]);
    produce(east, "orders", numbered(0..1));
    wait_health_problem(west, "mirror-late-writes", "the records written there were not copied");
    run(west, "mirror delete east").ok();
    run(west, "cluster health --wait").ok();
}

/// Uses the request itself, because the command would copy the offsets before it begins.
fn promote_after_a_last_commit(east: &Cluster, west: &Cluster) {
    let runtime = Runtime::new().expect("threads can be started");
    let promote = |end| {
        let topics = vec![MirrorTopicEnds { name: "orders".to_owned(), ends: vec![end] }];
        let request = MirrorTopicsRequest { name: "east".to_owned(), topics, ..Default::default() };
        let response = runtime
            .block_on(async { Admin::new(Client::connect(&west.servers())?).promote_mirror(request).await });
        response.expect("the request is valid").blockers.concat()
    };
    assert!(promote(9).contains("still written to"));
    commit(east, "zero", "orders", 8);
    west.eventually("the promotion", || {
        Some(promote(10)).filter(|blockers| !blockers.is_empty()).map_or(Ok(()), Err)
    });
    assert_eq!(offset(west, "zero"), Some(8));
}
