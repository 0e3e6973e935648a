//! The leader epochs under a topic's name never go back.

use vltava_metadata::Image;
use vltava_model::{Level, TopicId};
use vltava_proto::v1::{CreatePartitionsRequest, DeleteTopicsRequest, UndeleteTopicRequest};

use super::cluster::*;
use crate::decide::*;

fn delete(cluster: &mut Cluster, purge: bool) {
    let request = DeleteTopicsRequest { names: vec!["t".into()], purge, ..Default::default() };
    let decision = delete_topics::decide(&cluster.view(), &request).unwrap();
    assert_eq!(cluster.commit(decision).topics[0].error, None);
}

fn epoch(cluster: &Cluster, id: TopicId, index: u32) -> u32 {
    cluster.partition(id, index).leader_epoch.get()
}

#[test]
fn a_recreated_topic_and_its_added_partitions_start_above_the_old_epochs() {
    for purge in [false, true] {
        let mut cluster = Cluster::of(&[1, 2]);
        let old = cluster.topic("t", &[&[1, 2], &[2, 1]], &[]);
        cluster.fence(2);
        let highest = epoch(&cluster, old, 1);
        assert!(highest > 0);
        delete(&mut cluster, purge);
        let loaded = Image::from_snapshot(&cluster.image.to_snapshot()).unwrap();
        assert_eq!(loaded, cluster.image);

        let new = cluster.topic("t", &[&[1]], &[]);
        let request = CreatePartitionsRequest { topic: "t".into(), total_count: 2, ..Default::default() };
        let decision = create_partitions::decide(&cluster.view(), &request).unwrap();
        cluster.commit(decision);
        let other = cluster.topic("other", &[&[1]], &[]);
        assert_eq!([epoch(&cluster, new, 0), epoch(&cluster, new, 1)], [highest + 1; 2]);
        assert_eq!(epoch(&cluster, other, 0), 0);
    }
}

#[test]
fn an_undeleted_topic_continues_above_the_topics_that_had_its_name_meanwhile() {
    let mut cluster = Cluster::of(&[1]);
    let first = cluster.topic("t", &[&[1]], &[]);
    delete(&mut cluster, false);
    for _ in 0..3 {
        cluster.topic("t", &[&[1]], &[]);
        delete(&mut cluster, true);
    }
    let request = UndeleteTopicRequest { name: "t".into(), ..Default::default() };
    let decision = undelete_topic::decide(&cluster.view(), &request).unwrap();
    cluster.commit(decision);
    assert_eq!(epoch(&cluster, first, 0), 4);
}

#[test]
fn nothing_is_remembered_while_a_rollback_is_possible() {
    let mut cluster = Cluster::at(Level::LOWEST);
    cluster.start(1, 1);
    cluster.topic("t", &[&[1]], &[]);
    delete(&mut cluster, true);
    let new = cluster.topic("t", &[&[1]], &[]);
    assert_eq!(epoch(&cluster, new, 0), 0);
    assert_eq!(cluster.image.used_epochs().to_records().count(), 0);
}
