//! Failover, resync and reversal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt;
use serde_json::json;
use tokio::runtime::Runtime;
use vltava_client::AcknowledgeType::{Accept, Reject, Release};
use vltava_client::{Admin, Client};
use vltava_proto::v1::ExportCatalogRequest;
use vltava_tests::fixtures::backups::{
    assert_fails, backup, directory, numbered, positions, produce, records,
};
use vltava_tests::fixtures::dead_letters::{TOPIC_NAME, create_dead_letter_topic, wait_count};
use vltava_tests::fixtures::mirror_cutover::{
    Background, Sites, assert_warns, catch_up, json_of, named, reverse_command, run, wait_health_problem,
    wait_status,
};
use vltava_tests::fixtures::scheduled_delivery::{self, LATER, ORDERS, TO_ORDERS, record, wait_waiting};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure, wait_position};
use vltava_tests::fixtures::support::{create, rng};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, committed};
use vltava_tests::{Cluster, ClusterOptions, Role, cli};

/// Schedules one record for each delay, with that delay as its value.
fn schedule(cluster: &Cluster, delays: &[impl AsRef<str>]) {
    let lines: String = delays
        .iter()
        .map(|delay| record(None, Some(delay.as_ref()), &[("deliver-after", delay.as_ref())]))
        .collect();
    cluster.cli_with(&["produce", LATER, "--input", "json"], lines.as_bytes()).ok();
}

#[test]
fn a_failover_repeats_work_whose_results_were_lost_and_the_old_primary_resyncs() {
    let mut sites = Sites::start(1);
    let Sites { east, west, .. } = &mut sites;
    for topic in [JOBS, ORDERS, "quiet", "held"] {
        create(east, topic, 1, 1, &[]);
    }
    create(east, LATER, 1, 1, &[TO_ORDERS]);
    create_dead_letter_topic(east);
    configure(east, WORKERS, &[TOPIC_NAME]);
    produce(east, "quiet", numbered(0..4));
    run(east, "consume quiet --group billing --from-beginning --max-messages 1").ok();
    share_groups::produce(east, "good\n");
    let mut worker = Worker::join(east, WORKERS, JOBS);
    worker.work(1, |_| Accept);
    wait_position(east, WORKERS, (1, 0));
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");

    // The standby gets a job and a scheduled record, but neither the dead letter nor the delivered record.
    let (_, dead_letters) = TOPIC_NAME.split_once('=').unwrap();
    run(west, &format!("mirror pause east --topic {ORDERS},{dead_letters}")).ok();
    share_groups::produce(east, "bad\n");
    worker.work(1, |_| Reject);
    worker.close();
    wait_position(east, WORKERS, (2, 0));
    schedule(east, &["1h", "1s"]);
    scheduled_delivery::records(east, ORDERS, 1);
    wait_saved_schedule(east);
    Producer::begin(east, Protocol::V2, "open", "held").write(east, 1, "uncommitted");
    run(west, &format!("mirror status east --topic {JOBS},{LATER} --wait 60s")).ok();
    run(west, "mirror status east").ok();
    west.eventually("the lag of the open transaction", || {
        let plan = json_of(west, "mirror failover east --topic held --dry-run");
        (plan["partitions"][0]["last_known_lag"] == 1).then_some(()).ok_or_else(|| plan.to_string())
    });
    assert_eq!(run(west, &format!("consume {JOBS} --share-group {WORKERS} --timeout-ms 1000")).ok(), "");

    east.pause(1);
    let status = json_of(west, "mirror status east");
    east.kill(1);
    assert_eq!(
        [&status["lag"], &named(&status["groups"], "billing")["state"]],
        [&json!(null), &json!("unknown")]
    );
    wait_health_problem(west, "mirror-stalled", "mirror east");
    assert_fails(run(west, "mirror promote east --topic quiet --wait 1s"), 1, "unknown lag");
    assert_fails(run(west, "mirror failover east"), 2, "--yes");
    let report = run(west, "mirror failover east --yes").ok();
    assert!(report.lines().any(|line| line.starts_with("held") && line.contains("1 or more")), "{report}");
    wait_position(west, WORKERS, (1, 1));
    assert_eq!(run(west, &format!("consume {JOBS} --share-group {WORKERS} --max-messages 1")).ok(), "bad\n");
    assert_eq!(scheduled_delivery::records(west, ORDERS, 1)[0]["value"], "1s");
    assert_eq!(run(west, "consume quiet --group billing --max-messages 2 --format %o,").ok(), "1,2,");
    produce(west, "quiet", numbered(4..6));
    run(west, "cluster health --wait").ok();

    east.spawn(1);
    east.wait_ready();
    run(east, "transactions abort open").ok();
    let surplus = records(east, ORDERS);
    let quiet_id = east.describe("quiet").unwrap()["topic_id"].take();
    assert_fails(run(west, "mirror resync east --topic quiet --yes"), 1, "it was promoted here");
    run(east, "mirror create west --topics .*").ok();
    let plan = json_of(east, "mirror resync west --dry-run");
    assert_eq!(
        named(&plan["topics"], ORDERS)["surplus"],
        json!([{"partition": 0, "start_offset": 0, "end_offset": 1}])
    );
    run(east, "mirror resync west --yes").ok();
    catch_up(east, "west");
    assert_eq!(east.describe("quiet").unwrap()["topic_id"], quiet_id, "it is not copied again");
    for topic in ["quiet", ORDERS, JOBS, dead_letters] {
        assert_eq!(records(east, topic), records(west, topic), "{topic}");
    }
    assert_eq!(positions(east, "billing"), positions(west, "billing"));
    catch_up(west, "east");
    run(east, &format!("topics undelete {ORDERS} --as surplus")).ok();
    assert_eq!(records(east, "surplus"), surplus);
}

#[test]
fn a_redrive_that_a_standby_refuses_is_not_carried_out_later() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    create_dead_letter_topic(east);
    configure(east, WORKERS, &[TOPIC_NAME]);
    share_groups::produce(east, "bad\nworse\n");
    let mut worker = Worker::join(east, WORKERS, JOBS);
    worker.work(2, |_| Reject);
    worker.close();
    wait_count(east, 2);
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    wait_position(west, WORKERS, (2, 0));
    wait_count(west, 2);

    let redrive = format!("dead-letters redrive {WORKERS} --yes");
    let discard = format!("dead-letters discard {WORKERS} --id 0:1 --yes");
    assert_fails(run(west, &redrive), 1, "read-only copy");
    assert_fails(run(west, &discard), 1, "read-only copy");
    let (_, dead_letters) = TOPIC_NAME.split_once('=').unwrap();
    let promote = format!("mirror promote east --topic {JOBS} --quiet-period 0s --dry-run");
    assert_warns(run(west, &promote), &format!("dead-letter topic {dead_letters} stays read-only"));
    let failover = format!("mirror failover east --topic {dead_letters} --yes");
    assert_warns(run(west, &failover), &format!("topic {JOBS} stays at the source"));
    assert_fails(run(west, &redrive), 1, "read-only copy");

    run(west, "mirror failover east --yes").ok();
    run(west, &discard).ok();
    assert_eq!(records(west, JOBS).len(), 2);
    wait_count(west, 1);
}

/// Waits until the stored progress calls a record delivered.
fn wait_saved_schedule(cluster: &Cluster) {
    let runtime = Runtime::new().expect("threads can be started");
    cluster.eventually("the saved schedule", || {
        let request = ExportCatalogRequest { topics: vec![LATER.to_owned()], with_passwords: false };
        let export = runtime.block_on(async {
            Admin::new(Client::connect(&cluster.servers())?).export_catalog(request).await
        });
        let catalog = export.map_err(|error| error.to_string())?.catalog.unwrap_or_default();
        let saved = catalog.topics[0].partitions[0].schedule.clone().unwrap_or_default();
        (saved.finished > 0 && saved.step.is_none()).then_some(()).ok_or_else(|| format!("{saved:?}"))
    });
}

#[test]
fn a_stray_consumer_on_the_standby_does_not_rewind_its_group_in_a_reversal() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, "clicks", 1, 1, &[]);
    produce(east, "clicks", numbered(0..10));
    let consume = |cluster: &Cluster, count: u32| {
        run(
            cluster,
            &format!("consume clicks --group billing --from-beginning --max-messages {count} --format %o,"),
        )
        .ok()
    };
    consume(east, 2);
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    consume(west, 1);
    consume(east, 6);
    let warning = "group billing is further ahead at the source";
    wait_status(west, "east", warning, |status| status["warnings"].to_string().contains(warning));
    let reverse = reverse_command("east", east, "west");
    assert_fails(run(west, &reverse), 1, warning);

    run(west, "groups delete-offsets billing --topic clicks").ok();
    run(west, &reverse).ok();
    assert_eq!(consume(west, 1), "8,");
}

#[test]
fn queues_and_schedules_continue_through_two_reversals() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    create(east, ORDERS, 1, 1, &[]);
    create(east, LATER, 1, 1, &[TO_ORDERS]);
    create_dead_letter_topic(east);
    configure(east, WORKERS, &[TOPIC_NAME]);
    share_groups::produce(east, "bad\nworse\nflaky\ngood\n");
    let mut worker = Worker::join(east, WORKERS, JOBS);
    worker.work(4, |value| match value {
        "bad" | "worse" => Reject,
        "flaky" => Release,
        _ => Accept,
    });
    worker.close();
    wait_count(east, 2);
    run(east, &format!("dead-letters redrive {WORKERS} --id 0:0")).ok();
    wait_position(east, WORKERS, (2, 2));
    run(west, "mirror create east --topics .*").ok();

    assert_fails(run(west, &reverse_command("east", west, "west")), 1, "is not the source");
    assert_fails(run(west, &reverse_command("east", east, "north")), 1, "north.properties");
    run(west, &(reverse_command("east", east, "west") + " --dry-run")).ok();
    assert_eq!(json_of(east, "mirror list"), json!([]));

    // Records fall due throughout both reversals.
    let delays = Vec::from_iter((1..=400).map(|step| format!("{}ms", step * 15)));
    schedule(east, &["1h"]);
    schedule(east, &delays);
    run(west, &reverse_command("east", east, "west")).ok();
    run(west, &reverse_command("east", east, "west")).ok();
    assert_fails(east.cli_with(&["produce", JOBS], b"late"), 1, "POLICY_VIOLATION");
    wait_count(west, 1);
    let (_backups, url) = directory();
    backup(west, "create", &url, &[]).ok();
    run(west, &format!("dead-letters redrive {WORKERS}")).ok();
    let mut worker = Worker::join(west, WORKERS, JOBS);
    let mut jobs = Vec::from_iter(
        worker.work(3, |_| Accept).into_iter().map(|(value, count)| format!("{value} {}", count > 1)),
    );
    worker.close();
    jobs.sort();
    assert_eq!(jobs, ["bad false", "flaky true", "worse false"]);
    wait_position(west, WORKERS, (6, 0));

    run(east, &reverse_command("west", west, "east")).ok();
    wait_position(east, WORKERS, (6, 0));
    wait_count(east, 0);
    wait_waiting(east, LATER, 1);
    let delivered = scheduled_delivery::records(east, ORDERS, delays.len());
    assert_eq!(Vec::from_iter(delivered.iter().filter_map(|record| record["value"].as_str())), delays);
    catch_up(west, "east");
    assert_eq!(records(west, ORDERS), records(east, ORDERS));

    // This dead letter names its record by a topic id from two clusters ago.
    let restored = scheduled_delivery::single("");
    backup(&restored, "restore", &url, &[]).ok();
    run(&restored, &format!("dead-letters redrive {WORKERS}")).ok();
    assert_eq!(records(&restored, JOBS)[5]["value"], "worse");
}

#[test]
fn a_former_primary_reopens_dead_letters_whose_redrive_was_lost() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    create_dead_letter_topic(east);
    configure(east, WORKERS, &[TOPIC_NAME]);
    share_groups::produce(east, "bad\n");
    let mut worker = Worker::join(east, WORKERS, JOBS);
    worker.work(1, |_| Reject);
    worker.close();
    wait_count(east, 1);
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    wait_position(west, WORKERS, (1, 0));

    run(west, "mirror failover east --yes").ok();
    run(east, &format!("dead-letters redrive {WORKERS} --yes")).ok();
    wait_count(east, 0);
    run(east, "mirror create west --topics .*").ok();
    run(east, "mirror resync west --yes").ok();
    catch_up(east, "west");
    assert_eq!(records(east, JOBS).len(), 1, "the redriven record is gone");
    wait_count(east, 1);
}

#[test]
fn the_documented_permissions_at_the_source_are_enough() {
    let extra = share_groups::CONFIG.to_owned();
    let east = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        closed: true,
        extra,
        ..ClusterOptions::default()
    });
    for topic in [JOBS, ORDERS, "hidden"] {
        create(&east, topic, 1, 1, &[]);
    }
    create(&east, LATER, 1, 1, &[TO_ORDERS]);
    configure(&east, WORKERS, &[]);
    share_groups::produce(&east, "done\n");
    run(&east, &format!("consume {JOBS} --share-group {WORKERS} --max-messages 1")).ok();
    schedule(&east, &["1h", "1ms"]);
    scheduled_delivery::records(&east, ORDERS, 1);
    for group in ["billing", "retired"] {
        run(&east, &format!("consume {JOBS} --group {group} --from-beginning --max-messages 1")).ok();
    }
    east.cli_with(&["users", "create", "mirror"], b"a long password").ok();
    let allow = |operation: &str, resource: &str| {
        run(&east, &format!("acls add --allow mirror --operation {operation} {resource}")).ok()
    };
    for topic in [JOBS, ORDERS, LATER] {
        allow("read", &format!("--topic {topic}"));
        allow("describe-configs", &format!("--topic {topic}"));
    }
    allow("describe", "--group *");
    let login = east.login("mirror", "a long password");
    let properties = format!(
        "{}\nbootstrap.servers=127.0.0.1:{}\n",
        std::fs::read_to_string(&login).unwrap(),
        east.node(1).kafka[0]
    );
    std::fs::write(login.with_file_name("east.properties"), properties).unwrap();

    let west = scheduled_delivery::single(&format!("mirror.sources.dir = {:?}", login.parent().unwrap()));
    run(&west, "mirror create east --topics .*").ok();
    run(&west, "mirror status east --wait 60s").ok();
    // This promotion fails after it has stopped the topic.
    let promote = format!("mirror promote east --topic {JOBS} --quiet-period 0s --wait 1s");
    west.eventually("the missing permission", || {
        let output = run(&west, &promote);
        (output.code == Some(1) && output.err.contains("group workers")).then_some(()).ok_or(output.err)
    });
    assert_eq!(json_of(&west, "mirror list")[0]["states"], json!({"following": 3}));

    allow("describe-configs", "--group *");
    catch_up(&west, "east");

    let denial = format!("--deny mirror --operation describe --group {WORKERS}");
    run(&east, &format!("acls add {denial}")).ok();
    wait_status(&west, "east", "the hidden share group", |it| {
        named(&it["groups"], WORKERS)["reason"].to_string().contains("may be stale")
    });
    run(&east, &format!("acls remove {denial} --yes")).ok();
    catch_up(&west, "east");

    // Neither group is listed any more, but only one of them may have newer offsets.
    run(&east, "groups delete retired").ok();
    run(&east, "acls add --deny mirror --operation describe --group billing").ok();
    let status = wait_status(&west, "east", "the hidden group", |it| {
        it["problems"].to_string().contains("may be stale")
    });
    assert_eq!(named(&status["groups"], "billing")["state"], "unknown");
    assert_warns(run(&west, "mirror failover east --dry-run"), "group billing");
    west.eventually("the blocked promotion", || {
        let output = run(&west, &promote);
        (output.code == Some(1) && output.err.contains("group billing")).then_some(()).ok_or(output.err)
    });
    run(&west, "mirror alter east --exclude-groups billing").ok();
    run(&west, "mirror promote east --quiet-period 0s").ok();
    wait_position(&west, WORKERS, (1, 0));
    wait_waiting(&west, LATER, 1);
    assert_eq!(records(&west, ORDERS), records(&east, ORDERS));
    assert_eq!(
        json_of(&west, "mirror failover east --dry-run")["partitions"],
        json!([]),
        "nothing is left to lose"
    );
}

/// Produces until `is_done`, and returns the values that were acknowledged.
fn produce_until(servers: &str, is_done: &AtomicBool) -> Vec<String> {
    // The limit ends this thread if the test has failed.
    let deadline = Instant::now() + Duration::from_secs(180);
    let values = (0..).map(|number| format!("record {number}"));
    values
        .take_while(|_| !is_done.load(Ordering::Relaxed) && Instant::now() < deadline)
        .filter(|value| {
            cli::run(servers, &["produce", ORDERS, "--timeout", "2s"], value.as_bytes()).code == Some(0)
        })
        .collect()
}

#[test]
fn a_reversal_loses_nothing_when_the_command_and_brokers_on_both_sides_are_killed() {
    let mut random = rng("mirror reversal");
    let mut sites = Sites::start(3);
    let Sites { east, west, .. } = &mut sites;
    create(east, ORDERS, 3, 3, &[]);
    produce(east, ORDERS, numbered(0..30));
    run(east, &format!("consume {ORDERS} --group billing --from-beginning --max-messages 20")).ok();
    run(west, "mirror create east --topics .* --replication-factor 3").ok();
    let reverse = reverse_command("east", east, "west");
    let servers = east.servers();
    let is_done = AtomicBool::new(false);
    let acknowledged = std::thread::scope(|scope| {
        let producer = scope.spawn(|| produce_until(&servers, &is_done));
        let mut open = Producer::begin(east, Protocol::V2, "open", ORDERS);
        open.write(east, 1, "transactional");
        let command = Background::start(west, &reverse);
        open.end(east, true);
        east.eventually("the return mirror", || {
            (json_of(east, "mirror list") != json!([])).then_some(()).ok_or_else(String::new)
        });
        // This chooses the step at which the faults strike.
        std::thread::sleep(Duration::from_millis(random.random_range(0..700)));
        drop(command);
        for cluster in [&mut *east, &mut *west] {
            cluster.kill(random.random_range(1..=3));
        }
        west.eventually("the repeated command", || {
            let output = run(west, &reverse);
            (output.code == Some(0)).then_some(()).ok_or(output.err)
        });
        is_done.store(true, Ordering::Relaxed);
        producer.join().unwrap()
    });
    let values = committed(west, ORDERS);
    for value in acknowledged.iter().map(String::as_str).chain(["transactional"]) {
        assert_eq!(values.iter().filter(|found| *found == value).count(), 1, "{value}");
    }
    assert_eq!(positions(west, "billing"), positions(east, "billing"));
    produce(west, ORDERS, numbered(30..40));
    run(west, &format!("consume {ORDERS} --group billing --from-beginning --max-messages 5")).ok();
    catch_up(east, "west");
    assert_eq!(records(east, ORDERS), records(west, ORDERS));
    wait_status(east, "west", "the offsets to follow", |_| {
        positions(east, "billing") == positions(west, "billing")
    });
}
