//! Cutovers that would lose records although both logs end at the same offsets.

use serde_json::json;
use tokio::runtime::Runtime;
use vltava_client::{Admin, Client, ClientError};
use vltava_proto::v1::{MirrorChange, MirrorTopicEnds, MirrorTopicsRequest};
use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::mirror_cutover::{
    Sites, assert_warns, catch_up, json_of, named, reverse_command, run,
};
use vltava_tests::fixtures::mirror_records::Fixture;
use vltava_tests::fixtures::support::create;

/// The topics have ten records each, in both clusters.
pub(super) fn mirrored(topics: &[&str], flags: &str) -> Sites {
    let sites = Sites::start(1);
    for topic in topics {
        create(&sites.east, topic, 1, 1, &["retention.ms=-1"]);
        produce(&sites.east, topic, numbered(0..10));
    }
    run(&sites.west, format!("mirror create east --topics .* {flags}").trim()).ok();
    catch_up(&sites.west, "east");
    sites
}

pub(super) fn request(mirror: &str, topic: &str, ends: &[u64]) -> MirrorTopicsRequest {
    let topics = vec![MirrorTopicEnds { name: topic.to_owned(), ends: ends.to_vec(), ..Default::default() }];
    MirrorTopicsRequest { name: mirror.to_owned(), topics, allow_deletion: true, ..Default::default() }
}

/// Sends one request without the command's own checks and retries.
pub(super) fn send(
    cluster: &Cluster,
    call: impl AsyncFnOnce(Admin) -> Result<MirrorChange, ClientError>,
) -> Result<MirrorChange, ClientError> {
    let runtime = Runtime::new().expect("threads can be started");
    runtime.block_on(async { call(Admin::new(Client::connect(&cluster.servers())?)).await })
}

#[track_caller]
pub(super) fn assert_blocked(
    cluster: &Cluster,
    reason: &str,
    call: impl AsyncFnOnce(Admin) -> Result<MirrorChange, ClientError>,
) {
    let blockers =
        send(cluster, call).map_or_else(|error| error.to_string(), |change| change.blockers.concat());
    assert!(blockers.contains(reason), "not blocked by {reason:?}: {blockers:?}");
}

#[test]
fn a_resync_compares_log_starts_and_deletes_only_what_it_has_shown() {
    let sites = mirrored(&["short", "long", "busy"], "");
    let Sites { east, west, .. } = &sites;
    run(west, "mirror failover east --yes").ok();
    run(east, "topics delete-records short --partition 0 --before-offset 8").ok();
    run(west, "topics delete-records long --partition 0 --before-offset 3").ok();
    run(east, "mirror create west --topics .*").ok();
    let plan = json_of(east, "mirror resync west --dry-run");
    let up_to = |end: u64| json!([{"partition": 0, "start_offset": 0, "end_offset": end}]);
    assert_eq!(
        ["short", "long", "busy"].map(|topic| named(&plan["topics"], topic)["replaced"] == true),
        [true, false, false]
    );
    assert_eq!(named(&plan["topics"], "short")["missing"], up_to(8));
    assert_eq!(named(&plan["topics"], "long")["surplus"], up_to(3));
    assert_fails(run(east, "mirror resync west --topic long"), 2, "--yes");

    // The preview has shown no deletion, or that of a smaller surplus.
    produce(east, "busy", numbered(10..12));
    for shown in [&[][..], &[11]] {
        assert_blocked(east, "changed since the preview", async |admin| {
            admin.resync_mirror(request("west", "busy", shown)).await
        });
    }
    assert_eq!(records(east, "busy").len(), 12);

    run(east, "mirror resync west --yes").ok();
    run(west, "mirror delete east").ok();
    run(east, &reverse_command("west", west, "east")).ok();
    catch_up(west, "east");
    assert_eq!([east, west].map(|cluster| records(cluster, "short").len()), [10, 10]);
}

#[test]
fn a_standbys_shorter_retention_does_not_spread_to_the_primary() {
    let sites = mirrored(&["reversed", "failed-over"], "--config retention.ms=1h --config segment.ms=2h");
    let Sites { east, west, .. } = &sites;
    let reverse = reverse_command("east", east, "west") + " --topic reversed";
    for command in [format!("{reverse} --dry-run"), reverse.clone()] {
        assert_fails(run(west, &command), 1, "retention.ms=3600000 here and -1 at the primary");
    }
    assert_eq!(json_of(east, "mirror list"), json!([]));
    for command in ["promote east --quiet-period 0s --dry-run", "failover east --topic failed-over --yes"] {
        assert_warns(run(west, &format!("mirror {command}")), "override retention.ms=3600000");
    }

    run(west, "mirror alter east --delete-config retention.ms").ok();
    assert_warns(run(west, &reverse), "also gets the mirror's override segment.ms");
    assert_fails(run(east, "mirror resync west --yes"), 1, "retention.ms=-1 here and 3600000 at the source");
    run(west, "configs alter --topic failed-over --add-config retention.ms=-1").ok();
    run(east, "mirror resync west --yes").ok();
    catch_up(east, "west");
    for topic in ["reversed", "failed-over"] {
        assert_eq!(
            [east, west].map(|it| it.describe(topic).unwrap()["configs"]["retention.ms"].take()),
            ["-1", "-1"]
        );
    }
}

#[test]
fn a_copy_that_lacks_old_records_is_not_promoted() {
    let fixture = Fixture::start(1, false, "");
    let cluster = &fixture.cluster;
    fixture.create_topics(&["orders"]);
    fixture.source.state().log("orders", 0).start = 5;
    fixture.run("mirror create old --topics .*");
    fixture.wait_until_equal("orders");
    // A new leader at the source may have deleted less than its predecessor.
    fixture.source.state().log("orders", 0).start = 0;
    fixture.source.state().disconnect();
    fixture.wait_for_problem("lacks the source's offsets 0 to 4");
    let difference = "orders-0 starts at offset 5 here and at 0 at the source";
    fixture.assert_refused("mirror promote old --quiet-period 0s", difference);
    assert_blocked(cluster, "oldest records", async |admin| {
        admin.promote_mirror(request("old", "orders", &[10])).await
    });
    assert_warns(run(cluster, "mirror failover old --dry-run"), difference);

    fixture.run("mirror resync old --topic orders --yes");
    fixture.run("mirror promote old --quiet-period 0s");
    assert_eq!(fixture.read("orders", 0).offsets, 0..10);
}

#[test]
fn a_failed_topic_is_not_promoted_after_an_interrupted_failover() {
    let mut fixture = Fixture::start(3, false, "");
    fixture.create_topics(&["orders"]);
    fixture.run("mirror create old --topics .* --replication-factor 1");
    fixture.wait_until_equal("orders");
    {
        let mut state = fixture.source.state();
        state.log("orders", 0).truncate(5);
        state.log("orders", 0).produce(5);
        state.disconnect();
    }
    fixture.wait_for_state("orders", "failed", "differs");
    let leader = fixture.cluster.leader("orders", 0);
    fixture.cluster.kill(leader);
    assert_blocked(&fixture.cluster, "has no leader", async |admin| {
        admin.fail_over_mirror(request("old", "orders", &[])).await
    });
    fixture.cluster.spawn(leader);
    fixture.cluster.wait_ready();

    fixture
        .assert_refused("mirror promote old --quiet-period 0s", "failover of topic orders has not finished");
    assert_blocked(&fixture.cluster, "does not follow", async |admin| {
        admin.promote_mirror(request("old", "orders", &[10])).await
    });
    fixture.run("mirror failover old --yes");
    fixture.wait_for_state("orders", "promoted", "by failover");
}

#[test]
fn a_rebuilt_source_replaces_the_copy_only_by_the_steps_that_resync_names() {
    let fixture = Fixture::start(1, false, "");
    fixture.create_topics(&["orders"]);
    fixture.run("mirror create old --topics .*");
    fixture.wait_until_equal("orders");
    {
        let mut state = fixture.source.state();
        state.cluster_id = "rebuilt";
        state.recreate("orders");
        state.log("orders", 0).produce(4);
        state.disconnect();
    }
    fixture.wait_for_state("orders", "failed", "different cluster");
    fixture.assert_refused("mirror resync old --yes", "If the source was rebuilt, this copy may be newer");
    for step in
        ["failover old --yes", "delete old", "create old --topics .*", "resync old --topic orders --yes"]
    {
        fixture.run(&format!("mirror {step}"));
    }
    fixture.wait_until_equal("orders");
    fixture.run("topics undelete orders --as newer");
    assert_eq!(fixture.read("newer", 0).offsets, 0..10);
}

#[test]
fn evidence_of_loss_survives_a_restart_and_blocks_a_promotion_until_it_is_accepted() {
    let mut fixture = Fixture::start(1, false, "");
    fixture.create_topics(&["orders"]);
    let compacted = ["accepted", "recopied", "young"];
    for topic in compacted {
        let retention_ms = if topic == "young" { "3600000" } else { "4000" };
        fixture.source.state().create(
            topic,
            1,
            &[("cleanup.policy", "compact"), ("delete.retention.ms", retention_ms)],
        );
        fixture.source.state().log(topic, 0).produce(5);
    }
    fixture.run("mirror create old --topics .*");
    fixture.run("mirror status old --wait 60s");
    fixture.run("mirror pause old");
    for topic in compacted {
        fixture.source.state().log(topic, 0).produce(20);
        fixture.source.state().log(topic, 0).compact();
    }
    fixture.source.state().log("orders", 0).produce(10);
    fixture.source.state().log("orders", 0).start = 17;
    // The pause must outlast delete.retention.ms.
    std::thread::sleep(std::time::Duration::from_secs(4));
    fixture.run("mirror resume old");
    for topic in ["orders", "young", "accepted", "recopied"] {
        fixture.wait_until_equal(topic);
    }
    fixture.cluster.kill(1);
    fixture.cluster.spawn(1);
    fixture.cluster.wait_ready();

    let promote = "mirror promote old --quiet-period 0s";
    for (topic, end, evidence) in [("orders", 20, "10 to 16"), ("recopied", 25, "tombstones may be missing")]
    {
        fixture.assert_refused(&format!("{promote} --topic {topic}"), evidence);
        assert_blocked(&fixture.cluster, evidence, async |admin| {
            admin.promote_mirror(request("old", topic, &[end])).await
        });
        assert_warns(run(&fixture.cluster, "mirror failover old --dry-run"), evidence);
    }
    fixture.run("mirror resync old --topic recopied --yes");
    fixture.run(&format!("{promote} --topic recopied,young"));
    fixture.run("mirror resume old");
    fixture.assert_refused(promote, "topic accepted: the lag exceeded");
    assert_warns(run(&fixture.cluster, &format!("{promote} --accept-loss")), "tombstones");
}
