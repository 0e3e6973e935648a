//! The conditions under which a test broker refuses requests.

use std::sync::Arc;

use tonic::service::InterceptorLayer;
use tonic::transport::Channel;
use tonic::{Request, Status};
use vltava_access::Caller;
use vltava_broker_core::controller_client::controller_channel::ControllerTarget;
use vltava_broker_core::shard::shared::ReplicaRole;
use vltava_broker_groups::coordinators::hosts::Hosts;
use vltava_broker_groups::coordinators::job::StateMachine;
use vltava_broker_testing::ME;
use vltava_metadata::record;
use vltava_model::access::QuotaKey;
use vltava_model::{ErrorCode, LeaderEpoch, MetadataOffset, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::status::status;

use crate::tests::broker::{Broker, listen};
use crate::tests::{quota, server};

/// The id of the test broker's topic.
pub(super) const ORDERS_ID: TopicId = TopicId::new(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// The broker is unchanged: any error follows from the request itself.
    BadRequest,
    /// The broker is unchanged too, since its metadata have no address for it.
    NoListener,
    /// The caller has no permissions.
    Forbidden,
    /// The caller has no permissions, and has exceeded `controller_mutation_rate`.
    OverQuota,
    /// The partition has moved to other brokers.
    Moved,
    /// The partition's log is unusable.
    Storage,
    /// The leader does not know yet how much of its log is committed.
    NewLeader,
    /// The topic does not exist.
    NoTopic,
    /// The broker does not know the topic, and has no controller to ask.
    StaleMetadata,
    /// The coordinators of groups and transactions refuse every request with this code.
    Coordinator(ErrorCode),
    /// The controller refuses every request with this code.
    Controller(ErrorCode),
}

impl Fault {
    /// Changes the broker, and returns the caller of the requests.
    pub(super) async fn inject(self, broker: &mut Broker) -> Caller {
        let state = broker.server.services.state.clone();
        let orders = TopicPartition::new(ORDERS_ID, PartitionIndex::new(0));
        let replica = state.partition(orders).expect("the broker leads it");
        match self {
            Self::BadRequest | Self::NoListener => {}
            Self::Forbidden => return broker.alice(&[], &[], Vec::new()),
            Self::OverQuota => {
                let quotas = vec![quota("alice", QuotaKey::ControllerMutationRate, 1.0)];
                let alice = broker.alice(&[], &[], quotas);
                assert!(!broker.access.record_change(&alice, 10_000.0).is_zero());
                return alice;
            }
            Self::Moved => state.partitions.store(Arc::new(state.partitions().without(&orders))),
            Self::Storage => {
                replica.shared().set_role(ReplicaRole::Offline);
                // Appends ignore the published role, but get the same code during a restore.
                replica.shared().set_restoring(true);
            }
            Self::NewLeader => replica.shared().set_role(ReplicaRole::Leading {
                epoch: LeaderEpoch::ZERO,
                epoch_start: Offset::new(1),
                stable_at_start: Offset::ZERO,
                reader: replica.shared().reader().expect("it is online"),
            }),
            Self::NoTopic | Self::StaleMetadata => {
                let image = state.image();
                let image = image.replayed(image.offset(), &[record::topic_removed(ORDERS_ID)]);
                state.image.store(Arc::new(image.expect("the record is valid")));
                if self == Self::StaleMetadata {
                    state.controller.set(None);
                }
            }
            Self::Coordinator(code) => {
                // No real coordinators run in a new server.
                broker.server = server(state);
                refuse_jobs(&broker.server.services.groups.hosts, code);
                refuse_jobs(&broker.server.services.transactions.hosts, code);
            }
            Self::Controller(code) => {
                let channel = refusing_controller(code).await;
                state.controller.set(Some(ControllerTarget {
                    node: ME,
                    channel,
                    committed: MetadataOffset::ZERO,
                }));
            }
        }
        Caller::node()
    }
}

fn refuse_jobs<M: StateMachine>(hosts: &Hosts<M>, code: ErrorCode) {
    // Coordinators are found by the partition's index alone.
    let mut jobs = hosts.coordinate(TopicPartition::new(TopicId::default(), PartitionIndex::new(0)));
    tokio::spawn(async move {
        while let Some(job) = jobs.recv().await {
            job.refuse(code);
        }
    });
}

async fn refusing_controller(code: ErrorCode) -> Channel {
    let (incoming, channel) = listen().await;
    let (_, health) = tonic_health::server::health_reporter();
    let refuse = move |_: Request<()>| -> Result<Request<()>, Status> { Err(status(code, "it is a test")) };
    let mut builder = tonic::transport::Server::builder().layer(InterceptorLayer::new(refuse));
    tokio::spawn(builder.add_service(health).serve_with_incoming(incoming));
    channel
}
