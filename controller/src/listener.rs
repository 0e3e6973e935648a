//! The CONTROLLER listener: all services of a controller on one port, with reflection and the standard health
//! service.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tonic::server::NamedService;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tonic_health::ServingStatus;
use vltava_access::grpc::AuthenticationLayer;
use vltava_access::{Access, ListenerAccess};
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::v1::access_server::AccessServer;
use vltava_proto::v1::admin_server::AdminServer;
use vltava_proto::v1::controller_server::ControllerServer;
use vltava_proto::v1::diagnostics_server::DiagnosticsServer;
use vltava_proto::v1::raft_server::RaftServer;
use vltava_transport::{
    Connection, ConnectionLimits, LazyService, Listener, PeerInfo, PrefaceDeadline, WithEncodedMessages,
    client_log,
};

use crate::raft::network::{KEEPALIVE, MAX_MESSAGE_BYTES};
use crate::services::access::AccessService;
use crate::services::admin::AdminService;
use crate::services::controller::ControllerService;
use crate::services::diagnostics::DiagnosticsService;
use crate::services::raft::Server as RaftService;
use crate::state_machine::PublishedMetadata;

/// Streams that one connection may have open.
const STREAMS_MAX: u32 = 1_000;

/// Connections that may be open at once: brokers, other controllers, and people.
const CONNECTIONS_MAX: usize = 4_096;
/// The advice that is logged when the limit is reached.
const LIMIT_ADVICE: &str = "each broker and controller needs a few: see which address has many";
const KAFKA_CLIENT: &str = "controllers do not serve Kafka's protocol: use --bootstrap-server with a broker's \
    address instead of --bootstrap-controller";

/// A connection that can be aborted, so that a stream that a peer keeps open does not delay shutdown.
struct AbortableConnection {
    connection: Connection,
    preface: PrefaceDeadline,
    has_read: bool,
    disconnect: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl AbortableConnection {
    fn new(connection: Connection, mut disconnect: watch::Receiver<bool>) -> Self {
        let disconnect = async move {
            // A dropped sender means that the listener is gone, too.
            let _ = disconnect.wait_for(|disconnect| *disconnect).await;
        };
        Self {
            connection,
            preface: PrefaceDeadline::start(),
            has_read: false,
            disconnect: Box::pin(disconnect),
        }
    }

    fn poll_disconnect(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.disconnect.as_mut().poll(context) {
            Poll::Ready(()) => {
                self.disconnect = Box::pin(std::future::ready(()));
                Err(io::ErrorKind::ConnectionAborted.into())
            }
            Poll::Pending => Ok(()),
        }
    }
}

impl AsyncRead for AbortableConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_disconnect(context)?;
        let Self { connection, preface, has_read, .. } = &mut *self;
        let before = buffer.filled().len();
        let read = preface.poll_read(connection, context, buffer);
        // A Kafka request begins with the highest byte of its length, and HTTP/2 with a letter.
        if let Some(first) = buffer.filled().get(before)
            && !std::mem::replace(has_read, true)
            && *first == 0
        {
            client_log::refused(connection.connect_info().address(), &KAFKA_CLIENT);
        }
        read
    }
}

impl AsyncWrite for AbortableConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }
}

impl Connected for AbortableConnection {
    type ConnectInfo = PeerInfo;

    fn connect_info(&self) -> PeerInfo {
        self.connection.connect_info()
    }
}

/// Keeps the listener's access rules in line with the metadata. They lag slightly: long lists are sorted off
/// the runtime's workers, once for all changes that arrived meanwhile.
///
/// Call this after Raft has started: it has then replayed what it knows to be committed. If the metadata is
/// still empty, this is a new node, whose peers must get in to form the cluster.
pub(crate) async fn update_access(access: Arc<Access>, published: PublishedMetadata) {
    let mut offsets = published.offsets();
    let mut applied = None;
    loop {
        offsets.mark_unchanged();
        let image = published.image().access().clone();
        if !applied.as_ref().is_some_and(|applied| Arc::ptr_eq(applied, &image)) {
            applied = Some(image.clone());
            let access = access.clone();
            let result = vltava_threads::offload(move || access.apply_metadata(&image)).await;
            result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        }
        if offsets.changed().await.is_err() {
            return;
        }
    }
}

pub(crate) struct Services {
    pub raft: RaftService,
    pub controller: ControllerService,
    pub admin: AdminService,
    pub access: AccessService,
    pub diagnostics: DiagnosticsService,
}

fn name_of<S: NamedService>(_service: &S) -> &'static str {
    S::NAME
}

/// Serves the clients that `listener_access` admits, until `stop` completes.
pub(crate) async fn serve(
    services: Services,
    listener: Listener,
    listener_access: ListenerAccess,
    stop: impl Future<Output = ()>,
    disconnect: watch::Receiver<bool>,
) -> Result<(), tonic::transport::Error> {
    let raft = RaftServer::new(services.raft)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let controller = ControllerServer::new(services.controller)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let admin = AdminServer::new(services.admin)
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let access = AccessServer::new(services.access)
        .max_decoding_message_size(ADMIN_REQUEST_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let reflection = LazyService::new(|| {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(vltava_proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .build_v1()
            .expect("the descriptors are compiled into this binary")
    });
    let diagnostics = DiagnosticsServer::new(services.diagnostics);
    let (reporter, health) = tonic_health::server::health_reporter();
    for name in [
        name_of(&health),
        name_of(&reflection),
        name_of(&raft),
        name_of(&controller),
        name_of(&admin),
        name_of(&access),
        name_of(&diagnostics),
    ] {
        reporter.set_service_status(name, ServingStatus::Serving).await;
    }
    let incoming = listener
        .incoming(ConnectionLimits::new(CONNECTIONS_MAX).for_listener("CONTROLLER", LIMIT_ADVICE))
        .map(move |connection| Ok::<_, io::Error>(AbortableConnection::new(connection?, disconnect.clone())));
    Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_header_list_size(vltava_transport::HEADER_BYTES_MAX)
        .layer(AuthenticationLayer::new(listener_access))
        .add_service(health)
        .add_service(reflection)
        .add_service(raft)
        .add_service(WithEncodedMessages(controller))
        .add_service(admin)
        .add_service(access)
        .add_service(diagnostics)
        .serve_with_incoming_shutdown(incoming, stop)
        .await
}
