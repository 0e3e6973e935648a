//! When a broker's Kafka listeners open and close. Every client library survives a refused connection, but several
//! pass a reset one on to the application.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use vltava_access::ListenerAccess;
use vltava_broker_core::admission::AdmissionPhase;
use vltava_broker_core::connections;
use vltava_broker_core::state::BrokerState;
use vltava_broker_kafka::server::KafkaServer;
use vltava_broker_services::services::Services;
use vltava_transport::{ConnectionLimits, Listener};

/// How long a starting broker refuses Kafka connections at most. Afterwards it accepts and resets them, so that a
/// probe of the port does not fail for as long as the broker waits for its quorum.
const LISTEN_DELAY_MAX: Duration = Duration::from_secs(15);

/// How long Kafka's clients get to leave a broker that has handed over. Group members learn of their new coordinator
/// from a heartbeat, which they send every 3 s by default.
const REDIRECT_PERIOD: Duration = Duration::from_secs(4);
const REDIRECT_POLL_INTERVAL: Duration = Duration::from_millis(50);

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

pub(crate) struct KafkaListeners {
    state: Arc<BrokerState>,
    server: Arc<KafkaServer>,
    names: Vec<String>,
    unopened: Arc<AtomicUsize>,
}

impl KafkaListeners {
    pub(crate) fn new(services: Services) -> Self {
        let state = services.state.clone();
        let server = Arc::new(KafkaServer::new(services));
        Self { state, server, names: Vec::new(), unopened: Arc::default() }
    }

    /// Calls `listen` when the broker serves clients, or after `LISTEN_DELAY_MAX`.
    pub(crate) fn open_once_started(
        &self,
        listen: Box<dyn FnOnce() -> Option<Listener> + Send>,
    ) -> BoxFuture<Option<Listener>> {
        let mut phases = self.state.admission.phases();
        let unopened = self.unopened.clone();
        unopened.fetch_add(1, Ordering::AcqRel);
        Box::pin(async move {
            let started = phases.wait_for(|phase| *phase != AdmissionPhase::Starting);
            // Either outcome ends the wait.
            drop(tokio::time::timeout(LISTEN_DELAY_MAX, started).await);
            let listener = listen();
            unopened.fetch_sub(1, Ordering::AcqRel);
            listener
        })
    }

    /// The task that serves a listener from when it opens until `stop`.
    pub(crate) fn serve(
        &mut self,
        access: ListenerAccess,
        listening: BoxFuture<Option<Listener>>,
        mut stop: BoxFuture<()>,
    ) -> impl Future<Output = ()> + use<> {
        let server = self.server.clone();
        self.names.push(access.listener.to_string());
        async move {
            let listener = tokio::select! {
                biased;
                listener = listening => listener,
                () = &mut stop => None,
            };
            if let Some(listener) = listener {
                vltava_broker_kafka::serve(server, access, listener, stop).await;
            }
        }
    }

    pub(crate) fn are_open(&self) -> bool {
        self.unopened.load(Ordering::Acquire) == 0
    }

    pub(crate) fn connection_limits(&self, listener: &str) -> ConnectionLimits {
        connections::listener_limits(&self.server.connection_limits, listener)
    }

    /// Keeps answering for a moment after the hand-over, so that busy clients learn of the new leaders and
    /// coordinators from an error that they all retry.
    pub(crate) async fn redirect_clients(&self) {
        if self.state.image().active_brokers().all(|broker| broker.node_id == self.state.node_id) {
            return;
        }
        let has_clients = || {
            let usage = self.server.connection_limits.usage();
            usage.iter().any(|it| it.open > 0 && self.names.contains(&it.listener))
        };
        let until = Instant::now() + REDIRECT_PERIOD;
        while has_clients() && Instant::now() < until {
            tokio::time::sleep(REDIRECT_POLL_INTERVAL).await;
        }
    }
}
