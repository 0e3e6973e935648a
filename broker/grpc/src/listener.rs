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
use vltava_broker_services::routes::{Audience, GrpcRoutes, NamedRoutes};
use vltava_broker_services::services::Services;
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::v1::access_server::AccessServer;
use vltava_proto::v1::activity_server::ActivityServer;
use vltava_proto::v1::admin_server::AdminServer;
use vltava_proto::v1::condition_server::ConditionServer;
use vltava_proto::v1::consumer_group_server::ConsumerGroupServer;
use vltava_proto::v1::dead_letters_server::DeadLettersServer;
use vltava_proto::v1::diagnostics_server::DiagnosticsServer;
use vltava_proto::v1::group_admin_server::GroupAdminServer;
use vltava_proto::v1::group_peer_server::GroupPeerServer;
use vltava_proto::v1::log_server::LogServer;
use vltava_proto::v1::replica_server::ReplicaServer;
use vltava_proto::v1::schedule_peer_server::SchedulePeerServer;
use vltava_proto::v1::scheduled_delivery_server::ScheduledDeliveryServer;
use vltava_proto::v1::share_group_server::ShareGroupServer;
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
use crate::dead_letters::DeadLetterService;
use crate::detour::DetourService;
use crate::diagnostics::DiagnosticsService;
use crate::groups::GroupService;
use crate::gzip::WithGzip;
use crate::health;
use crate::health_reports::HealthReportService;
use crate::log::{LogService, ReplicaService};
use crate::message_memory::{WithMessageMemory, carries_records};
use crate::reauthentication::WithReauthentication;
use crate::schedule::ScheduleService;
use crate::share::ShareGroupService;
use crate::subscribe::ConsumerGroupService;
use crate::transactions::TransactionService;

/// The allowance for other fields beside the largest batch in a client's message, in bytes.
const MESSAGE_SLACK: usize = 1024 * 1024;

/// All gRPC listeners of a broker. They share the services, and with them their state and their limits.
pub struct GrpcListeners {
    state: Arc<BrokerState>,
    routes: GrpcRoutes,
}

impl GrpcListeners {
    /// Inlined for the sake of `add_admin_services`.
    #[inline]
    pub fn new(services: &Services) -> Self {
        let mut routes = GrpcRoutes::default();
        add_admin_services(&mut routes, services);
        add_data_services(&mut routes, services);
        add_peer_services(&mut routes, services);
        for feature in services.features.iter() {
            feature.add_services(&mut routes);
        }
        Self { state: services.state.clone(), routes }
    }

    /// Serves clients and other brokers on the listener `GRPC`, until `stop` completes.
    pub fn serve(&self, listener: Listener, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let access = self.state.options.listener_access.clone();
        let limits = connections::listener_limits(&self.state.connection_limits, GRPC);
        self.serve_routes(self.routes.all.clone(), access, listener, limits, stop)
    }

    /// Serves only clients, until `stop` completes.
    pub fn serve_clients(
        &self,
        access: ListenerAccess,
        listener: Listener,
        limits: ConnectionLimits,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        self.serve_routes(self.routes.clients.clone(), access, listener, limits, stop)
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
        let state = self.state.clone();
        let incoming = listener.incoming(limits).listed_in(&state.open_connections, &access.listener);
        let server = GrpcServer {
            windows: state.memory.grpc_windows.clone(),
            connection_window: RequestWindows::within(state.options.queued_max_bytes).connection,
            frame_bytes: FRAME_BYTES,
            keepalive: KEEPALIVE,
        };
        let (reporter, health_server) = tonic_health::server::health_reporter();
        let NamedRoutes { routes, mut names } = routes;
        let routes = routes.add_service(health_server);
        names.push(tonic_health::pb::health_server::SERVICE_NAME);
        let service = WithReauthentication { service: routes.prepare(), access: Arc::new(access.clone()) };
        let service = WithGzip { service, state: state.clone(), is_delegated: carries_records };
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
pub fn client_limit(state: &BrokerState) -> usize {
    state.options.max_request_bytes.max(16 * 1024 * 1024) + MESSAGE_SLACK
}

/// Adds the services that only other brokers call.
fn add_peer_services(routes: &mut GrpcRoutes, services: &Services) {
    let Services { state, queues, schedules, transactions, .. } = services.clone();
    let replica = ReplicaServer::new(ReplicaService::new(state.clone()))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let schedule_peer =
        SchedulePeerServer::new(ScheduleService(schedules)).max_decoding_message_size(client_limit(&state));
    let group_peer =
        GroupPeerServer::new(GroupService::new(queues)).max_encoding_message_size(MAX_MESSAGE_BYTES);
    let transaction_peer = TransactionPeerServer::new(TransactionService::new(transactions))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES);
    routes.add(Audience::Brokers, WithEncodedMessages(WithRequests(replica)));
    routes.add(Audience::Brokers, schedule_peer);
    routes.add(Audience::Brokers, group_peer);
    routes.add(Audience::Brokers, transaction_peer);
    routes.add(Audience::Brokers, DetourService(state));
}

/// Adds the services that carry records, offset commits or transactions.
fn add_data_services(routes: &mut GrpcRoutes, services: &Services) {
    let Services { state, groups: group_coordinators, queues, transactions, .. } = services.clone();
    let client_limit = client_limit(&state);
    let log = LogServer::new(LogService::new(services))
        .max_decoding_message_size(client_limit)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let log = WithMessageMemory { service: log, state: state.clone(), message_bytes_max: client_limit };
    let groups = ConsumerGroupServer::new(ConsumerGroupService::new(group_coordinators.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let share_groups = ShareGroupServer::new(ShareGroupService::new(queues.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let transactional_producer =
        TransactionalProducerServer::new(TransactionService::new(transactions.clone()))
            .max_decoding_message_size(ADMIN_REQUEST_BYTES);
    routes.add(Audience::Clients, WithResponseGuards(log));
    routes.add(Audience::Clients, groups);
    routes.add(Audience::Clients, WithResponseGuards(share_groups));
    routes.add(Audience::Clients, transactional_producer);
}

/// Adds the other services. Because this function is inlined, tonic's code for their many calls is compiled in
/// `vltava-broker`, at a cheaper optimization level.
#[inline]
fn add_admin_services(routes: &mut GrpcRoutes, services: &Services) {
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
    let condition = ConditionServer::new(HealthReportService::new(services.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let admin = AdminServer::new(AdminService::new(services.clone()))
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    // Some tools support only the older reflection protocol.
    let reflection =
        LazyService::new(|| descriptors().build_v1().expect("the descriptors are compiled into this binary"));
    let older_reflection = LazyService::new(|| {
        descriptors().build_v1alpha().expect("the descriptors are compiled into this binary")
    });
    routes.add(Audience::Clients, reflection);
    routes.add(Audience::Clients, older_reflection);
    routes.add(Audience::Clients, dead_letters);
    routes.add(Audience::Clients, scheduled_delivery);
    routes.add(Audience::Clients, admin);
    routes.add(Audience::Clients, access);
    routes.add(Audience::Clients, activity);
    routes.add(Audience::Clients, condition);
    routes.add(Audience::Clients, group_admin);
    routes.add(Audience::Clients, diagnostics);
    routes.add(Audience::Clients, transaction_admin);
}

/// The service descriptors for reflection.
fn descriptors() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(vltava_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}
