//! Subscribes to metadata changes at one broker, so that the client's metadata stay current, and with them its certificate or token.
//!
//! Without it a client would refresh its metadata only after an error. If all other brokers had moved by then, it would have no valid
//! address left.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_proto::v1::MetadataRequest;
use vltava_proto::v1::log_client::LogClient;

use crate::backoff::Backoff;
use crate::channel::SecuredChannel;
use crate::cluster::{Client, Inner};
use crate::security::Security;

/// A client that lives no longer than this needs nothing fresh.
const SOON: Duration = Duration::from_secs(1);

/// How long a broker may take to begin.
const BEGIN: Duration = Duration::from_secs(2);

/// How long one broker is listened to: one that is cut off from the controllers tells of no change.
const TURN: Duration = Duration::from_secs(60);

/// The task that listens; it ends when this is dropped.
#[derive(Default)]
pub(crate) struct Listener(Option<AbortHandle>);

impl Listener {
    /// Begins, unless it runs. The runtime in which it ran may have ended.
    pub(crate) fn keep(&mut self, client: Weak<Inner>) {
        if self.0.as_ref().is_none_or(AbortHandle::is_finished) {
            self.0 = Some(tokio::spawn(listen(client)).abort_handle());
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// Topics of which changes are to be told, too.
#[derive(Default)]
pub(crate) struct Interests {
    topics: Mutex<Vec<(String, Weak<()>)>>,
    more: Arc<Notify>,
}

/// Keeps a topic among them.
pub(crate) struct Interest(#[expect(dead_code, reason = "held for its weak references")] Arc<()>);

impl Interests {
    pub(crate) fn add(&self, topic: &str) -> Interest {
        let holder = Arc::new(());
        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        topics.push((topic.to_owned(), Arc::downgrade(&holder)));
        drop(topics);
        self.more.notify_one();
        Interest(holder)
    }

    fn topics(&self) -> BTreeSet<String> {
        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        topics.retain(|(_, holder)| holder.strong_count() > 0);
        topics.iter().map(|(topic, _)| topic.clone()).collect()
    }
}

async fn listen(client: Weak<Inner>) {
    tokio::time::sleep(SOON).await;
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        let Some(inner) = client.upgrade() else { return };
        let (topics, more) = (inner.interests.topics(), inner.interests.more.clone());
        refresh(inner.security.clone()).await;
        for broker in Client::from(inner).in_turn() {
            let told = tokio::select! {
                told = listen_to(&client, broker, &topics) => told,
                () = more.notified() => true,
            };
            if told {
                backoff.reset();
                break;
            }
        }
        backoff.wait().await;
    }
}

/// Reads certificates and tokens again whose files have changed: new ones are put there before the old ones end.
async fn refresh(security: Security) {
    if security.has_files()
        && let Ok(Err(error)) = tokio::task::spawn_blocking(move || security.refresh()).await
    {
        tracing::warn!(%error, "what this client logs in with can't be read again");
    }
}

/// Learns what one broker tells, for as long as its turn lasts; whether it told anything.
async fn listen_to(
    client: &Weak<Inner>,
    mut broker: LogClient<SecuredChannel>,
    topics: &BTreeSet<String>,
) -> bool {
    let request =
        MetadataRequest { topics: topics.iter().cloned().collect(), brokers_only: topics.is_empty() };
    let begin_by = Instant::now() + BEGIN;
    let Ok(Ok(answers)) = tokio::time::timeout_at(begin_by, broker.watch_metadata(request)).await else {
        return false;
    };
    let (mut answers, mut until, mut told) = (answers.into_inner(), begin_by, false);
    while let Ok(Ok(Some(answer))) = tokio::time::timeout_at(until, answers.message()).await {
        let Some(inner) = client.upgrade() else { break };
        Client::from(inner).learn(&answer);
        if !told {
            (told, until) = (true, Instant::now() + TURN);
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use tonic::Request;
    use tonic::service::Interceptor;
    use vltava_proto::v1::MetadataResponse;

    use super::*;
    use crate::ClientOptions;

    #[tokio::test]
    async fn a_client_that_lives_on_takes_a_new_token_by_itself() {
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
        client.learn(&MetadataResponse::default());
        let sent = || {
            let request = security.credentials.clone().call(Request::new(())).unwrap();
            request.metadata().get("authorization").unwrap().to_str().unwrap().to_owned()
        };
        assert_eq!(sent(), "Bearer first");
        let until = Instant::now() + Duration::from_secs(20);
        while sent() != "Bearer second" {
            assert!(Instant::now() < until, "it still sends the old one");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
