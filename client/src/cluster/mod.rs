//! One client's view of the cluster: known brokers and topics, and a connection to each broker.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, NodeId, TopicId};
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{MetadataResponse, TopicMetadata};

use self::local_partitions::LocalPartitions;
use self::metadata_watcher::{MetadataWatcher, TopicWatch, WatchedTopics};
use crate::channel::{self, MAX_MESSAGE_BYTES, SecuredChannel};
use crate::error::ClientError;
use crate::leader_timeout;
use crate::metadata_cache::{CachedTopic, MetadataCache};
use crate::security::{self, Security};
use crate::streams::{ConnectionPool, StreamSlot};
use crate::topic_id_guard::TopicIdGuard;
use crate::waits::{Wait, WaitRegistry, Waiting};

mod coalescer;
mod leaders;
mod local_partitions;
mod lookup;
mod metadata_request;
pub(crate) mod metadata_watcher;
mod silent_servers;

use coalescer::RequestCoalescer;
pub use leaders::Leader;
use silent_servers::SilentServers;

/// Connection settings of a [`Client`].
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Bootstrap servers as `HOST:PORT`; the other brokers are discovered from them.
    pub servers: Vec<String>,
    /// How long one request may take.
    pub request_timeout: Duration,
}

/// Connections to one cluster and its cached metadata. Clones share them.
#[derive(Clone)]
pub struct Client {
    inner: Arc<ClientInner>,
    /// For rack-aware producers. It is kept here because each transaction has a new producer.
    pub(crate) local_partitions: Arc<LocalPartitions>,
    rack: Option<Arc<str>>,
}

pub(crate) struct ClientInner {
    options: ClientOptions,
    pub(crate) security: Security,
    cache: Mutex<MetadataCache>,
    /// Counts deletions and recreations of cached topics.
    topic_changes: AtomicU64,
    /// Rotates the broker that is tried first.
    turn: AtomicUsize,
    coalescer: RequestCoalescer,
    silent_servers: SilentServers,
    watcher: Mutex<MetadataWatcher>,
    pub(crate) watched_topics: WatchedTopics,
    /// Notified whenever topic metadata are updated.
    updates: watch::Sender<()>,
    waits: Arc<WaitRegistry>,
}

impl From<Arc<ClientInner>> for Client {
    fn from(inner: Arc<ClientInner>) -> Self {
        Self { inner, local_partitions: Arc::default(), rack: None }
    }
}

impl Client {
    /// Creates a client from comma-separated bootstrap `servers`, each the `HOST:PORT` of a gRPC listener.
    ///
    /// The client connects on its first request, so success does not mean that the cluster is reachable. Its
    /// request timeout is 30 seconds. For TLS and authentication, use [`Self::secured`].
    ///
    /// # Errors
    /// Fails if there is no address, or if an address is invalid.
    ///
    /// # Panics
    /// Panics if it is called outside a tokio runtime.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::Client;
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = Client::connect("broker-1:7092,broker-2:7092")?;
    /// println!("{} partitions", client.topic("orders").await?.partitions.len());
    /// # Ok(())
    /// # }
    /// ```
    pub fn connect(servers: &str) -> Result<Self, ClientError> {
        let servers: Vec<String> =
            servers.split(',').map(|s| s.trim().to_owned()).filter(|s| !s.is_empty()).collect();
        Self::with(ClientOptions { servers, request_timeout: Duration::from_secs(30) })
    }

    /// A client with explicit options, without TLS or credentials.
    ///
    /// # Errors
    /// When there is no address, or one is invalid.
    pub fn with(options: ClientOptions) -> Result<Self, ClientError> {
        Self::secured(options, Security::default())
    }

    /// A client with TLS, credentials or both.
    ///
    /// # Errors
    /// When there is no address, or one is invalid. Authentication errors appear with the first request.
    pub fn secured(options: ClientOptions, security: Security) -> Result<Self, ClientError> {
        if options.servers.is_empty() {
            return Err(ClientError::new(ErrorCode::InvalidRequest, "name at least one server as HOST:PORT"));
        }
        for server in &options.servers {
            channel::lazy(server, &security.dialer, "")?;
        }
        let inner = ClientInner {
            options,
            security,
            cache: Mutex::default(),
            topic_changes: AtomicU64::new(0),
            turn: AtomicUsize::new(0),
            coalescer: RequestCoalescer::default(),
            silent_servers: SilentServers::default(),
            watcher: Mutex::default(),
            watched_topics: WatchedTopics::default(),
            updates: watch::Sender::new(()),
            waits: Arc::default(),
        };
        Ok(Arc::new(inner).into())
    }

    /// Sets `client.rack`: the `broker.rack` of the brokers that are closest to this process. Consumers that are
    /// created from the result read from an in-sync replica in that rack, or from the leader if there is none.
    /// An empty name means no rack.
    #[must_use]
    pub fn with_rack(self, rack: &str) -> Self {
        Self { rack: (!rack.is_empty()).then(|| rack.into()), local_partitions: Arc::default(), ..self }
    }

    /// `client.rack`, if it is set.
    pub fn rack(&self) -> Option<&str> {
        self.rack.as_deref()
    }

    fn cache(&self) -> MutexGuard<'_, MetadataCache> {
        self.inner.cache.locked()
    }

    /// Counts deletions and recreations of cached topics. When it changes, each [`TopicIdGuard`] must be
    /// checked again.
    pub(crate) fn topic_changes(&self) -> u64 {
        self.inner.topic_changes.load(Ordering::Acquire)
    }

    /// A guard for the cached topic of this name.
    pub(crate) fn cached_guard(&self, name: &str) -> Option<TopicIdGuard> {
        let cache = self.cache();
        let topic = cache.topics.get(name)?;
        let id = TopicId::from_slice(&topic.metadata.topic_id)?;
        Some(TopicIdGuard::new(name, id, topic.seen_at))
    }

    /// The topic's `max.message.bytes`, if it is cached.
    pub(crate) fn batch_limit(&self, guard: &TopicIdGuard) -> Option<usize> {
        let cache = self.cache();
        let topic = cache.topics.get(guard.name()).filter(|topic| guard.matches(&topic.metadata))?;
        usize::try_from(topic.metadata.max_message_bytes?).ok()
    }

    /// Applies an admin call's result to the cache: from `metadata_offset` on, the name has this topic id, or
    /// none.
    pub(crate) fn note_topic_change(&self, name: &str, topic_id: Option<&[u8]>, metadata_offset: u64) {
        let mut cache = self.cache();
        cache.metadata_offset = cache.metadata_offset.max(metadata_offset);
        let old = |cached: &CachedTopic| {
            cached.seen_at < metadata_offset
                && topic_id.is_none_or(|topic_id| cached.metadata.topic_id != topic_id)
        };
        if cache.topics.get(name).is_some_and(old) {
            cache.topics.remove(name);
            self.inner.topic_changes.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// The longest pending operation of this client and its producers, consumers and admin clients, for
    /// progress messages.
    pub fn waiting(&self) -> Option<Waiting> {
        self.inner.waits.longest()
    }

    /// Registers an operation of the caller's own with [`Self::waiting`], until the result is dropped.
    pub fn wait_for(&self, what: impl Into<String>) -> Wait {
        self.inner.waits.begin(what)
    }

    /// How long one request may take.
    pub fn request_timeout(&self) -> Duration {
        self.inner.options.request_timeout
    }

    /// The shared channel to an address. It uses this client's TLS settings, but sends no password or token:
    /// the caller has to set the `authorization` header.
    ///
    /// # Errors
    /// When the address is invalid.
    pub fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        let mut cache = self.cache();
        Ok(self.connections(&mut cache, address)?.first().clone())
    }

    fn connections<'a>(
        &self,
        cache: &'a mut MetadataCache,
        address: &str,
    ) -> Result<&'a mut ConnectionPool, ClientError> {
        if !cache.channels.contains_key(address) {
            cache.channels.insert(address.to_owned(), ConnectionPool::new(self.open(address)?));
        }
        Ok(cache.channels.get_mut(address).expect("the entry was just inserted"))
    }

    /// Opens another channel. Its errors distinguish advertised addresses from bootstrap servers.
    fn open(&self, address: &str) -> Result<Channel, ClientError> {
        let is_configured = self.inner.options.servers.iter().any(|server| server == address);
        let origin = if is_configured { "" } else { channel::ADVERTISED };
        channel::lazy(address, &self.inner.security.dialer, origin)
    }

    /// As [`Self::channel`], with this client's credentials.
    pub(crate) fn secured_channel(&self, address: &str) -> Result<SecuredChannel, ClientError> {
        Ok(self.with_credentials(self.channel(address)?))
    }

    fn with_credentials(&self, channel: Channel) -> SecuredChannel {
        SecuredChannel { channel, credentials: self.inner.security.credentials.clone() }
    }

    /// The error of a call to `address` if the cause is the login, a certificate or a TLS mismatch.
    pub(crate) async fn security_error(&self, address: &str, status: &Status) -> Option<ClientError> {
        let is_new = self.cache().brokers.is_empty();
        security::diagnose(&self.inner.security, address, status, is_new).await
    }

    /// Addresses for requests that any broker serves: the bootstrap servers, which may be the only valid ones
    /// after all brokers have moved, then the cached brokers. Those that were recently unresponsive come last.
    pub fn addresses(&self) -> Vec<String> {
        let cache = self.cache();
        let mut addresses = self.inner.options.servers.clone();
        addresses.extend(cache.brokers.values().filter(|a| !self.inner.options.servers.contains(a)).cloned());
        self.inner.silent_servers.demote(&mut addresses);
        addresses
    }

    /// Whether the cluster has responded with its brokers.
    pub(crate) fn knows_brokers(&self) -> bool {
        !self.cache().brokers.is_empty()
    }

    pub(crate) fn brokers_in_rack(&self, rack: &str) -> Vec<NodeId> {
        self.cache().racks.iter().filter(|(_, known)| *known == rack).map(|(node, _)| *node).collect()
    }

    /// A broker's `HOST:PORT`, from the metadata cache.
    pub fn broker_address(&self, node: NodeId) -> Option<String> {
        self.cache().brokers.get(&node).cloned()
    }

    /// A raw client of the `Log` service at an address. Like [`Self::channel`], it sends no credentials.
    ///
    /// # Errors
    /// When the address is invalid.
    pub fn log(&self, address: &str) -> Result<LogClient<Channel>, ClientError> {
        Ok(LogClient::new(self.channel(address)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// As [`Self::log`], with this client's credentials.
    pub(crate) fn secured_log(&self, address: &str) -> Result<LogClient<SecuredChannel>, ClientError> {
        Ok(log_client(self.secured_channel(address)?))
    }

    /// As [`Self::secured_log`], for one long-lived stream. Keep the slot as long as the stream.
    pub(crate) fn secured_stream(
        &self,
        address: &str,
    ) -> Result<(LogClient<SecuredChannel>, StreamSlot), ClientError> {
        let (channel, slot) = self.stream_channel(address)?;
        Ok((log_client(channel), slot))
    }

    /// The same for a stream of any service.
    pub(crate) fn stream_channel(&self, address: &str) -> Result<(SecuredChannel, StreamSlot), ClientError> {
        let mut cache = self.cache();
        let (channel, slot) = self.connections(&mut cache, address)?.reserve_slot(|| self.open(address))?;
        Ok((self.with_credentials(channel), slot))
    }

    /// Updates the cache from a response, and starts the metadata watcher unless it runs.
    pub(crate) fn update_metadata(&self, response: &MetadataResponse) {
        let mut cache = self.cache();
        if cache.update(response) {
            self.inner.topic_changes.fetch_add(1, Ordering::AcqRel);
        }
        cache.prune_channels(&self.inner.options.servers);
        drop(cache);
        if !response.topics.is_empty() {
            self.inner.updates.send_replace(());
        }
        let mut watcher = self.inner.watcher.locked();
        watcher.ensure_running(Arc::downgrade(&self.inner));
    }

    pub(crate) fn metadata_updates(&self) -> watch::Receiver<()> {
        self.inner.updates.subscribe()
    }

    /// Subscribes to a topic's metadata changes until the result is dropped.
    pub(crate) fn watch_topic(&self, topic: &str) -> TopicWatch {
        self.inner.watched_topics.add(topic)
    }

    pub(crate) fn cached_topic(&self, name: &str) -> Option<(TopicIdGuard, Arc<TopicMetadata>)> {
        let guard = self.cached_guard(name)?;
        let metadata = self.cache().topics.get(name)?.metadata.clone();
        guard.matches(&metadata).then_some((guard, metadata))
    }

    /// Clients of all brokers, starting with another one each time.
    pub(crate) fn rotated_log_clients(&self) -> Vec<LogClient<SecuredChannel>> {
        let addresses = self.addresses();
        let all = leader_timeout::other_brokers(&addresses, None, self.next_turn(), addresses.len());
        all.iter().filter_map(|address| self.secured_log(address).ok()).collect()
    }

    fn next_turn(&self) -> usize {
        self.inner.turn.fetch_add(1, Ordering::Relaxed)
    }
}

fn log_client(channel: SecuredChannel) -> LogClient<SecuredChannel> {
    LogClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn admin_results_update_the_cache_at_once() {
        let client = Client::connect("127.0.0.1:1").unwrap();
        let named =
            TopicMetadata { name: "t".into(), topic_id: vec![1; 16].into(), ..TopicMetadata::default() };
        client.cache().update_topic(&named, 10);
        client.note_topic_change("t", Some(&[1; 16]), 10);
        assert!(client.cached_guard("t").is_some(), "it is the one that was created");
        let before = client.topic_changes();
        client.note_topic_change("t", None, 12);
        assert!(client.cached_guard("t").is_none());
        assert_ne!(client.topic_changes(), before);
        assert_eq!(client.cache().metadata_offset, 12, "older responses are ignored");
    }
}
