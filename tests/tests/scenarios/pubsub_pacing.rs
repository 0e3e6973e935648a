//! `PubSub` subscribers at their own pace: rebalances, restarts, skipped records and overdue deliveries.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;
use tonic::{Code, Status};
use vltava_load::workload::pubsub::Subscription;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::pubsub::{Join, NoticeKind};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::move_commands::ask;
use vltava_tests::fixtures::pubsub::{GROUP, TOPIC, complete, join};
use vltava_tests::{Cluster, ClusterOptions, Role};

const WORK_TIME: Duration = Duration::from_millis(20);

/// Node 1 coordinates the group. Each partition has one replica, and `records` records.
fn with_backlog(nodes: &[Role], assignment: &str, records: usize) -> Cluster {
    let extra = "offsets.topic.num.partitions = 1\noffsets.topic.replication.factor = 1\n\
                 group.initial.rebalance.delay.ms = 0"
        .to_owned();
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..Default::default() });
    cluster.cli(&["topics", "create", "other", "--replication-factor", "1"]).ok();
    let api = Api::new(cluster.node(1).grpc);
    complete(&api, open(&api, Join { group: "other".into(), topics: vec!["other".into()], ..join() }));
    for role in nodes {
        let id = cluster.add_node(*role);
        cluster.spawn(id);
    }
    cluster.wait_ready();
    cluster.cli(&["topics", "create", TOPIC, "--replica-assignment", assignment]).ok();
    for partition in 0..assignment.split(',').count() {
        let lines = "record\n".repeat(records);
        cluster.cli_with(&["produce", TOPIC, "--partition", &partition.to_string()], lines.as_bytes()).ok();
    }
    cluster
}

async fn open(api: &Api, join: Join) -> Result<Subscription, Status> {
    Subscription::open(PubSubClient::new(api.channel()), join).await
}

/// The manual's loop, for one delivery.
async fn handle_next(
    subscription: &mut Subscription,
    handled: &RefCell<Vec<(u32, u64)>>,
) -> Result<(), Status> {
    let delivery = subscription.receive().await?;
    for record in &delivery.records {
        handled.borrow_mut().push((delivery.partition, record.offset));
        sleep(WORK_TIME).await;
    }
    subscription.acknowledge(delivery.delivery_id);
    Ok(())
}

fn repetitions(handled: &RefCell<Vec<(u32, u64)>>) -> usize {
    handled.borrow().len() - BTreeSet::from_iter(handled.borrow().iter()).len()
}

fn wait_for_reason(cluster: &Cluster, reason: &str) {
    cluster.eventually("the reason for the lag", || {
        let group = ask(cluster, &format!("groups describe {GROUP}"));
        (group["groups"][0]["partitions"][0]["lag_reason"] == reason)
            .then_some(())
            .ok_or_else(|| group.to_string())
    });
}

#[test]
fn no_record_is_processed_twice_when_a_member_joins_and_leaves() {
    let mut cluster = with_backlog(&[], "1,1", 400);
    let api = Api::new(cluster.node(1).grpc);
    let handled = RefCell::new(Vec::new());
    // A whole backlog would not be finished within this timeout.
    let member = |id: &str| Join { member_id: id.to_owned(), acknowledge_timeout_ms: 5000, ..join() };
    complete(&api, async {
        let mut first = open(&api, member("first")).await?;
        while handled.borrow().len() < 50 {
            handle_next(&mut first, &handled).await?;
        }
        let stay = async {
            while handled.borrow().len() - repetitions(&handled) < 800 {
                handle_next(&mut first, &handled).await?;
            }
            Ok::<_, Status>(())
        };
        let visit = async {
            let mut second = open(&api, member("second")).await?;
            for _ in 0..10 {
                handle_next(&mut second, &handled).await?;
            }
            second.leave().await
        };
        tokio::try_join!(stay, visit)
    });
    assert_eq!(repetitions(&handled), 0);
    cluster.assert_healthy();
}

#[test]
fn a_restart_of_the_broker_repeats_at_most_two_seconds_of_work() {
    let mut cluster = with_backlog(&[], "1", 3000);
    let port = cluster.node(1).grpc;
    let handled = RefCell::new(Vec::new());
    let (started, is_started) = std::sync::mpsc::channel();
    let status = std::thread::scope(|scope| {
        let cluster = &mut cluster;
        scope.spawn(move || {
            is_started.recv().expect("the subscriber starts");
            assert_eq!(cluster.terminate(1), Some(0));
        });
        let api = Api::new(port);
        complete(&api, async {
            let mut subscription = open(&api, join()).await?;
            while handled.borrow().len() < 200 {
                handle_next(&mut subscription, &handled).await?;
            }
            started.send(()).expect("the operator waits");
            loop {
                if let Err(status) = handle_next(&mut subscription, &handled).await {
                    return Ok(status);
                }
            }
        })
    });
    assert!(handled.borrow().len() < 3000, "the stream ended only after the backlog: {status}");
    cluster.spawn(1);
    cluster.wait_ready();
    let api = Api::new(port);
    let resumed_at = complete(&api, async { open(&api, join()).await?.receive().await }).records[0].offset;
    let repeated = handled.borrow().len() as u32 - resumed_at as u32;
    println!("{repeated} records are repeated after {status}");
    assert!(WORK_TIME * repeated <= Duration::from_secs(2), "{repeated} records are repeated");
}

#[test]
fn a_subscriber_can_acknowledge_every_thousand_records() {
    let cluster = with_backlog(&[], "1", 20_000);
    let api = Api::new(cluster.node(1).grpc);
    complete(&api, async {
        let mut subscription = open(&api, join()).await?;
        let mut acknowledged = 0;
        while acknowledged < 20_000 {
            let delivery = subscription.receive().await?;
            if delivery.records.iter().any(|record| record.offset == acknowledged + 999) {
                acknowledged += 1000;
                subscription.acknowledge_offset(&delivery, acknowledged - 1);
            }
        }
        subscription.leave().await
    });
    assert_eq!(ask(&cluster, &format!("groups describe {GROUP}"))["groups"][0]["lag"], 0);
}

#[test]
fn overdue_deliveries_skipped_records_and_offline_partitions_are_reported() {
    let mut cluster = with_backlog(&[Role::Broker], "2", 100);
    let api = Api::new(cluster.node(1).grpc);
    let end_of = async |join: Join| {
        let mut subscription = open(&api, join).await?;
        loop {
            if let Err(status) = subscription.receive().await {
                return Ok(status);
            }
        }
    };
    let status = complete(&api, end_of(Join { acknowledge_timeout_ms: 1000, ..join() }));
    assert!(status.code() == Code::Aborted && status.message().contains("offset 0 of orders-0"), "{status}");
    wait_for_reason(&cluster, "overdue-delivery");

    cluster.cli(&["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "95"]).ok();
    let status = complete(&api, end_of(Join { fail_on_skip: true, ..join() }));
    assert!(
        status.code() == Code::OutOfRange && status.message().contains("offset 0 of orders-0"),
        "{status}"
    );

    let mut subscription = complete(&api, open(&api, Join { notices: true, ..join() }));
    let mut notices = Vec::new();
    let mut wait_for = |kind| {
        while notices.last().is_none_or(|(last, _)| *last != kind) {
            let response = complete(&api, subscription.receive());
            notices.extend(response.notices.iter().map(|it| (it.kind(), it.offset..it.next_offset)));
        }
    };
    wait_for(NoticeKind::SkippedDeleted);
    wait_for_reason(&cluster, "skipped-records");
    cluster.kill(2);
    wait_for(NoticeKind::Offline);
    cluster.restart(2);
    wait_for(NoticeKind::Online);
    use NoticeKind::*;
    assert_eq!(notices, [(Assigned, 0..0), (SkippedDeleted, 0..95), (Offline, 0..0), (Online, 0..0)]);

    let metrics = cluster.page(1, "/metrics").expect("the node serves its metrics");
    for line in ["vltava_pubsub_overdue_deliveries_total 1", "vltava_pubsub_skipped_records_total 95"] {
        assert!(metrics.lines().any(|it| it == line), "{line} is missing");
    }
    let log = cluster.log(1);
    assert!(
        log.contains("was not acknowledged in time") && log.contains("was deleted before it was delivered"),
        "{log}"
    );
}

#[test]
fn a_slow_subscriber_gets_its_partitions_in_turn() {
    let cluster = with_backlog(&[], "1,1,1", 5000);
    let api = Api::new(cluster.node(1).grpc);
    let handled = RefCell::new(Vec::new());
    complete(&api, async {
        let mut subscription = open(&api, join()).await?;
        while BTreeSet::from_iter(handled.borrow().iter().map(|(partition, _)| *partition)).len() < 3 {
            let delivery = subscription.receive().await?;
            handled.borrow_mut().extend(delivery.records.iter().map(|it| (delivery.partition, it.offset)));
            // At this pace, a turn has about 30 records, which is a small part of one fetch.
            sleep(5 * WORK_TIME * delivery.records.len() as u32).await;
            subscription.acknowledge(delivery.delivery_id);
        }
        Ok(())
    });
    let mut next = [0; 3];
    for (partition, offset) in handled.into_inner() {
        assert_eq!(offset, next[partition as usize]);
        next[partition as usize] += 1;
    }
    assert!(next.iter().all(|count| *count < 300), "{next:?}");
}

#[test]
fn what_is_sent_to_a_stalled_subscriber_holds_up_only_one_partition() {
    let cluster = with_backlog(&[], "1,1,1,1,1,1", 1000);
    let api = Api::new(cluster.node(1).grpc);
    complete(&api, async {
        let mut stalled = open(&api, Join { member_id: "stalled".into(), ..join() }).await?;
        let first = stalled.receive().await?;
        let mut guessed = Vec::new();
        while guessed.len() < 900 {
            let delivery = stalled.receive().await?;
            guessed.extend(delivery.records.iter().map(|_| delivery.partition));
        }
        assert_eq!(BTreeSet::from_iter(&guessed).len(), 1);
        stalled.acknowledge(first.delivery_id);

        // Three partitions are revoked, and the guess can be among them.
        let mut new = open(&api, Join { member_id: "new".into(), ..join() }).await?;
        let mut received = BTreeSet::new();
        while received.len() < 2 {
            let delivery = new.receive().await?;
            received.insert(delivery.partition);
            new.acknowledge(delivery.delivery_id);
        }
        assert!(!received.contains(&guessed[0]));
        Ok(())
    });
}

#[test]
fn a_description_names_the_member_that_a_rebalance_waits_for() {
    let cluster = with_backlog(&[], "1,1", 1);
    let api = Api::new(cluster.node(1).grpc);
    let _members = complete(&api, async {
        let mut slow = open(&api, Join { member_id: "slow".into(), ..join() }).await?;
        for _ in 0..2 {
            slow.receive().await?;
        }
        Ok([slow, open(&api, Join { member_id: "new".into(), ..join() }).await?])
    });
    cluster.eventually("the member that has to give up a partition", || {
        let text = cluster.cli(&["groups", "describe", GROUP]).ok();
        let waits =
            Vec::from_iter(text.lines().filter(|line| line.contains("The rebalance waits for member")));
        let is_named =
            matches!(waits[..], [line] if line.contains("slow") && line.contains("give up orders:"));
        is_named.then_some(()).ok_or_else(|| text.clone())
    });
}
