//! Reversals that meet open transactions, time out or are aborted, and failovers that are undone.

use serde_json::json;
use vltava_model::ErrorCode;
use vltava_tests::fixtures::backups::{assert_fails, numbered, positions, produce, records};
use vltava_tests::fixtures::mirror_cutover::{
    Sites, assert_warns, catch_up, json_of, reverse_command, run, wait_health_problem,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, committed};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, cli};

use super::safeguards::{assert_blocked, mirrored, request, send};

/// Leaves `orders` as a reversal does that is killed after the stop. Returns the stop version.
fn stop_primary(east: &Cluster) -> u64 {
    run(east, "mirror create west --topics .*").ok();
    let change = send(east, async |admin| admin.demote_topics(request("west", "orders", &[])).await);
    change.expect("the request is accepted").topics[0].stop_version
}

#[track_caller]
fn assert_east_is_primary(Sites { east, west, .. }: &Sites) {
    assert_eq!(json_of(east, "mirror list"), json!([]));
    produce(east, "orders", numbered(0..1));
    assert_fails(west.cli_with(&["produce", "orders"], b"refused"), 1, "POLICY_VIOLATION");
    catch_up(west, "east");
    assert_eq!(records(west, "orders"), records(east, "orders"));
}

#[test]
fn an_open_transaction_finishes_in_further_partitions_while_new_ones_wait() {
    let sites = mirrored(&["orders"], "");
    let Sites { east, west, .. } = &sites;
    create(east, "reports", 2, 1, &[]);
    let mut open = Producer::begin(east, Protocol::V2, "open", "reports");
    let new = Producer::begin(east, Protocol::V2, "new", "reports");
    open.write(east, 1, "first");
    let reverse = reverse_command("east", east, "west");
    for flags in ["--wait 1s --dry-run", "--wait 1s"] {
        assert_fails(run(west, &format!("{reverse} {flags}")), 1, "reports-0 has an open transaction");
    }
    assert_eq!(json_of(east, "mirror list"), json!([]));

    run(east, "mirror create west --topics .*").ok();
    assert_blocked(east, "open transaction", async |admin| {
        admin.demote_topics(request("west", "reports", &[])).await
    });
    let response =
        Connection::open(east.node(1).kafka[0]).unwrap().call(12, &new.request(0, 0, "held")).unwrap();
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        ErrorCode::NotEnoughReplicas.number()
    );
    open.write(east, 2, "second");
    open.end(east, true);
    run(west, &reverse).ok();
    assert_eq!(committed(west, "reports").len(), 3);
}

#[test]
fn an_abort_fences_a_delayed_promotion_and_never_reopens_a_promoted_topic() {
    let sites = mirrored(&["orders"], "");
    let Sites { east, west, .. } = &sites;
    let reverse = reverse_command("east", east, "west");
    let abort = format!("{reverse} --abort");
    let mut delayed = request("east", "orders", &[10]);
    delayed.topics[0].stop_version = stop_primary(east);
    assert_eq!(json_of(west, &format!("{abort} --dry-run"))["topics"][0]["name"], "orders");
    assert_fails(run(east, "mirror resume west"), 1, "was stopped as a primary");
    wait_health_problem(east, "mirror-stopped", "stopped for a cutover reject writes");
    run(west, &abort).ok();
    run(west, &abort).ok();
    assert_blocked(west, "has aborted", async |admin| admin.promote_mirror(delayed).await);
    assert_east_is_primary(&sites);

    stop_primary(east);
    assert_eq!(run(east, "mirror failover west --yes").ok(), "1 topic opened for writes: orders.\n");
    assert_east_is_primary(&sites);

    stop_primary(east);
    run(west, "mirror promote east --quiet-period 0s").ok();
    assert_fails(run(west, &abort), 1, "already promoted");
    assert_eq!(json_of(east, "mirror list")[0]["states"], json!({"stopped": 1}));
    run(west, &reverse).ok();
    catch_up(east, "west");
}

#[test]
fn a_reversal_that_times_out_after_the_stop_reopens_the_primary() {
    let sites = mirrored(&["orders"], "");
    let Sites { east, west, .. } = &sites;
    create(west, "standby-only", 1, 1, &[]);
    // A transaction without records keeps the command waiting after its checks.
    let mut open = Producer::begin(east, Protocol::V1, "open", "orders");
    assert_eq!(open.add_partitions(east, 1), 0);
    let reverse = reverse_command("east", east, "west") + " --wait 5s";
    let servers = west.servers();
    let output = std::thread::scope(|scope| {
        let command = scope.spawn(|| cli::run(&servers, &Vec::from_iter(reverse.split(' ')), b""));
        east.eventually("the return mirror", || {
            (json_of(east, "mirror list") != json!([])).then_some(()).ok_or_else(String::new)
        });
        run(west, "mirror pause east").ok();
        open.write(east, 1, "last");
        open.end(east, true);
        command.join().unwrap()
    });
    assert_fails(output, 1, "the reversal was undone, and the primary accepts writes: not promoted");
    run(west, "mirror resume east").ok();
    assert_east_is_primary(&sites);
    run(west, &reverse).ok();
    catch_up(east, "west");
    assert_eq!(json_of(east, "mirror list")[0]["states"], json!({"following": 2}), "new topics are copied");
}

#[test]
fn a_drill_is_undone_without_touching_the_primary() {
    let sites = mirrored(&["orders", "idle"], "");
    let Sites { east, west, .. } = &sites;
    run(east, "consume orders --group billing --from-beginning --max-messages 2").ok();
    for (flags, is_replaced) in [("--yes --truncate", false), ("--yes --truncate", false), ("--yes", true)] {
        catch_up(west, "east");
        run(west, "mirror failover east --yes").ok();
        if is_replaced {
            run(west, "mirror delete east").ok();
            run(west, "mirror create east --topics .*").ok();
        }
        produce(west, "orders", numbered(100..103));
        run(west, "consume orders --group billing --max-messages 11").ok();
        for command in ["resume", "resync"].iter().filter(|_| !is_replaced) {
            assert_warns(run(west, &format!("mirror {command} east")), "--undo-failover");
        }
        run(west, "mirror pause east").ok();
        let undo = format!("mirror resync east --undo-failover {flags}");
        let topics = json_of(west, &undo)["topics"].take();
        assert_eq!([&topics[0]["replaced"], &topics[1]["replaced"]], [false, is_replaced]);
        run(west, &undo).ok();
        assert_east_is_primary(&sites);
        assert_eq!(positions(west, "billing"), positions(east, "billing"));
    }
    create(east, "new", 1, 1, &[]);
    catch_up(west, "east");
    assert!(west.describe("new").is_ok(), "the undo has ended the pause");
    run(west, "mirror pause east").ok();
    run(west, "mirror resume east --topic orders,idle,new").ok();
    assert_warns(run(west, &reverse_command("east", east, "west")), "new topics are not copied");
}
