//! The state of groups and schedules on a standby: work may repeat after a cutover, but is never skipped.

use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::dead_letters::{
    COPY, FAILED, TOPIC_NAME, create_dead_letter_topic, reject, wait_count,
};
use vltava_tests::fixtures::mirror_cutover::{
    Sites, assert_warns, catch_up, reverse_command, run, wait_group, wait_health_problem, wait_status,
};
use vltava_tests::fixtures::scheduled_delivery::{self, LATER, ORDERS, TO_ORDERS};
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure, wait_position};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol};

/// Waits until the deletion of a topic's records is held back for the results of their processing.
fn wait_for_results(west: &Cluster, topic: &str) {
    let is_held = |warning: String| warning.contains(topic) && warning.contains("among the uncopied records");
    wait_status(west, "east", "a held deletion", |status| {
        status["warnings"].as_array().into_iter().flatten().map(ToString::to_string).any(is_held)
    });
}

fn wait_warning(west: &Cluster, warning: &str) {
    wait_status(west, "east", warning, |status| status["warnings"].to_string().contains(warning));
}

fn wait_records(cluster: &Cluster, topic: &str, count: usize) {
    cluster.eventually(&format!("{count} records in {topic}"), || {
        let output = run(cluster, &format!("consume {topic} --from-beginning --to-end --format %o,"));
        (output.code == Some(0) && output.out.matches(',').count() == count).then_some(()).ok_or(output.out)
    });
}

fn delete_records(cluster: &Cluster, topic: &str, before: u64) {
    run(cluster, &format!("topics delete-records {topic} --partition 0 --before-offset {before}")).ok();
}

fn work(cluster: &Cluster, group: &str, count: u32) -> String {
    run(cluster, &format!("consume {JOBS} --share-group {group} --max-messages {count} --timeout-ms 20000"))
        .ok()
}

fn consume(cluster: &Cluster, group: &str, count: u32) -> String {
    run(
        cluster,
        &format!("consume {ORDERS} --group {group} --from-beginning --max-messages {count} --format %o,"),
    )
    .ok()
}

#[test]
fn a_queue_that_has_always_lagged_or_has_never_started_keeps_its_jobs() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    configure(east, WORKERS, &[]);
    configure(east, "unstarted", &[]);
    share_groups::produce(east, "done\n");
    work(east, WORKERS, 1);
    wait_position(east, WORKERS, (1, 0));
    run(east, &format!("configs alter --group {WORKERS} --delete-config share.auto.offset.reset")).ok();
    share_groups::produce(east, "waiting\n");
    Producer::begin(east, Protocol::V2, "open", JOBS).write(east, 1, "uncommitted");
    run(west, "mirror create east --topics .*").ok();
    wait_position(west, WORKERS, (1, 1));
    run(west, "mirror status east").ok();

    run(west, "mirror failover east --yes").ok();
    assert_eq!(work(west, WORKERS, 1), "waiting\n");
    assert_eq!(work(west, "unstarted", 2), "done\nwaiting\n");
}

#[test]
fn group_configs_follow_the_source_unless_the_group_runs_here() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    create(west, ORDERS, 1, 1, &[]);
    produce(west, ORDERS, numbered(0..1));
    consume(west, "local", 1);
    for group in ["billing", "local", "excluded"] {
        run(east, &format!("configs alter --group {group} --add-config consumer.session.timeout.ms=51234"))
            .ok();
    }
    let has_config =
        |group: &str| run(west, &format!("configs describe --group {group}")).ok().contains("51234");
    run(west, "mirror create east --topics .* --exclude-groups excluded").ok();
    wait_status(west, "east", "the config", |_| has_config("billing"));
    run(east, "configs alter --group billing --delete-config consumer.session.timeout.ms").ok();
    wait_status(west, "east", "the config's removal", |_| !has_config("billing"));
    assert!(!has_config("local") && !has_config("excluded"));
}

#[test]
fn an_edited_group_config_is_restored_or_reported_if_both_clusters_mirror_each_other() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    create(west, ORDERS, 1, 1, &[]);
    configure(east, WORKERS, &[]);
    let has_config = || run(west, &format!("configs describe --group {WORKERS}")).ok().contains("earliest");
    let edit = format!("configs alter --group {WORKERS} --delete-config share.auto.offset.reset");
    run(west, &format!("mirror create east --topics {JOBS}")).ok();
    catch_up(west, "east");
    wait_status(west, "east", "the config", |_| has_config());
    run(west, &edit).ok();
    wait_status(west, "east", "the config to return", |_| has_config());

    run(east, &format!("mirror create west --topics {ORDERS} --exclude-groups {WORKERS}")).ok();
    run(west, &edit).ok();
    let warning = "its configs were changed here";
    wait_warning(west, warning);
    assert!(!has_config());
    assert_warns(run(west, "mirror failover east --yes"), warning);
}

#[test]
fn the_standby_keeps_deleted_records_until_it_has_their_results() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    for topic in [JOBS, ORDERS, "clicks"] {
        create(east, topic, 1, 1, &[]);
    }
    create(east, LATER, 1, 1, &[TO_ORDERS]);
    create_dead_letter_topic(east);
    configure(east, WORKERS, &[TOPIC_NAME]);
    run(west, "mirror create east --topics .*").ok();
    run(west, &format!("mirror pause east --topic {ORDERS},{FAILED}")).ok();
    produce(east, "clicks", numbered(0..1));
    share_groups::produce(east, "bad\n");
    reject(east, WORKERS, 1);
    wait_count(east, 1);
    east.cli_with(&["produce", LATER, "--header", "deliver-after=1ms"], b"due").ok();
    scheduled_delivery::records(east, ORDERS, 1);
    for topic in [JOBS, LATER, "clicks"] {
        wait_records(west, topic, 1);
        delete_records(east, topic, 1);
    }
    wait_records(west, "clicks", 0);
    for topic in [JOBS, LATER] {
        wait_for_results(west, topic);
    }

    // The job also outlasts a gap, which the copy has to skip.
    run(west, &format!("mirror pause east --topic {JOBS}")).ok();
    share_groups::produce(east, "missed\nnext\n");
    delete_records(east, JOBS, 2);
    run(west, &format!("mirror resume east --topic {JOBS}")).ok();
    wait_records(west, JOBS, 2);

    run(west, "mirror failover east --yes").ok();
    assert_eq!(work(west, WORKERS, 2), "bad\nnext\n");
    assert_eq!(scheduled_delivery::records(west, ORDERS, 1)[0]["value"], "due");
}

#[test]
fn a_deleted_dead_letter_stays_until_its_redriven_job_is_copied() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    create_dead_letter_topic(east);
    configure(east, WORKERS, &[TOPIC_NAME, COPY]);
    share_groups::produce(east, "bad\n");
    reject(east, WORKERS, 1);
    run(west, "mirror create east --topics .*").ok();
    wait_count(west, 1);
    wait_position(west, WORKERS, (1, 0));
    run(west, &format!("mirror pause east --topic {JOBS}")).ok();
    run(east, &format!("dead-letters redrive {WORKERS} --yes")).ok();
    delete_records(east, FAILED, 1);
    wait_for_results(west, FAILED);
    wait_count(west, 1);

    run(west, "mirror resume east").ok();
    wait_records(west, FAILED, 0);
    assert_eq!(records(west, JOBS).len(), 2);
}

#[test]
fn the_log_start_does_not_pass_the_copied_offset_of_a_group_that_has_read_the_records() {
    let sites = Sites::start(3);
    let Sites { east, west, .. } = &sites;
    create(east, ORDERS, 1, 3, &[]);
    produce(east, ORDERS, numbered(0..10));
    run(west, "mirror create east --topics .* --replication-factor 3").ok();
    catch_up(west, "east");
    for read in 1..=4 {
        consume(east, "billing", 1);
        delete_records(east, ORDERS, read);
        wait_records(west, ORDERS, 10 - read as usize);
        let group = run(west, "groups describe billing --output json").json();
        assert_eq!(group["groups"][0]["partitions"][0]["committed_offset"], read, "{group}");
    }

    // The former primary can follow only if both logs start at the same offset.
    delete_records(east, ORDERS, 5);
    run(west, &reverse_command("east", east, "west")).ok();
    assert_eq!(records(west, ORDERS), records(east, ORDERS));
}

#[test]
fn a_stray_consumer_that_is_ahead_blocks_a_planned_cutover_even_after_a_restart() {
    let mut sites = Sites::start(1);
    let Sites { east, west, .. } = &mut sites;
    create(east, ORDERS, 1, 1, &[]);
    produce(east, ORDERS, numbered(0..10));
    consume(east, "billing", 1);
    consume(east, "moved", 1);
    run(west, "mirror create east --topics .*").ok();
    for group in ["billing", "moved"] {
        wait_position(west, group, (1, 9));
        consume(west, group, 9);
    }
    west.kill(1);
    consume(east, "billing", 2);
    west.spawn(1);
    west.wait_ready();
    let warning = "group billing is further ahead here";
    wait_warning(west, warning);
    wait_group(west, "moved", "moved");
    assert!(!run(west, "mirror status east --output json").out.contains("group moved is"));
    assert_fails(run(west, "mirror promote east --quiet-period 0s"), 1, warning);
    assert_fails(run(west, &reverse_command("east", east, "west")), 1, warning);

    east.kill(1);
    wait_health_problem(west, "mirror-stalled", "mirror east");
    assert_warns(run(west, "mirror failover east --yes"), warning);
}

#[test]
fn progress_and_configs_from_a_drill_do_not_make_a_later_cutover_skip_work() {
    let mut sites = Sites::start(1);
    let Sites { east, west, .. } = &mut sites;
    for topic in [JOBS, ORDERS] {
        create(east, topic, 1, 1, &[]);
        east.cli_with(&["produce", topic], b"real").ok();
    }
    configure(east, WORKERS, &[]);
    consume(east, "billing", 1);
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    wait_position(west, "billing", (1, 0));
    run(west, "mirror failover east --yes").ok();
    for topic in [JOBS, ORDERS] {
        west.cli_with(&["produce", topic], b"drill").ok();
    }
    work(west, WORKERS, 2);
    consume(west, "billing", 1);
    consume(west, "audit", 1);
    run(west, "mirror resync east --undo-failover --truncate --yes").ok();
    west.kill(1);
    west.spawn(1);
    west.wait_ready();
    catch_up(west, "east");

    let reverse = reverse_command("east", east, "west");
    for (group, topic) in [(WORKERS, JOBS), ("audit", ORDERS)] {
        let warning = format!("group {group} has progress from");
        wait_warning(west, &warning);
        assert_fails(run(west, &reverse), 1, &warning);
        run(west, &format!("groups delete-offsets {group} --topic {topic}")).ok();
    }
    run(west, &format!("configs alter --group {WORKERS} --delete-config share.auto.offset.reset")).ok();
    run(west, &reverse).ok();
    assert_eq!(work(west, WORKERS, 1), "real\n");
}

#[test]
fn deleted_groups_are_removed_only_on_request() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    for topic in [JOBS, ORDERS] {
        create(east, topic, 1, 1, &[]);
        produce(east, topic, numbered(0..2));
    }
    configure(east, WORKERS, &[]);
    work(east, WORKERS, 2);
    run(west, "mirror create east --topics .*").ok();
    wait_position(west, WORKERS, (2, 0));
    for group in ["temporary", "moved", "billing"] {
        consume(east, group, 1);
        wait_position(west, group, (1, 1));
    }
    consume(west, "moved", 1);
    for group in ["temporary", "moved", WORKERS] {
        run(east, &format!("groups delete {group}")).ok();
    }
    let existing = || {
        let list = run(west, "groups list").ok();
        ["temporary", WORKERS, "moved", "billing"].map(|group| list.contains(group))
    };
    catch_up(west, "east");
    assert_eq!(existing(), [true; 4]);
    run(west, "mirror alter east --prune-groups").ok();
    wait_status(west, "east", "the removal", |_| existing() == [false, false, true, true]);
}
