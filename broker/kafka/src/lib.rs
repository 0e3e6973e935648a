//! The Kafka listener: connections that speak Kafka's wire protocol, and a handler for each API, which
//! converts between its messages and [`vltava_broker_core::requests`].
//!
//! | module | contents |
//! |---|---|
//! | [`authentication`] | the TLS handshake and login of a new connection |
//! | [`login`] | the state machine of a SASL login |
//! | [`unauthenticated`] | a limit on connections that have not logged in |
//! | [`connection`] | one connection: frames in, responses out, in request order |
//! | [`unsupported_clients`] | warnings about clients that send unsupported versions |
//! | [`frames`] | reads one request from a stream, within limits |
//! | [`response_writer`] | batches and streams the responses of a connection |
//! | [`server`] | what all connections share |
//! | [`request`], [`context`] | decodes a request; the context of its handler |
//! | [`throttle`] | throttling by quotas |
//! | [`authorized_operations`] | a caller's permissions as a bit field |
//! | [`known_topics`] | whether this broker knows the topics that a request names |
//! | [`apis`], [`dispatch`] | the supported APIs with their handlers |
//! | [`fetch_sessions`] | fetch sessions |
//! | [`empty_batches`] | keeps batches without records out of Fetch responses |
//! | [`deferred_records`] | records that are read while their Fetch response is sent |
//! | [`fields`] | numbers of Kafka's messages as types of `model` |
//! | [`errors`] | refusals as Kafka's error codes |
//! | [`handled_errors`] | the codes that clients of each API handle |
//! | the others | handlers, by subject |

pub mod acls;
pub mod apis;
pub mod authentication;
pub mod authorized_operations;
pub mod cluster;
pub mod configs;
pub mod connection;
pub mod context;
pub mod deferred_records;
pub mod delegation_tokens;
pub mod dispatch;
pub mod empty_batches;
pub mod errors;
pub mod feature_updates;
pub mod fetch;
pub mod fetch_sessions;
pub mod fields;
pub mod frames;
pub mod groups;
pub mod handled_errors;
pub mod internal_topics;
pub mod known_topics;
pub mod lazy_timeout;
pub mod log_dir_moves;
pub mod loggers;
pub mod login;
pub mod metadata;
pub mod mirror_export;
pub mod new_leaders;
pub mod offsets;
pub mod produce;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
pub mod redirect_history;
pub mod replicas;
pub mod request;
pub mod response_writer;
pub mod server;
pub mod share;
pub mod telemetry;
#[cfg(test)]
mod tests;
pub mod throttle;
pub mod topics;
pub mod transactions;
pub mod unauthenticated;
pub mod unsupported_clients;
pub mod users;
pub mod versions;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use vltava_access::ListenerAccess;
use vltava_broker_core::admission;
use vltava_broker_core::connections;
use vltava_transport::{Connection, Listener};

use self::server::KafkaServer;

/// Accepts connections while this broker serves clients, until `stop` completes; then closes the open ones.
pub fn serve(
    server: Arc<KafkaServer>,
    listener_access: ListenerAccess,
    listener: Listener,
    mut stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    // Boxed and not generic, so that the request path is compiled with this crate's optimizations instead of the caller's.
    Box::pin(async move {
        let state = server.services.state.clone();
        // A reset looks like a broker that is down: clients try another one, or retry. After an orderly close,
        // some assume that the port requires TLS, or stay with this broker.
        let mut incoming = listener
            .incoming(connections::listener_limits(&server.connection_limits, &listener_access.listener))
            .listed_in(&state.open_connections, &listener_access.listener)
            .reset_while(move || state.admit_client().is_err());
        let listener_access = Arc::new(listener_access);
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = &mut stop => break,
                // The stream never ends or fails.
                Some(Ok(connection)) = incoming.next() => {
                    connections.spawn(run(server.clone(), listener_access.clone(), connection));
                }
                Some(ended) = connections.join_next(), if !connections.is_empty() => {
                    if let Err(error) = ended && error.is_panic() {
                        std::panic::resume_unwind(error.into_panic());
                    }
                }
            }
        }
        // Clients reconnect at once. An open port would queue their connections and then reset them.
        drop(incoming);
        connections.shutdown().await;
    })
}

/// Serves a connection until this broker leaves the cluster, or an operator closes it.
async fn run(server: Arc<KafkaServer>, listener_access: Arc<ListenerAccess>, connection: Connection) {
    let left = admission::wait_until_left(server.services.state.admission.phases());
    let listed = connection.open_connection().cloned().expect("the listener lists its connections");
    tokio::select! {
        // Polled first, so that no request that arrives afterwards gets a response.
        biased;
        () = left => {}
        () = listed.closed() => {}
        () = connection::run(server, listener_access, connection) => {}
    }
}
