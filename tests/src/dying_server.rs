//! A gRPC proxy that looks like a node that dies at a chosen call: the cluster executes the call, but the client gets no
//! response, loses its connections, and can't connect again.

use std::future::poll_fn;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::extract::Request;
use tokio::sync::Notify;
use tonic::codegen::Service;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};

pub struct DyingServer {
    pub address: String,
    trigger: Arc<Trigger>,
}

struct Trigger {
    path_suffix: String,
    fatal_call: usize,
    calls: AtomicUsize,
    death: Notify,
}

impl DyingServer {
    /// Forwards to a local gRPC port until the call number `fatal_call` of `method`, counted from 1.
    pub fn start(port: u16, method: &str, fatal_call: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        listener.set_nonblocking(true).expect("it is a socket");
        let address = listener.local_addr().expect("it is bound").to_string();
        let path_suffix = format!("/{method}");
        let trigger =
            Arc::new(Trigger { path_suffix, fatal_call, calls: AtomicUsize::new(0), death: Notify::new() });
        let serving = serve(listener, port, trigger.clone());
        // Dropping the runtime closes all connections at once.
        std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("it starts")
                .block_on(serving);
        });
        Self { address, trigger }
    }

    pub fn has_died(&self) -> bool {
        self.trigger.calls.load(Ordering::Acquire) >= self.trigger.fatal_call
    }
}

impl Drop for DyingServer {
    fn drop(&mut self) {
        self.trigger.death.notify_one();
    }
}

async fn serve(listener: TcpListener, port: u16, trigger: Arc<Trigger>) {
    let mut node =
        Endpoint::from_shared(format!("http://127.0.0.1:{port}")).expect("it is a URL").connect_lazy();
    let shared = trigger.clone();
    let forward = move |request: Request| async move {
        let is_fatal = request.uri().path().ends_with(&shared.path_suffix)
            && shared.calls.fetch_add(1, Ordering::AcqRel) + 1 == shared.fatal_call;
        poll_fn(|context| node.poll_ready(context)).await.expect("the channel is open");
        let response = node.call(request.map(tonic::body::Body::new)).await.expect("the node responds");
        if is_fatal {
            shared.death.notify_one();
            std::future::pending::<()>().await;
        }
        response
    };
    let incoming =
        TcpIncoming::from(tokio::net::TcpListener::from_std(listener).expect("a runtime is entered"));
    let server = Server::builder().add_routes(Router::new().fallback(forward).into());
    tokio::select! {
        served = server.serve_with_incoming(incoming.with_nodelay(Some(true))) => served.expect("it serves"),
        () = trigger.death.notified() => {}
    }
}
