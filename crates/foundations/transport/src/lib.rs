//! Connections in both directions, so that a simulated network can replace TCP.
//!
//! Without a simulated network, [`connect_lazy`] is tonic's own after one relaxed atomic load, and a
//! [`Connection`] is a TCP stream behind one branch. Encryption is a property of a connection
//! ([`Listener::with_tls`], [`Dialer::tls`]). Knows neither the services that use a connection nor their
//! settings.
//!
//! This crate is an internal part of `vltava-client`. Only the items that the client's API names are stable.

pub mod client_log;
mod connection;
mod connection_limits;
mod dial;
mod encoded_responses;
mod grpc_server;
mod lazy_service;
mod listen;
mod messages;
mod open_connections;
mod preface_deadline;
mod response_guards;
mod side_messages;
mod tls;
mod web;

pub use connection::{Connection, PeerInfo, TLS_PROBE};
pub use connection_limits::{ConnectionLimits, ListenerUsage};
pub use dial::{DialFuture, Dialer, Network, Route, RouteFuture, Router, connect_lazy, dial, install, probe};
pub use encoded_responses::{EncodedBody, EncodedMessages, WithEncodedMessages};
pub use grpc_server::{GrpcServer, WindowBudget, parse_timeout};
pub use lazy_service::LazyService;
pub use listen::{Accept, Incoming, Listener};
pub use messages::{MessageSplitBody, WithRequests, WithResponses};
pub use open_connections::{ClientIdentity, ClientSoftware, OpenConnection, OpenConnections, RecordBytes};
pub use preface_deadline::PrefaceDeadline;
pub use response_guards::{GuardedBody, ResponseGuards, WithResponseGuards};
pub use tls::{
    ClientAuth, ClientTls, ClientTlsOptions, HandshakeMismatch, Pem, ServerTls, ServerTlsOptions,
    StorePasswords, TlsError, parse_certificate, subject_text, test_handshake, unusable_authorities,
};
pub use web::{InvalidWebAddress, WebAddress};
#[doc(hidden)]
pub use {
    dial::UNRESOLVED,
    grpc_server::{HEADER_BYTES_MAX, StallHandler, StallVerdict},
    side_messages::{insert_messages, remove_messages},
    tls::{explain_tls_error, provider as tls_provider, shared_authorities},
    web::{InvalidProxyAddress, ProxyAddress, WebOptions},
};

use tokio::io::{AsyncRead, AsyncWrite};

/// The gRPC metadata with the IP address of the browser for which a node's console calls.
#[doc(hidden)]
pub const BROWSER_HOST: &str = "vltava-browser-host";

/// An ordered stream of bytes in both directions, like a TCP connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}
