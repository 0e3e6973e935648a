//! A broker for tests, with a topic, groups and a transaction.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use tonic::transport::Channel;
use tonic::transport::server::TcpIncoming;
use vltava_access::Caller;
use vltava_broker_core::controller_client::controller_channel::ControllerTarget;
use vltava_broker_core::requests::{Operation, Resource};
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_groups::transactions::{self, TOPIC as TRANSACTIONS};
use vltava_broker_testing::{ME, lead, single_replica};
use vltava_coordinator::transactions::{Producer, TransactionRecord, TransactionState, Version};
use vltava_coordinator::{GroupId, OffsetKey};
use vltava_kafka::ApiKey;
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_kafka::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use vltava_kafka::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use vltava_kafka::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use vltava_model::access::acl::ANY;
use vltava_model::access::{PatternType, Permission};
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{
    MetadataOffset, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
};
use vltava_security::principal::Principal;
use vltava_transport::Dialer;

use super::*;
use crate::context::Reply;
use crate::throttle::Mute;
use crate::{connection, request};

/// A topic with one partition.
pub(super) const ORDERS: Resource<'static> = Resource::Topic("orders");
/// A group that has committed offsets.
pub(super) const WORKERS: Resource<'static> = Resource::Group("workers");
/// A group whose members get their partitions from the coordinator.
pub(super) const READERS: Resource<'static> = Resource::Group("readers");
/// A streams group with a member.
pub(super) const COUNTERS: Resource<'static> = Resource::Group("counters");
/// A share group with a member.
pub(super) const SHARERS: Resource<'static> = Resource::Group("sharers");
/// A share group with an offset, and without members.
pub(super) const IDLE: Resource<'static> = Resource::Group("idle");
/// A transactional id with a transaction.
pub(super) const KNOWN: Resource<'static> = Resource::TransactionalId("known");
/// Its producer.
pub(super) const PRODUCER: Producer = Producer { id: ProducerId::new(7), epoch: ProducerEpoch::ZERO };

pub(super) type Grant = (Operation, Resource<'static>);

pub(super) fn text(resource: Resource<'_>) -> String {
    resource.name().to_owned()
}

pub(super) fn batch(transactional: bool) -> Option<Bytes> {
    let stamp = ProducerStamp { id: PRODUCER.id, epoch: PRODUCER.epoch, base_sequence: Sequence::new(0) };
    let builder = BatchBuilder::new(Compression::None);
    let mut builder = if transactional { builder.transactional(stamp) } else { builder };
    builder.append(1_000, None, Some(b"v"), &[]).expect("it fits");
    Some(builder.build())
}

pub(super) fn commit(group: Resource<'_>) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topic = OffsetCommitRequestTopic { name: ORDERS.name().to_owned(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: group.name().to_owned(), topics: vec![topic], ..Default::default() }
}

pub(super) fn join(group: Resource<'_>, member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.name().to_owned(),
        member_id: member.to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![ORDERS.name().to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

pub(super) fn join_share_group(member: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: SHARERS.name().to_owned(),
        member_id: member.to_owned(),
        subscribed_topic_names: Some(vec![ORDERS.name().to_owned()]),
        ..ShareGroupHeartbeatRequest::default()
    }
}

pub(super) fn join_streams_group(member: &str) -> StreamsGroupHeartbeatRequest {
    let subtopology = Subtopology { source_topics: vec![ORDERS.name().to_owned()], ..Subtopology::default() };
    StreamsGroupHeartbeatRequest {
        group_id: COUNTERS.name().to_owned(),
        member_id: member.to_owned(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

/// A timeout that no passing test reaches.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Its controller fails every request.
pub(super) struct Broker {
    pub(super) server: Arc<KafkaServer>,
    pub(super) access: Arc<Access>,
    partitions: Vec<PartitionHandle>,
    /// How many client requests it has forwarded to the controller.
    forwarded: Arc<AtomicUsize>,
}

impl Broker {
    pub(super) async fn start() -> Self {
        let access = Access::new(settings());
        let state = state_with(&access, |options| {
            options.groups.settings.initial_delay = Duration::ZERO;
            options.groups.settings.streams.initial_delay = Duration::ZERO;
        });
        let topics = [(1, "orders", false), (2, OFFSETS.name, true), (3, TRANSACTIONS.name, true)];
        let mut records = vec![record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST)];
        for (id, name, internal) in topics {
            let partition = TopicPartition::new(TopicId::new(id), PartitionIndex::new(0));
            records.push(record::topic_of_kind(partition.topic, name, internal));
            records.push(record::partition(partition, &single_replica()));
        }
        let mut image = Image::empty();
        image.apply(MetadataOffset::ZERO, &records).expect("the records are valid");
        state.image.store(Arc::new(image));
        let mut partitions = Vec::new();
        for (id, name, _) in topics {
            let partition = TopicPartition::new(TopicId::new(id), PartitionIndex::new(0));
            partitions.push(lead(&state, partition, name).await);
        }
        let forwarded = Arc::default();
        state.controller.set(Some(ControllerTarget {
            node: ME,
            channel: controller(&forwarded).await,
            committed: MetadataOffset::ZERO,
        }));
        let server = server(state);
        tokio::spawn(server.services.groups.clone().run());
        tokio::spawn(server.services.transactions.clone().run());
        tokio::spawn(vltava_broker_queues::queues::host::run_all(server.services.queues.clone()));
        let broker = Self { server, access, partitions, forwarded };
        tokio::time::timeout(TIMEOUT, broker.populate()).await.expect("its coordinators begin");
        broker
    }

    async fn populate(&self) {
        let node = Caller::node();
        let is_loaded = async || {
            let group = GroupId::from(WORKERS.name());
            groups::ask(&self.server.services.groups, &node, Operation::Read, &group, |_| ()).await.is_ok()
                && self.server.services.transactions.hosts.of(PartitionIndex::new(0)).is_some()
        };
        while !is_loaded().await {
            tokio::task::yield_now().await;
        }
        let committed = self.call(&node, 8, &commit(WORKERS)).await;
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
        assert_eq!(self.call(&node, 1, &join(READERS, "first")).await.error_code, 0);
        assert_eq!(self.call(&node, 1, &join_share_group("first")).await.error_code, 0);
        assert_eq!(self.call(&node, 1, &join_streams_group("first")).await.error_code, 0);
        let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
        let topics =
            vec![AlterShareGroupOffsetsRequestTopic { topic_name: ORDERS.name().to_owned(), partitions }];
        let reset = AlterShareGroupOffsetsRequest { group_id: IDLE.name().to_owned(), topics };
        assert_eq!(self.call(&node, 0, &reset).await.error_code, 0);
        let orders = OffsetKey { topic: ORDERS.name().into(), partition: PartitionIndex::new(0) };
        let record = TransactionRecord {
            producer: PRODUCER,
            previous_id: None,
            retries: Default::default(),
            next_id: None,
            version: Version::V1,
            timeout: Duration::from_secs(600),
            state: TransactionState::Ongoing,
            partitions: [orders].into_iter().collect(),
            updated_ms: 0,
            started_ms: Some(0),
        };
        let known = KNOWN.name().into();
        let (job, done) =
            transactions::job::Job::new(move |turn| turn.transactions.replay(known, Some(record)));
        let queue = self.server.services.transactions.hosts.of(PartitionIndex::new(0)).expect("it runs");
        assert!(queue.send(job).await.is_ok());
        done.await.expect("it is done").expect("it is stored");
    }

    /// Handles a request frame and returns the response frame, both without the length prefix.
    pub(super) async fn handle(&self, caller: &Caller, key: ApiKey, frame: Bytes) -> Bytes {
        let mut caller = caller.clone();
        let decoded = request::decode(&self.server, &mut caller, &Mute::default(), key, frame);
        let (context, request) = decoded.unwrap_or_else(|error| panic!("{}: {error}", key.name()));
        let request = request.expect("its version is known");
        let response = async { connection::begin(context, request).await.await };
        let response = tokio::time::timeout(TIMEOUT, response).await;
        match response.unwrap_or_else(|_| panic!("{} gets no response in time", key.name())) {
            Reply::Send(pieces, _) => Bytes::from(pieces.into_vec().concat()).slice(4..),
            Reply::Stream(parts, _) => {
                let mut sent = Vec::new();
                crate::response_writer::stream(&mut sent, parts, TIMEOUT)
                    .await
                    .expect("the records are readable");
                Bytes::from(sent).slice(4..)
            }
            Reply::Nothing | Reply::Close(_) => panic!("{} gets no response", key.name()),
        }
    }

    pub(super) async fn call<R: Call>(&self, caller: &Caller, version: i16, request: &R) -> R::Response {
        let frame = Bytes::from(frame_request(version, 1, Some("test"), request).into_vec().concat());
        let response = self.handle(caller, R::KEY, frame.slice(4..)).await;
        decode_response::<R>(version, response).expect("the response decodes").1
    }

    /// A user with these permissions allowed and denied; the records in `others` are applied too.
    pub(super) fn alice(&self, allowed: &[Grant], denied: &[Grant], others: Vec<MetadataRecord>) -> Caller {
        let entry = |(operation, resource): &Grant, permission| Acl {
            resource: resource.kind(),
            pattern: PatternType::Literal,
            name: resource.name().into(),
            principal: "User:alice".into(),
            host: ANY.into(),
            operation: *operation,
            permission,
        };
        let allowed = allowed.iter().map(|grant| entry(grant, Permission::Allow));
        let denied = denied.iter().map(|grant| entry(grant, Permission::Deny));
        // One permission may satisfy several requirements.
        let acls: BTreeSet<_> = allowed.chain(denied).collect();
        follow(&self.access, acls.iter().map(record::acl).chain(others));
        Caller {
            principal: Principal::user("alice"),
            listener: "KAFKA".into(),
            access: self.access.clone(),
            ..Caller::node()
        }
    }

    /// Changes whenever a request has a lasting effect: the end offsets of all logs (including those of
    /// groups and transactions), the groups' members, and the number of requests forwarded to the controller.
    pub(super) async fn effects(&self) -> (Vec<Offset>, String, usize) {
        let ends = self.partitions.iter().map(|log| log.shared().log_end()).collect();
        let groups = [WORKERS, READERS, SHARERS, COUNTERS].map(|group| GroupId::from(group.name()));
        let members = groups::ask_all(&self.server.services.groups, move |turn| {
            format!("{:?}", groups.each_ref().map(|group| turn.groups.describe(group)))
        });
        let members = members.await.expect("they are loaded").concat();
        (ends, members, self.forwarded.load(Ordering::Relaxed))
    }

    pub(super) async fn close(self) {
        for partition in self.partitions {
            let (done, closed) = tokio::sync::oneshot::channel();
            partition.send_waiting(Command::Close { done }).await;
            let _ = closed.await;
        }
    }
}

/// A gRPC server without any of the controller's services.
async fn controller(forwarded: &Arc<AtomicUsize>) -> Channel {
    let (incoming, channel) = listen().await;
    let (_, health) = tonic_health::server::health_reporter();
    let mut server = tonic::transport::Server::builder().layer(testing::count_forwarded(forwarded));
    tokio::spawn(server.add_service(health).serve_with_incoming(incoming));
    channel
}

/// A free port for a gRPC server, and a channel to it.
pub(super) async fn listen() -> (TcpIncoming, Channel) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a port");
    let address = listener.local_addr().expect("it has one").to_string();
    let channel = vltava_broker_core::channel::lazy(&Dialer::default(), &address).expect("it is an address");
    (TcpIncoming::from(listener).with_nodelay(Some(true)), channel)
}
