//! Which backup is restored, which are pruned, and which topics a cluster's store has.

use std::num::NonZeroUsize;

use prost::Message;
use vltava_model::epochs::LeaderEpochs;
use vltava_model::{ClusterId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{Catalog, CatalogPartition, CatalogTopic};
use vltava_remote_log::catalog::Catalogs;
use vltava_remote_log::layout::{self, LogFolder};
use vltava_remote_log::{LeaderLogRange, Manifest, ManifestWriter, TopicInfo};

use super::{memory_job, summary};
use crate::backup::{Backup, BackupId, ListedBackup};
use crate::prune::{PruneOptions, PruneRule, prune};
use crate::restore::choice::choose;
use crate::{BackupError, Job};

const OLD: ClusterId = ClusterId::new(1);
const NEW: ClusterId = ClusterId::new(2);

#[test]
fn the_newest_backup_with_the_topics_is_chosen_unless_there_is_doubt() {
    let backup = |number, cluster, topics| ListedBackup {
        id: BackupId::Number(number),
        summary: Ok(summary(cluster, topics)),
    };
    let tiers = |cluster| ListedBackup {
        id: BackupId::Cluster(ClusterId::new(cluster)),
        summary: Ok(summary(cluster, &[])),
    };
    let chosen = |listed: &[ListedBackup], topics: &[&str]| {
        let topics: Vec<_> = topics.iter().map(|name| (*name).to_owned()).collect();
        match choose(listed, &topics, None, NEW, "store") {
            Ok(BackupId::Number(number)) => number.to_string(),
            Ok(BackupId::Cluster(cluster)) => if cluster == OLD { "old" } else { "new" }.to_owned(),
            Err(BackupError::Usage(_)) => "doubt".to_owned(),
            Err(_) => "none".to_owned(),
        }
    };
    let mixed = [backup(1, 1, &[]), backup(2, 1, &[]), backup(3, 1, &["a"]), backup(4, 1, &["b"]), tiers(2)];
    assert_eq!([&[][..], &["a"], &["a", "b"]].map(|topics| chosen(&mixed, topics)), ["2", "3", "2"]);
    assert_eq!([&[][..], &["c"]].map(|topics| chosen(&mixed[2..], topics)), ["doubt", "none"]);
    assert_eq!(chosen(&mixed[3..], &[]), "4");
    assert_eq!(chosen(&[tiers(1), tiers(2)], &[]), "old");
    assert_eq!(chosen(&[tiers(2)], &["a"]), "new");
    assert_eq!(chosen(&[backup(1, 1, &[]), backup(2, 2, &[])], &[]), "doubt");
    assert_eq!(chosen(&[backup(1, 1, &[]), tiers(1)], &[]), "doubt");
    assert_eq!(chosen(&[], &[]), "none");
}

#[tokio::test]
async fn frequent_backups_of_one_topic_push_out_no_others() {
    let job = memory_job();
    for (cluster, topics) in [(1, &[][..]), (1, &[]), (2, &[]), (1, &["a"]), (1, &["a"]), (1, &["a"])] {
        Catalogs::of_backups(job.store.clone())
            .add(&summary(cluster, topics), Default::default())
            .await
            .unwrap();
    }
    let pruned =
        prune(&job, &PruneRule::KeepNewest(NonZeroUsize::MIN), PruneOptions::default()).await.unwrap();
    assert_eq!(pruned.kept, [2, 3, 6].map(BackupId::Number));
}

async fn lead(job: &Job, (id, name): (u128, &str), partition: u32) {
    let folder = LogFolder::of(OLD, TopicPartition::new(TopicId::new(id), PartitionIndex::new(partition)));
    let local = LeaderLogRange { start: Offset::ZERO, end: Offset::ZERO, epochs: LeaderEpochs::new() };
    let topic = TopicInfo { name: name.to_owned(), replication_factor: 3, ..TopicInfo::default() };
    ManifestWriter::take_over(
        (job.store.clone(), folder),
        Manifest::default(),
        (LeaderEpoch::ZERO, &local),
        topic,
    )
    .await
    .unwrap();
    // The store's clock counts milliseconds.
    let written_ms = crate::job::now_ms();
    while crate::job::now_ms() == written_ms {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_clusters_store_has_what_came_after_its_catalog_and_nothing_that_was_deleted() {
    let job = memory_job();
    let id = |id: u128| TopicId::new(id).to_wire();
    let topic = |(number, name): (u128, &str)| CatalogTopic {
        name: name.to_owned(),
        topic_id: id(number),
        partitions: vec![CatalogPartition::default()],
        ..CatalogTopic::default()
    };
    let known = [(1, "grown"), (2, "local"), (3, "purged"), (4, "recreated")];
    for topic in [known[0], known[2], known[3], (5, "deleted"), (6, "leaked")] {
        lead(&job, topic, 0).await;
    }
    let catalog =
        Catalog { topics: known.map(topic).into(), omitted_topic_ids: vec![id(5)], ..Catalog::default() };
    Catalogs::of_cluster(job.store.clone(), OLD)
        .add(&summary(1, &[]), catalog.encode_to_vec().into())
        .await
        .unwrap();
    job.store.put(&layout::deletion_mark(OLD, TopicId::new(3)), "".into()).await.unwrap();
    for (topic, partition) in [(known[0], 2), ((7, "recreated"), 1), ((8, "new"), 0)] {
        lead(&job, topic, partition).await;
    }

    let backup = Backup::open(&job, BackupId::Cluster(OLD)).await.unwrap();
    let found = backup
        .catalog
        .topics
        .iter()
        .map(|it| (it.name.as_str(), it.topic_id[15], it.partitions.len(), backup.lacks_records(it)));
    assert_eq!(
        Vec::from_iter(found),
        [("grown", 1, 3, false), ("local", 2, 1, true), ("recreated", 7, 2, false), ("new", 8, 1, false)]
    );
    assert!(backup.leftovers.iter().map(|it| &it.name).eq(["deleted", "leaked", "recreated"]));
}
