//! The main path of the `subscribers` scenarios.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vltava_client::{
    Client, CommitOffset, ConsumedRecord, Consumer, ConsumerOptions, Rebalance, StartAt, Subscription,
};
use vltava_model::{ErrorCode, Offset};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::subscribers::single;
use vltava_tests::fixtures::support::{RECOVERY, create};

/// The events that a rebalance callback received.
type RebalanceEvents = Arc<Mutex<Vec<String>>>;

fn text(record: ConsumedRecord) -> String {
    String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()
}

async fn poll_values(consumer: &mut Consumer, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    let deadline = Instant::now() + RECOVERY;
    while values.len() < count && Instant::now() < deadline {
        let records = consumer.poll(Duration::from_millis(100)).await.expect("it can be read");
        values.extend(records.into_iter().map(text));
    }
    values
}

#[test]
fn manual_commits_and_rebalance_callbacks_work() {
    let mut cluster = single();
    create(&cluster, "t", 2, 1, &[]);
    for partition in ["0", "1"] {
        cluster.cli_with(&["produce", "t", "--partition", partition], b"a\nb\nc\n").ok();
    }
    let api = Api::new(cluster.node(1).grpc);
    let servers = cluster.servers();
    api.run(async {
        let client = Client::connect(&servers).expect("it is an address");
        let told = RebalanceEvents::default();
        let consumer = |name: &'static str| {
            let mut consumer = Consumer::new(client.clone(), ConsumerOptions::default());
            let told = told.clone();
            let say = move |change: Rebalance<'_>| {
                let text = match change {
                    Rebalance::Assigned(starts) => format!("{name} gets {}", starts.len()),
                    Rebalance::Revoked(offsets) => {
                        // This program has processed one record of each.
                        offsets.values_mut().for_each(|offset| *offset = Some(Offset::new(1)));
                        format!("{name} gives {}", offsets.len())
                    }
                    Rebalance::Lost(lost) => format!("{name} loses {}", lost.len()),
                };
                told.lock().expect("nobody panics with it").push(text);
            };
            let subscription = Subscription::new("g", ["t"]).manual_commits().on_rebalance(say);
            consumer.subscribe(subscription).expect("it has no partitions");
            consumer
        };
        let mut first = consumer("first");
        assert_eq!(poll_values(&mut first, 6).await.len(), 6);
        assert_eq!(first.committed("t", 0), None);
        let offset =
            CommitOffset { topic: "t".into(), partition: 0, offset: Offset::new(2), metadata: "m".into() };
        first.commit_offsets([offset.clone()]).await.expect("it is committed");
        assert_eq!(first.committed("t", 0), Some(Offset::new(2)));
        let foreign = CommitOffset { partition: 7, ..offset };
        let refused = first.commit_offsets([foreign]).await.expect_err("it is not the member's");
        assert_eq!(refused.code(), ErrorCode::IllegalGeneration, "{refused}");

        first.seek("t", 1, Offset::new(1));
        assert_eq!(poll_values(&mut first, 2).await, ["b", "c"]);
        first.seek_to("t", 1, StartAt::Timestamp(0)).await.expect("it is the member's");
        first.pause("t", 1);
        assert_eq!(first.poll(Duration::from_millis(300)).await.expect("it can be read"), []);
        first.resume("t", 1);
        assert_eq!(poll_values(&mut first, 3).await, ["a", "b", "c"]);

        // An assignment lasts at least a second; after that, the next one takes only as long as members need
        // to reconcile.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (began, mut second) = (Instant::now(), consumer("second"));
        let mut values = Vec::new();
        while second.subscribed().is_empty() {
            let (one, two) =
                tokio::join!(first.poll(Duration::from_millis(5)), second.poll(Duration::from_millis(5)));
            assert_eq!(one.expect("it can be read"), []);
            values.extend(two.expect("it can be read").into_iter().map(text));
            assert!(began.elapsed() < RECOVERY, "{:?}", told.lock());
        }
        eprintln!("a second member had its partition after {:?}", began.elapsed());
        let left = 2 - values.len();
        values.extend(poll_values(&mut second, left).await);
        assert_eq!(values, ["b", "c"], "the callback has committed 1");
        second.commit().await.expect("it is committed");
        second.close().await.expect("nothing is left to commit");
        while first.subscribed().len() < 2 {
            first.poll(Duration::from_millis(5)).await.expect("it can be read");
            assert!(began.elapsed() < RECOVERY, "{:?}", told.lock());
        }
        first.close().await.expect("it is committed");
        let told = told.lock().expect("nobody panics with it").join(", ");
        assert_eq!(
            told,
            "first gets 2, first gives 1, second gets 1, second gives 1, first gets 1, first gives 2"
        );
    });
    cluster.assert_healthy();
}
