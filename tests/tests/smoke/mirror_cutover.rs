//! The main path of the `mirror_cutover` scenarios.

use serde_json::json;
use tokio::runtime::Runtime;
use vltava_client::{Admin, Client};
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequest;
use vltava_proto::v1::{MirrorTopicEnds, MirrorTopicsRequest};
use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::mirror_cutover::{
    Background, Sites, catch_up, json_of, named, run, wait_group, wait_health_problem, wait_status,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{GROUP, Producer, Protocol, ask, coordinator};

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
        let topics =
            vec![MirrorTopicEnds { name: "orders".to_owned(), ends: vec![end], ..Default::default() }];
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
