//! Subscribes to metadata changes at one broker, so that the client's metadata stay current, and with them
//! its certificate or token.
//!
//! Without it a client would refresh its metadata only after an error. If all other brokers had moved by
//! then, it would have no valid address left.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::MetadataRequest;
use vltava_proto::v1::log_client::LogClient;

use super::{Client, ClientInner};
use crate::backoff::Backoff;
use crate::channel::SecuredChannel;
use crate::security::Security;

/// Short-lived clients need no watcher.
const START_DELAY: Duration = Duration::from_secs(1);

/// Timeout for a broker's first response.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long one broker is watched: one that is cut off from the controllers reports no changes.
const ROTATION_INTERVAL: Duration = Duration::from_secs(60);

/// The background task; aborted on drop.
#[derive(Default)]
pub(crate) struct MetadataWatcher(Option<AbortHandle>);

impl MetadataWatcher {
    /// Starts the task unless it is running. Its previous runtime may have shut down.
    pub(crate) fn ensure_running(&mut self, client: Weak<ClientInner>) {
        if self.0.as_ref().is_none_or(AbortHandle::is_finished) {
            self.0 = Some(tokio::spawn(watch(client)).abort_handle());
        }
    }
}

impl Drop for MetadataWatcher {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// The topics whose changes are watched, in addition to the brokers.
#[derive(Default)]
pub(crate) struct WatchedTopics {
    topics: Mutex<Vec<(String, Weak<()>)>>,
    added: Arc<Notify>,
}

/// Keeps a topic watched until it is dropped.
pub(crate) struct TopicWatch(#[expect(dead_code, reason = "held for its weak references")] Arc<()>);

impl WatchedTopics {
    pub(crate) fn add(&self, topic: &str) -> TopicWatch {
        let holder = Arc::new(());
        let mut topics = self.topics.locked();
        topics.push((topic.to_owned(), Arc::downgrade(&holder)));
        drop(topics);
        self.added.notify_one();
        TopicWatch(holder)
    }

    fn topics(&self) -> BTreeSet<String> {
        let mut topics = self.topics.locked();
        topics.retain(|(_, holder)| holder.strong_count() > 0);
        topics.iter().map(|(topic, _)| topic.clone()).collect()
    }
}

async fn watch(client: Weak<ClientInner>) {
    tokio::time::sleep(START_DELAY).await;
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        let Some(inner) = client.upgrade() else { return };
        let topics = inner.watched_topics.topics();
        let added = inner.watched_topics.added.clone();
        refresh(inner.security.clone()).await;
        for broker in Client::from(inner).rotated_log_clients() {
            let has_received = tokio::select! {
                has_received = watch_broker(&client, broker, &topics) => has_received,
                () = added.notified() => true,
            };
            if has_received {
                backoff.reset();
                break;
            }
        }
        backoff.wait().await;
    }
}

/// Reloads certificates and credentials whose files have changed: they are rotated before they expire.
async fn refresh(security: Security) {
    if security.has_files()
        && let Ok(Err(error)) = tokio::task::spawn_blocking(move || security.refresh()).await
    {
        tracing::warn!(%error, "the client's certificates or credentials can't be reloaded");
    }
}

/// Applies one broker's updates for up to [`ROTATION_INTERVAL`]. Returns whether it sent any.
async fn watch_broker(
    client: &Weak<ClientInner>,
    mut broker: LogClient<SecuredChannel>,
    topics: &BTreeSet<String>,
) -> bool {
    let request =
        MetadataRequest { topics: topics.iter().cloned().collect(), brokers_only: topics.is_empty() };
    let open_deadline = Instant::now() + OPEN_TIMEOUT;
    let Ok(Ok(updates)) = tokio::time::timeout_at(open_deadline, broker.watch_metadata(request)).await else {
        return false;
    };
    let mut updates = updates.into_inner();
    let mut until = open_deadline;
    let mut has_received = false;
    while let Ok(Ok(Some(update))) = tokio::time::timeout_at(until, updates.message()).await {
        let Some(inner) = client.upgrade() else { break };
        Client::from(inner).update_metadata(&update);
        if !has_received {
            (has_received, until) = (true, Instant::now() + ROTATION_INTERVAL);
        }
    }
    has_received
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::MetadataResponse;

    use super::*;
    use crate::ClientOptions;

    #[tokio::test]
    async fn a_long_lived_client_reloads_its_token() {
        let directory = tempfile::tempdir().unwrap();
        let token = directory.path().join("token");
        std::fs::write(&token, "first").unwrap();
        let text = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:token";
        let security = Security::from_properties(text, directory.path()).unwrap();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let servers = vec![silent.local_addr().unwrap().to_string()];
        let options = ClientOptions { servers, request_timeout: Duration::from_secs(1) };
        let client = Client::secured(options, security.clone()).unwrap();
        std::fs::write(&token, "second").unwrap();
        client.update_metadata(&MetadataResponse::default());
        let sent = async || security.credentials.authorization().await.unwrap().header;
        assert_eq!(sent().await, "Bearer first");
        let until = Instant::now() + Duration::from_secs(20);
        while sent().await != "Bearer second" {
            assert!(Instant::now() < until, "it still sends the old one");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
