//! Opens a node's listeners, and runs those that serve HTTP.

use std::io;

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use vltava_node::bind::{self, BindError};
use vltava_node::config::{Address, Config, ListenerName};
use vltava_transport::Listener;

/// Opens a listener of the config. With port 0, the config gets the port that the system has chosen.
pub async fn open(config: &mut Config, name: &ListenerName) -> Result<Option<TcpListener>, BindError> {
    let Some(asked) = config.listeners.get(name).cloned() else {
        return Ok(None);
    };
    let listener = bind::bind(name, &asked).await?;
    let bound = bind::bound_address(&asked, &listener);
    let advertised = config.advertised.get(name).filter(|address| address.port == 0);
    if let Some(host) = advertised.map(|address| address.host.clone()) {
        config.advertised.set(name.clone(), Address::new(host, bound.port));
    }
    config.listeners.set(name.clone(), bound);
    Ok(Some(listener))
}

/// Like [`open`], for a listener that may be one of the config's `loopback_listeners`.
pub async fn open_with_loopback(
    config: &mut Config,
    name: &ListenerName,
) -> Result<Option<Listener>, BindError> {
    Ok(match open(config, name).await? {
        Some(listener) if config.loopback_listeners.contains(name) => {
            Some(bind::with_loopback(listener).await)
        }
        listener => listener.map(Listener::from),
    })
}

pub struct HttpServer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl HttpServer {
    /// `serve` gets a future that completes when the server is to stop.
    pub fn spawn<F>(name: ListenerName, serve: impl FnOnce(BoxFuture<'static, ()>) -> F) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (stop, stopped) = oneshot::channel();
        // A dropped sender also means stop.
        let serving = serve(Box::pin(async { _ = stopped.await }));
        let task = tokio::spawn(async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "the {name} listener failed");
            }
        });
        Self { stop, task }
    }

    pub async fn close(self) {
        let _ = self.stop.send(());
        let _ = self.task.await;
    }
}
