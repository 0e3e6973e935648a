//! What all connections of Kafka's clients share.

use std::sync::{Mutex, MutexGuard};

use vltava_broker_services::services::Services;
use vltava_model::locking::MutexExt;
use vltava_transport::ConnectionLimits;

use super::fetch_sessions::FetchSessions;
use super::redirect_history::RedirectHistory;
use super::share::sessions::ShareSessions;
use super::unauthenticated::UnauthenticatedConnections;
use super::unsupported_clients::UnsupportedClients;

/// One in this many connections is reserved for gRPC, which replication and administrators use.
const GRPC_SHARE: usize = 8;

/// One in this many Kafka connections may be unauthenticated.
const UNAUTHENTICATED_SHARE: usize = 4;

pub struct KafkaServer {
    pub services: Services,
    /// Limits the Kafka connections.
    pub connection_limits: ConnectionLimits,
    pub unauthenticated: UnauthenticatedConnections,
    pub unsupported_clients: UnsupportedClients,
    sessions: Mutex<FetchSessions>,
    redirects: Mutex<RedirectHistory>,
    share_sessions: Mutex<ShareSessions>,
}

impl KafkaServer {
    pub fn new(services: Services) -> Self {
        let all = services.state.options.connections_max;
        let connections_max = (all - all / GRPC_SHARE).max(1);
        Self {
            connection_limits: services.state.connection_limits.at_most(connections_max),
            unauthenticated: UnauthenticatedConnections::new(
                (connections_max / UNAUTHENTICATED_SHARE).max(1),
            ),
            unsupported_clients: UnsupportedClients::default(),
            sessions: Mutex::default(),
            redirects: Mutex::default(),
            share_sessions: Mutex::default(),
            services,
        }
    }

    /// The lock must not be held across an await.
    pub fn sessions(&self) -> MutexGuard<'_, FetchSessions> {
        let state = &self.services.state;
        let slots = state.limits.borrow().fetch_sessions;
        let mut sessions = self.sessions.locked();
        sessions.set_slots(slots, state.options.connections_max);
        sessions
    }

    /// The lock must not be held across an await.
    pub fn redirects(&self) -> MutexGuard<'_, RedirectHistory> {
        self.redirects.locked()
    }

    /// The lock must not be held across an await.
    pub fn share_sessions(&self) -> MutexGuard<'_, ShareSessions> {
        self.share_sessions.locked()
    }
}
