//! The gRPC listeners: the services of a broker on one port, with reflection and the standard health service.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tower_layer::Layer;
use vltava_access::ListenerAccess;
use vltava_access::grpc::AuthenticationLayer;
use vltava_broker_core::channel::GRPC;
use vltava_broker_core::channel::{FRAME_BYTES, KEEPALIVE, MAX_MESSAGE_BYTES, RequestWindows};
use vltava_broker_core::connections;
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::services::Services;
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::pubsub::pub_sub_server::PubSubServer;
use vltava_proto::v1::access_server::AccessServer;
use vltava_proto::v1::activity_server::ActivityServer;
use vltava_proto::v1::admin_server::AdminServer;
use vltava_proto::v1::backup_server::BackupServer;
use vltava_proto::v1::condition_server::ConditionServer;
use vltava_proto::v1::consumer_group_server::ConsumerGroupServer;
use vltava_proto::v1::dead_letters_server::DeadLettersServer;
use vltava_proto::v1::diagnostics_server::DiagnosticsServer;
use vltava_proto::v1::group_admin_server::GroupAdminServer;
use vltava_proto::v1::group_peer_server::GroupPeerServer;
use vltava_proto::v1::log_server::LogServer;
use vltava_proto::v1::mirror_admin_server::MirrorAdminServer;
use vltava_proto::v1::mirror_peer_server::MirrorPeerServer;
use vltava_proto::v1::queue_server::QueueServer;
use vltava_proto::v1::replica_server::ReplicaServer;
use vltava_proto::v1::schedule_peer_server::SchedulePeerServer;
use vltava_proto::v1::scheduled_delivery_server::ScheduledDeliveryServer;
use vltava_proto::v1::schema_registry_peer_server::SchemaRegistryPeerServer;
use vltava_proto::v1::schema_registry_server::SchemaRegistryServer;
use vltava_proto::v1::share_group_server::ShareGroupServer;
use vltava_proto::v1::store_admin_server::StoreAdminServer;
use vltava_proto::v1::transaction_admin_server::TransactionAdminServer;
use vltava_proto::v1::transaction_peer_server::TransactionPeerServer;
use vltava_proto::v1::transactional_producer_server::TransactionalProducerServer;
use vltava_transport::{
    ConnectionLimits, GrpcServer, LazyService, Listener, WithEncodedMessages, WithRequests,
    WithResponseGuards,
};

use crate::access::AccessService;
use crate::activity::ActivityService;
use crate::admin::AdminService;
use crate::admission::AdmissionLayer;
use crate::backup::BackupService;
use crate::condition::ConditionService;
use crate::connection_shares::ConnectionShares;
use crate::dead_letters::DeadLetterService;
use crate::detour::DetourService;
use crate::diagnostics::DiagnosticsService;
use crate::groups::GroupService;
use crate::gzip::WithGzip;
use crate::health::{self, NamedRoutes};
use crate::log::{LogService, ReplicaService};
use crate::message_memory::{WithMessageMemory, carries_records};
use crate::mirrors::MirrorService;
use crate::pubsub::PubSubService;
use crate::queue::QueueService;
use crate::schedule::ScheduleService;
use crate::schema_registry::SchemaRegistryService;
use crate::share::ShareGroupService;
use crate::store_admin::StoreAdminService;
use crate::subscribe::ConsumerGroupService;
use crate::transactions::TransactionService;

/// The allowance for other fields beside the largest batch in a client's message, in bytes.
const MESSAGE_SLACK: usize = 1024 * 1024;

/// Above the limit of the registry's REST API, which has the better error message.
const SCHEMA_REQUEST_BYTES: usize = 8 << 20;

/// All gRPC listeners of a broker. They share the services, and with them their state and their limits.
pub struct GrpcListeners {
    services: Services,
    client_routes: NamedRoutes,
}

impl GrpcListeners {
    /// Inlined for the sake of `admin_routes`.
    #[inline]
    pub fn new(services: Services) -> Self {
        let client_routes = with_data_services(admin_routes(services.clone()), services.clone());
        Self { services, client_routes }
    }

    /// Serves clients and other brokers on the listener `GRPC`, until `stop` completes.
    pub fn serve(&self, listener: Listener, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let state = &self.services.state;
        let routes = with_peer_services(self.client_routes.clone(), self.services.clone());
        let limits = connections::listener_limits(&state.connection_limits, GRPC);
        self.serve_routes(routes, state.options.listener_access.clone(), listener, limits, stop)
    }

    /// Serves only clients, until `stop` completes.
    pub fn serve_clients(
        &self,
        access: ListenerAccess,
        listener: Listener,
        limits: ConnectionLimits,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        self.serve_routes(self.client_routes.clone(), access, listener, limits, stop)
    }

    /// Boxed and not generic, so that the request path is compiled with this crate's optimizations instead of the caller's.
    fn serve_routes(
        &self,
        routes: NamedRoutes,
        access: ListenerAccess,
        listener: Listener,
        limits: ConnectionLimits,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        let state = self.services.state.clone();
        let incoming = listener.incoming(limits).listed_in(&state.open_connections, &access.listener);
        let server = GrpcServer {
            windows: state.grpc_windows.clone(),
            connection_window: RequestWindows::within(state.options.queued_max_bytes).connection,
            frame_bytes: FRAME_BYTES,
            keepalive: KEEPALIVE,
        };
        let (reporter, health_server) = tonic_health::server::health_reporter();
        let NamedRoutes { routes, names } = routes.add_service(health_server);
        let service =
            WithGzip { service: routes.prepare(), state: state.clone(), is_delegated: carries_records };
        let service = AuthenticationLayer::new(access).layer(service);
        let service = AdmissionLayer::new(state.clone()).layer(service);
        let serving: BoxFuture<'static, ()> = Box::pin(server.serve(incoming, service, stop));
        Box::pin(async move {
            tokio::select! {
                // The first health check must find its status.
                biased;
                () = health::report(&state, reporter, &names) => {}
                () = serving => {}
            }
        })
    }
}

/// The size limit of a client's message, in bytes.
fn client_limit(state: &BrokerState) -> usize {
    state.options.max_request_bytes.max(16 * 1024 * 1024) + MESSAGE_SLACK
}

/// Adds the services that only other brokers call.
fn with_peer_services(routes: NamedRoutes, services: Services) -> NamedRoutes {
    let Services { state, queues, schedules, transactions, schema_registry, mirror_control, .. } = services;
    let replica = ReplicaServer::new(ReplicaService::new(state.clone()))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let schedule_peer =
        SchedulePeerServer::new(ScheduleService(schedules)).max_decoding_message_size(client_limit(&state));
    let group_peer =
        GroupPeerServer::new(GroupService::new(queues)).max_encoding_message_size(MAX_MESSAGE_BYTES);
    let transaction_peer = TransactionPeerServer::new(TransactionService::new(transactions))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES);
    let schema_peer = SchemaRegistryPeerServer::new(SchemaRegistryService(schema_registry))
        .max_decoding_message_size(SCHEMA_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let mirror_peer = MirrorPeerServer::new(MirrorService(mirror_control))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    routes
        .add_service(WithEncodedMessages(WithRequests(replica)))
        .add_service(schedule_peer)
        .add_service(group_peer)
        .add_service(transaction_peer)
        .add_service(schema_peer)
        .add_service(mirror_peer)
        .add_service(DetourService(state))
}

/// Adds the services that carry records, offset commits or transactions.
fn with_data_services(routes: NamedRoutes, services: Services) -> NamedRoutes {
    let Services { state, groups: group_coordinators, queues, transactions, .. } = services.clone();
    let client_limit = client_limit(&state);
    let log = LogServer::new(LogService::new(&services))
        .max_decoding_message_size(client_limit)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let shares = Arc::new(ConnectionShares::new(state.options.queued_max_bytes));
    let log =
        WithMessageMemory { service: log, state: state.clone(), shares, message_bytes_max: client_limit };
    let pubsub = WithMessageMemory {
        service: PubSubServer::new(PubSubService::new(state.clone()))
            .max_decoding_message_size(client_limit)
            .max_encoding_message_size(MAX_MESSAGE_BYTES),
        state: state.clone(),
        shares: Arc::new(ConnectionShares::new(state.relay_memory.pool_bytes())),
        message_bytes_max: client_limit,
    };
    let groups = ConsumerGroupServer::new(ConsumerGroupService::new(group_coordinators.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let share_groups = ShareGroupServer::new(ShareGroupService::new(queues.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let queue = QueueServer::new(QueueService::new(state.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let transactional_producer =
        TransactionalProducerServer::new(TransactionService::new(transactions.clone()))
            .max_decoding_message_size(ADMIN_REQUEST_BYTES);
    let backup = BackupServer::new(BackupService(services.clone()))
        .max_decoding_message_size(client_limit)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    routes
        .add_service(WithResponseGuards(log))
        .add_service(groups)
        .add_service(WithResponseGuards(share_groups))
        .add_service(WithResponseGuards(queue))
        .add_service(WithResponseGuards(pubsub))
        .add_service(WithResponseGuards(backup))
        .add_service(transactional_producer)
}

/// The other services. Because this function is inlined, tonic's code for their many calls is compiled in
/// `vltava-broker`, at a cheaper optimization level.
#[inline]
fn admin_routes(services: Services) -> NamedRoutes {
    let Services { state, groups: group_coordinators, queues, schedules, transactions, .. } =
        services.clone();
    let group_admin = GroupAdminServer::new(GroupService::new(queues.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let dead_letters = DeadLettersServer::new(DeadLetterService::new(group_coordinators))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let scheduled_delivery = ScheduledDeliveryServer::new(ScheduleService(schedules.clone()))
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let schema_registry = SchemaRegistryServer::new(SchemaRegistryService(services.schema_registry.clone()))
        .max_decoding_message_size(SCHEMA_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let transaction_admin = TransactionAdminServer::new(TransactionService::new(transactions))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let diagnostics = DiagnosticsServer::new(DiagnosticsService::new(services.clone()))
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let access = AccessServer::new(AccessService::new(state.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let activity = ActivityServer::new(ActivityService::new(services.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let condition = ConditionServer::new(ConditionService::new(services.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let mirror_admin = MirrorAdminServer::new(MirrorService(services.mirror_control.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let store_admin = StoreAdminServer::new(StoreAdminService(state.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let admin = AdminServer::new(AdminService::new(services))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    // Some tools support only the older reflection protocol.
    let reflection =
        LazyService::new(|| descriptors().build_v1().expect("the descriptors are compiled into this binary"));
    let older_reflection = LazyService::new(|| {
        descriptors().build_v1alpha().expect("the descriptors are compiled into this binary")
    });
    NamedRoutes::default()
        .add_service(reflection)
        .add_service(older_reflection)
        .add_service(dead_letters)
        .add_service(scheduled_delivery)
        .add_service(schema_registry)
        .add_service(admin)
        .add_service(store_admin)
        .add_service(mirror_admin)
        .add_service(access)
        .add_service(activity)
        .add_service(condition)
        .add_service(group_admin)
        .add_service(diagnostics)
        .add_service(transaction_admin)
}

/// The service descriptors for reflection.
fn descriptors() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(vltava_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}
