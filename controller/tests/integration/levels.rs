//! The feature level of a running quorum: raised when all nodes support it, kept through restarts and
//! snapshots.

use vltava_controller::ControllerSettings;
use vltava_model::{Level, LevelRange};
use vltava_proto::status::detail_of;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::*;

use crate::harness::{Cluster, FakeBroker, channel, settings, until};

const TOPIC: &str = "__consumer_offsets";

fn levels_of(cluster: &Cluster) -> Vec<Level> {
    let running = cluster.nodes.iter().filter_map(|node| node.handle.as_ref());
    running.map(|handle| handle.published().image().level()).collect()
}

async fn finalize(cluster: &Cluster, validate_only: bool) -> Result<FinalizeUpgradeResponse, String> {
    until("a response from the active controller", async || {
        let result = cluster.admin().await.finalize_upgrade(FinalizeUpgradeRequest { validate_only }).await;
        match result {
            Ok(response) => Some(Ok(response.into_inner())),
            Err(status) if detail_of(&status).name == "NOT_CONTROLLER" => None,
            Err(status) => Some(Err(detail_of(&status).message)),
        }
    })
    .await
}

/// Sends the request that a broker would send.
async fn create_internal_topic(cluster: &Cluster, broker: &FakeBroker) -> Result<(), ErrorDetail> {
    until("a response about the topic", async || {
        let active = cluster.active().await;
        let address = cluster.nodes.iter().find(|node| node.id == active).unwrap().address;
        let request = CreateInternalTopicRequest {
            broker_id: 10,
            broker_epoch: broker.active().await.epoch,
            name: TOPIC.into(),
            partition_count: 2,
            replication_factor: 3,
            ..CreateInternalTopicRequest::default()
        };
        match ControllerClient::new(channel(address)).create_internal_topic(request).await {
            Ok(_) => Some(Ok(())),
            Err(status) => Some(Err(detail_of(&status)))
                .filter(|it| it.as_ref().is_err_and(|detail| detail.name != "NOT_CONTROLLER")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_is_raised_when_the_last_controller_is_new_and_stays_through_restarts_and_snapshots() {
    let new = ControllerSettings { records_between_snapshots: 20, entries_kept: 5, ..settings() };
    let previous = LevelRange::new(Level::FIRST, Level::LOWEST).unwrap();
    let old = ControllerSettings { levels: previous, ..new.clone() };
    let mut cluster = Cluster::prepare(3, new.clone());
    cluster.run(1).await.unwrap();
    cluster.run(2).await.unwrap();
    cluster.settings = old;
    cluster.run(3).await.unwrap();
    cluster.settings = new;
    let broker = FakeBroker::start(10, 1, cluster.addresses());
    broker.active().await;
    cluster.wait_until_settled().await;
    assert_eq!(levels_of(&cluster), [Level::LOWEST; 3], "one initial voter reads no higher level");

    // Whichever controller is active, node 3 included, reports that node 3 is too old.
    let refused = finalize(&cluster, false).await.unwrap_err();
    let why = format!("controller 3: it reads feature levels up to 6, not {}", Level::HIGHEST);
    assert!(refused.contains(&why), "{refused}");
    cluster.kill(3).await;
    let refused = finalize(&cluster, false).await.unwrap_err();
    assert!(refused.contains("controller 3: it does not answer"), "{refused}");
    let found = finalize(&cluster, true).await.unwrap();
    assert_eq!((found.level, found.highest_level), (6, Level::HIGHEST.get()));
    assert_eq!(found.nodes.iter().filter(|node| !node.problem.is_empty()).count(), 1, "{found:?}");

    cluster.run(3).await.unwrap();
    until("all nodes support the level", async || {
        let found = finalize(&cluster, true).await.unwrap();
        found.nodes.iter().all(|node| node.problem.is_empty()).then_some(())
    })
    .await;
    assert_eq!(finalize(&cluster, false).await.unwrap().level, Level::HIGHEST.get());
    create_internal_topic(&cluster, &broker).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(levels_of(&cluster), [Level::HIGHEST; 3]);

    // Enough records for snapshots, from which all three restart.
    for topic in 0..30 {
        cluster.create_topic(&format!("t{topic}"), 1).await;
    }
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        cluster.run(id).await.unwrap();
    }
    cluster.create_topic("after", 1).await;
    cluster.wait_until_settled().await;
    assert_eq!(levels_of(&cluster), [Level::HIGHEST; 3]);
    let image = cluster.handle(1).unwrap().published().image();
    assert!(image.topic_named(TOPIC).unwrap().is_internal);

    // A voter that is added later must be able to read the cluster's level.
    cluster.add_node(4);
    cluster.settings.levels = previous;
    cluster.run(4).await.unwrap();
    let address = cluster.node(4).address.to_string();
    let refused = cluster.admin().await.add_voter(AddVoterRequest { node_id: 4, address }).await.unwrap_err();
    let release = Level::HIGHEST.release().expect("it is this one");
    assert!(refused.message().contains(&format!("install release {release} or later")), "{refused}");
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_begins_at_the_highest_level() {
    let cluster = Cluster::start(3, settings()).await;
    cluster.active().await;
    cluster.wait_until_settled().await;
    assert_eq!(levels_of(&cluster), [Level::HIGHEST; 3]);
    assert_eq!(
        finalize(&cluster, false).await.unwrap().level,
        Level::HIGHEST.get(),
        "there is nothing to do"
    );
    cluster.assert_no_fatal_errors();
}
