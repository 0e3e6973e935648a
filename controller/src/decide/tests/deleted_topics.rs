//! Topics that are deleted and kept, restored, and removed for good.

use vltava_metadata::{ConfigTarget, Image};
use vltava_model::{ErrorCode, NodeId, TopicId};
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget as ProtoTarget, CreateTopicsRequest,
    DeleteTopicsRequest, ExpireDeletedTopicsRequest, NamedPartition, NewTopic, PartitionReassignment,
    PurgeTopicRequest, ReassignPartitionsRequest, RegisterBroker, ReplicaAssignment, UndeleteTopicRequest,
    UnregisterBrokerRequest,
};

use super::cluster::*;
use crate::decide::*;

const DAY_MS: i64 = 86_400_000;

fn id_bytes(id: TopicId) -> bytes::Bytes {
    id.to_wire()
}

impl Cluster {
    /// Deletes topics at time 0, and returns whether each is kept.
    pub(super) fn delete(&mut self, names: &[&str]) -> Vec<bool> {
        self.delete_with(names, DeleteTopicsRequest { time_ms: Some(0), ..Default::default() })
    }

    fn delete_with(&mut self, names: &[&str], request: DeleteTopicsRequest) -> Vec<bool> {
        let request =
            DeleteTopicsRequest { names: names.iter().map(|name| (*name).to_owned()).collect(), ..request };
        let response = self.commit(delete_topics::decide(&self.view(), &request).unwrap());
        assert!(response.topics.iter().all(|topic| topic.error.is_none()), "{response:?}");
        assert_eq!(Image::from_snapshot(&self.image.to_snapshot()).as_ref(), Ok(&self.image));
        response.topics.iter().map(|topic| topic.restorable_ms.is_some()).collect()
    }

    pub(super) fn undelete(
        &mut self,
        name: &str,
        id: Option<TopicId>,
        new_name: &str,
    ) -> Result<TopicId, ErrorCode> {
        let topic_id = id.map(id_bytes).unwrap_or_default();
        let request = UndeleteTopicRequest { name: name.into(), topic_id, new_name: new_name.into() };
        let decision = undelete_topic::decide(&self.view(), &request).map_err(|refusal| refusal.code)?;
        Ok(TopicId::from_slice(&self.commit(decision).topic_id).unwrap())
    }

    fn expire(&mut self, time_ms: Option<i64>, to_free: &[TopicId]) {
        let request = ExpireDeletedTopicsRequest {
            broker_id: 1,
            broker_epoch: self.epoch(1).get(),
            time_ms,
            topics_to_free: to_free.iter().copied().map(id_bytes).collect(),
        };
        self.commit(expire_deleted_topics::decide(&self.view(), &request).unwrap());
    }

    fn kept(&self) -> Vec<&str> {
        self.image.deleted_topics_oldest_first().into_iter().map(|(topic, _)| &*topic.name).collect()
    }

    fn retention_of(&self, topic: &str) -> Option<&str> {
        self.image.configs().value(&ConfigTarget::Topic(topic.into()), "retention.ms")
    }

    fn set_cluster_config(&mut self, name: &str, value: &str) {
        let request = AlterConfigsRequest {
            target: Some(ProtoTarget { resource: ConfigResource::Cluster.into(), name: String::new() }),
            set: [(name.to_owned(), value.to_owned())].into(),
            ..AlterConfigsRequest::default()
        };
        self.commit(alter_configs::decide(&self.view(), &request).unwrap());
    }

    fn wide_topic(&mut self, name: &str, partition_count: u32) {
        let topics = vec![NewTopic { name: name.into(), partition_count, ..NewTopic::default() }];
        let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
        let response = self.commit(create_topics::decide(&self.view(), &request).unwrap());
        assert_eq!(response.topics[0].error, None);
    }
}

#[test]
fn a_restored_topic_has_its_id_and_configs_and_takes_none_from_a_namesake() {
    let mut cluster = Cluster::of(&[1]);
    let old = cluster.topic("t", &[&[1]], &[("retention.ms", "-1")]);
    assert_eq!(cluster.delete(&["t"]), [true]);
    assert_eq!((cluster.image.topic(old), cluster.retention_of("t")), (None, None));
    let new = cluster.topic("t", &[&[1]], &[("retention.ms", "5")]);
    cluster.topic("a.b", &[&[1]], &[]);
    assert_eq!(cluster.undelete("t", None, ""), Err(ErrorCode::TopicAlreadyExists));
    for illegal in ["a b", "a_b", "__consumer_offsets"] {
        assert_eq!(cluster.undelete("t", None, illegal), Err(ErrorCode::InvalidTopicException), "{illegal}");
    }
    assert_eq!(cluster.undelete("t", None, "u"), Ok(old));
    assert_eq!(cluster.undelete("t", Some(old), "u"), Ok(old), "a retry");
    assert_eq!([cluster.retention_of("u"), cluster.retention_of("t")], [Some("-1"), Some("5")]);
    assert_eq!(cluster.image.topics_once_named("t").map(|topic| topic.id).collect::<Vec<_>>(), [old]);
    cluster.delete(&["t"]);
    assert_eq!(cluster.undelete("t", None, ""), Ok(new));
}

#[test]
fn the_last_deleted_topic_of_a_name_is_restored_unless_an_id_of_that_name_is_given() {
    let mut cluster = Cluster::of(&[1]);
    let ids = [(); 3].map(|()| {
        let id = cluster.topic("t", &[&[1]], &[]);
        cluster.delete(&["t"]);
        id
    });
    // Brokers authorise by the name.
    assert_eq!(cluster.undelete("mine", Some(ids[0]), ""), Err(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(cluster.undelete("t", Some(ids[0]), "first"), Ok(ids[0]));
    assert_eq!(cluster.undelete("t", None, ""), Ok(ids[2]));
}

#[test]
fn a_restore_begins_a_new_leader_epoch_with_the_same_replicas() {
    let mut cluster = Cluster::of(&[1, 2]);
    let id = cluster.topic("t", &[&[2, 1]], &[]);
    cluster.delete(&["t"]);
    cluster.undelete("t", None, "").unwrap();
    assert_eq!(cluster.summary(id), (Some(2), vec![2, 1], vec![], 1));
}

#[test]
fn a_purge_leaves_the_live_topic_of_the_name_alone() {
    let mut cluster = Cluster::of(&[1]);
    cluster.topic("t", &[&[1]], &[]);
    cluster.delete(&["t"]);
    let live = cluster.topic("t", &[&[1]], &[("retention.ms", "-1")]);
    let purge = |topic_id| PurgeTopicRequest { name: "t".into(), topic_id };
    assert!(purge_topic::decide(&cluster.view(), &purge(id_bytes(live))).is_err());
    cluster.commit(purge_topic::decide(&cluster.view(), &purge(Default::default())).unwrap());
    assert!(cluster.kept().is_empty());
    assert_eq!(cluster.image.topic_named("t").map(|topic| topic.id), Some(live));
    assert_eq!(cluster.retention_of("t"), Some("-1"));
}

#[test]
fn nothing_is_kept_on_request_or_without_retention() {
    let mut disabled = Cluster::of(&[1]);
    disabled.set_cluster_config("deleted.topic.retention.ms", "0");
    for (mut cluster, purge) in [(disabled, false), (Cluster::of(&[1]), true)] {
        let id = cluster.topic("t", &[&[1]], &[]);
        assert_eq!(cluster.delete_with(&["t"], DeleteTopicsRequest { purge, ..Default::default() }), [false]);
        assert_eq!(cluster.image.stored_topic(id), None);
    }
}

#[test]
fn the_oldest_topics_go_beyond_ten_thousand_partitions() {
    let mut cluster = Cluster::of(&[1]);
    cluster.settings.max_partitions_per_request = 20_000;
    for (name, partitions) in
        [("b", 1), ("a", 1), ("c", 9_998), ("d", 1), ("huge", 10_001), ("e", 3), ("f", 9_998)]
    {
        cluster.wide_topic(name, partitions);
    }
    cluster.delete(&["b", "a", "c"]);
    assert_eq!(cluster.kept(), ["b", "a", "c"]);
    assert_eq!(cluster.delete(&["d", "huge"]), [true, false]);
    assert_eq!(cluster.kept(), ["a", "c", "d"]);
    assert_eq!(cluster.delete(&["e", "f"]), [false, true]);
    assert_eq!(cluster.kept(), ["f"]);
}

#[test]
fn topics_expire_by_the_brokers_time_and_never_without_it() {
    let mut cluster = Cluster::of(&[1]);
    for (name, time_ms) in [("timed", Some(0)), ("unknown", None), ("future", Some(900 * DAY_MS))] {
        cluster.topic(name, &[&[1]], &[]);
        cluster.delete_with(&[name], DeleteTopicsRequest { time_ms, ..Default::default() });
    }
    cluster.expire(None, &[]);
    cluster.expire(Some(DAY_MS - 1), &[]);
    assert_eq!(cluster.kept(), ["timed", "unknown", "future"]);
    cluster.expire(Some(DAY_MS), &[]);
    assert_eq!(cluster.kept(), ["unknown", "future"]);
    cluster.expire(Some(2 * DAY_MS - 1), &[]);
    assert!(cluster.kept().is_empty(), "their day began when the time was known");
}

#[test]
fn a_late_request_for_space_spares_a_restored_topic() {
    let mut cluster = Cluster::of(&[1]);
    let ids = ["a", "b", "c"].map(|name| cluster.topic(name, &[&[1]], &[]));
    cluster.delete(&["a", "b", "c"]);
    cluster.undelete("a", None, "").unwrap();
    cluster.expire(None, &ids[..2]);
    assert!(cluster.image.topic(ids[0]).is_some());
    assert_eq!(cluster.kept(), ["c"]);
}

#[test]
fn a_replica_that_was_out_of_sync_or_lost_its_disk_does_not_lead_after_a_restore() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let id = cluster.topic("t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    cluster.fence(3);
    cluster.delete(&["t"]);
    cluster.fence(1);
    cluster.fence(2);
    cluster.unfence(3);
    let new_disk = RegisterBroker { directories: vec![directory(1, 7)], ..registration(1, 2) };
    cluster.commit(register_broker::decide(&cluster.view(), &new_disk).unwrap());
    cluster.unfence(1);
    cluster.undelete("t", None, "").unwrap();
    assert_eq!(cluster.summary(id).0, None);
    cluster.delete(&["t"]);
    cluster.unfence(2);
    cluster.undelete("t", None, "").unwrap();
    assert_eq!((cluster.summary(id).0, cluster.summary(id).3), (Some(2), 4));
}

#[test]
fn the_configs_of_a_deleted_topic_decide_what_a_crash_means_for_it() {
    let mut cluster = Cluster::of(&[1, 2]);
    let relaxed = cluster.topic("t", &[&[1, 2]], &[("flush.messages", "100"), ("min.insync.replicas", "2")]);
    cluster.delete(&["t"]);
    let synced = cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.start(2, 2);
    assert_eq!((cluster.summary(relaxed).2, cluster.summary(synced).2), (vec![], vec![2]));
}

#[test]
fn a_smaller_default_min_isr_clears_the_elr_of_a_deleted_topic() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.set_cluster_config("min.insync.replicas", "2");
    let id = cluster.topic("t", &[&[1, 2]], &[]);
    cluster.fence(2);
    cluster.delete(&["t"]);
    assert_eq!(cluster.summary(id).2, [2]);
    cluster.set_cluster_config("min.insync.replicas", "1");
    assert!(cluster.summary(id).2.is_empty());
}

#[test]
fn a_deletion_cancels_reassignments_and_holds_up_no_decommission() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let id = cluster.topic("t", &[&[1, 2]], &[]);
    cluster.commit(alter_configs::decide(&cluster.view(), &cordon(1, true)).unwrap());
    let moved = PartitionReassignment {
        partition: Some(NamedPartition { topic: "t".into(), partition: 0 }),
        target: Some(ReplicaAssignment { brokers: vec![3, 2] }),
    };
    let request = ReassignPartitionsRequest { partitions: vec![moved], ..Default::default() };
    cluster.commit(reassign_partitions::decide(&cluster.view(), &request).unwrap());
    assert!(cluster.partition(id, 0).is_reassigning());
    cluster.delete(&["t"]);
    assert_eq!(raw(&cluster.partition(id, 0).replicas), [1, 2]);
    cluster
        .commit(unregister_broker::decide(&cluster.view(), &UnregisterBrokerRequest { node_id: 1 }).unwrap());
    assert_eq!(cluster.partition(id, 0).isr, [NodeId::new(2)]);
    assert!(register_broker::decide(&cluster.view(), &registration(1, 2)).is_err(), "it is decommissioned");
}

#[test]
fn no_loop_of_scheduled_topics_is_closed_by_a_restore_or_within_one_request() {
    let mut cluster = Cluster::of(&[1]);
    let first = cluster.topic("a", &[&[1]], &[("deliver.to", "b")]);
    cluster.delete(&["a"]);
    cluster.topic("b", &[&[1]], &[("deliver.to", "a")]);
    assert_eq!(cluster.undelete("a", None, ""), Err(ErrorCode::InvalidConfig));
    assert_eq!(cluster.undelete("a", None, "c"), Ok(first));

    let topics = [("x", "y"), ("y", "x")].map(|(name, to)| new_topic(name, &[&[1]], &[("deliver.to", to)]));
    let request = CreateTopicsRequest { topics: topics.into(), ..Default::default() };
    let decision = create_topics::decide(&cluster.view(), &request).unwrap();
    let created = cluster.commit(decision).topics;
    assert_eq!([error_of(&created[0].error), error_of(&created[1].error)], ["NONE", "INVALID_CONFIG"]);
}
