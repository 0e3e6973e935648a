//! A broker's state for unit tests, on a disk in memory and without listeners or a controller. [`lead`]
//! starts a shard.

#![allow(clippy::unwrap_used, reason = "only tests call these helpers")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tonic::service::{Interceptor, InterceptorLayer};
use vltava_access::ListenerAccess;
use vltava_access::grpc::ON_BEHALF;
use vltava_broker_core::channel::GRPC;
use vltava_broker_core::directories::{Directories, OpenInput};
use vltava_broker_core::metrics::traffic::TopicTraffic;
use vltava_broker_core::options::{BrokerOptions, GroupOptions, TransactionOptions};
use vltava_broker_core::shard::command::{Acks, AppendOrigin, Assign, Command, Produce};
use vltava_broker_core::shard::handle::{PartitionHandle, ShardHandle};
use vltava_broker_core::shard::shared::PartitionShared;
use vltava_broker_core::shard::worker::Worker;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{BrokerImage, BrokerState as BrokerStatus, Image, PartitionImage, record};
use vltava_model::batch::{Batch, BatchBuilder, Compression};
use vltava_model::configs::{ClusterConfig, TopicConfig};
use vltava_model::{
    BrokerEpoch, ClusterId, IncarnationId, Level, MetadataOffset, NodeId, PartitionIndex, TopicId,
    TopicPartition,
};
use vltava_storage::{FilePool, MemoryStorage};
use vltava_threads::{Notifier, queue};
use vltava_transport::Dialer;

/// The only log directory.
pub const DIR: &str = "/data";

pub const ME: NodeId = NodeId::new(1);

pub fn files(storage: &MemoryStorage) -> FilePool {
    FilePool::new(Arc::new(storage.clone()), 100, std::thread::sleep)
}

/// Opens the log directory.
pub fn open(storage: &MemoryStorage) -> Directories {
    open_in(storage, &[DIR])
}

pub fn open_in(storage: &MemoryStorage, paths: &[&str]) -> Directories {
    let paths: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
    let input = OpenInput {
        files: files(storage),
        paths: &paths,
        unmounted: &[],
        node: ME,
        cluster: Some(ClusterId::new(5)),
        journal_file_bytes: 1 << 16,
        min_free_bytes: 0,
        tail_bytes: 64 << 20,
        index_cache_bytes: 1 << 20,
        evicts_pages: true,
    };
    Directories::open(&input).unwrap()
}

pub fn options(storage: &MemoryStorage) -> BrokerOptions {
    BrokerOptions {
        control_runtime: None,
        node_id: ME,
        cluster_id: None,
        cluster_id_text: None,
        rack: None,
        files: files(storage),
        connections_max: 100,
        log_dirs: vec![DIR.into()],
        unmounted_dirs: Vec::new(),
        advertised: Vec::new(),
        client_grpc_listeners: Vec::new(),
        controllers: Vec::new(),
        shards: 1,
        shard_queue: 64,
        max_request_bytes: 16 << 20,
        queued_max_bytes: 64 << 20,
        connections_idle_max: Duration::from_secs(600),
        max_batch_bytes: 1 << 20,
        replica_window_bytes: 1 << 20,
        has_follower_reads: true,
        retention_interval: Duration::from_secs(300),
        scrubber_interval: Duration::from_secs(3600),
        tiering: None,
        cleaner_buffer_bytes: 1 << 20,
        topic_metrics_max: 10,
        fetch_max_bytes: 64 << 20,
        can_delete_topics: true,
        mirror_sources: None,
        min_free_bytes: 0,
        tail_bytes: 64 << 20,
        index_cache_bytes: 1 << 20,
        evicts_pages: true,
        shutdown_timeout: Duration::from_secs(1),
        groups: GroupOptions::default(),
        transactions: TransactionOptions::default(),
        static_configs: BTreeMap::new(),
        properties: Vec::new(),
        journal_file_bytes: 1 << 16,
        listener_access: ListenerAccess::open(GRPC),
        dialer: Dialer::default(),
        certificates: Arc::new(Vec::new),
        diagnostics: Arc::new(|part| part.as_str_name().to_owned()),
        fatal: Arc::new(|reason, what| panic!("{reason:?}: {what}")),
    }
}

/// The state of a broker that has just started. Needs a runtime.
pub fn state(storage: &MemoryStorage) -> Arc<BrokerState> {
    state_in(storage, &[DIR])
}

/// Like [`state`], with these log directories.
pub fn state_in(storage: &MemoryStorage, paths: &[&str]) -> Arc<BrokerState> {
    let directories = Arc::new(open_in(storage, paths));
    directories.replay_done();
    Arc::new(BrokerState::new(options(storage), directories).unwrap())
}

/// An image in which this broker is registered with the given epoch and state, or not registered.
pub fn registered(broker: Option<(u64, BrokerStatus)>) -> Image {
    let mut records = vec![record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST)];
    records.extend(broker.map(|(epoch, state)| {
        record::broker(&BrokerImage {
            node_id: ME,
            broker_epoch: BrokerEpoch::new(epoch),
            incarnation: IncarnationId::new(1),
            endpoints: Vec::new(),
            rack: None,
            directories: Vec::new(),
            state,
            stored_epochs: BTreeMap::new(),
            reverted_directories: Vec::new(),
        })
    }));
    let empty = Image::empty();
    empty.replayed(empty.offset(), &records).unwrap()
}

/// Makes a broker serve clients, regardless of its metadata.
pub fn serve_clients(state: &BrokerState) {
    let epoch = state.broker_epoch();
    state.admission.update(&registered(Some((epoch.get(), BrokerStatus::Active))), ME, epoch);
}

/// A layer for a controller's server that counts the requests which a broker forwards for its clients.
pub fn count_forwarded(counter: &Arc<AtomicUsize>) -> InterceptorLayer<impl Interceptor + Clone + use<>> {
    let counter = counter.clone();
    InterceptorLayer::new(move |request: tonic::Request<()>| {
        counter.fetch_add(request.metadata().contains_key(ON_BEHALF).into(), Ordering::Relaxed);
        Ok(request)
    })
}

/// A partition with one replica, here.
pub fn single_replica() -> PartitionImage {
    PartitionImage {
        replicas: vec![ME],
        isr: vec![ME],
        leader: Some(ME),
        directories: vec![None],
        ..PartitionImage::default()
    }
}

/// A broker with a single, internal topic, whose only partition it leads. Needs a runtime.
pub async fn lead_internal(storage: &MemoryStorage, topic: &str) -> (Arc<BrokerState>, PartitionHandle) {
    let state = state(storage);
    let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
    let mut image = Image::empty();
    let records = [
        record::cluster(ClusterId::new(5)),
        record::level(Level::HIGHEST),
        record::partition(partition, &single_replica()),
        record::topic_of_kind(partition.topic, topic, true),
    ];
    image.apply(MetadataOffset::ZERO, &records).unwrap();
    state.image.store(Arc::new(image));
    let handle = lead(&state, partition, topic).await;
    (state, handle)
}

/// Has the broker lead a partition that is [`single_replica`], on a shard that runs until [`Command::Close`].
pub async fn lead(state: &Arc<BrokerState>, partition: TopicPartition, topic: &str) -> PartitionHandle {
    let notifier = Notifier::new();
    let (sender, commands) = queue::bounded(&notifier, 64);
    let (proposals, proposed) = tokio::sync::mpsc::unbounded_channel();
    let shard = ShardHandle::new(sender);
    let worker = Worker::new(state.clone(), shard.clone(), proposals, (notifier, commands), Instant::now());
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let _entered = runtime.enter();
        let _proposed = proposed;
        worker.run();
    });
    let shared =
        Arc::new(PartitionShared::new(partition, TopicTraffic::new(topic.into()), Box::new(|_, _, _, _| ())));
    let assign = Assign {
        is_internal: false,
        tier: None,
        truncations: Vec::new(),
        partition,
        topic_name: topic.into(),
        image: Arc::new(single_replica()),
        eligible: Vec::new(),
        racks: Default::default(),
        leaving: Vec::new(),
        config: Arc::new(TopicConfig { min_insync_replicas: 1, ..TopicConfig::default() }),
        cluster: ClusterConfig::default(),
        level: vltava_model::Level::HIGHEST,
        shared: shared.clone(),
        directory: state.directories.place(partition, None),
    };
    let (done, assigned) = tokio::sync::oneshot::channel();
    shard.send_waiting(Command::Assign { partitions: vec![assign], done }).await;
    let _ = assigned.await;
    let handle = PartitionHandle::new(shared, shard);
    let mut partitions = (*state.partitions()).clone();
    partitions.insert(partition, handle.clone());
    state.partitions.store(Arc::new(partitions));
    handle
}

/// Appends one batch with these values as a client, and returns its size in bytes.
pub async fn produce(handle: &PartitionHandle, values: &[&[u8]]) -> usize {
    let mut builder = BatchBuilder::new(Compression::None);
    for value in values {
        builder.append(1_000, None, Some(value), &[]).unwrap();
    }
    let batch = builder.build_batch();
    let length = batch.bytes().len();
    append(handle, batch, AppendOrigin::plain()).await;
    length
}

/// Appends a batch, and waits until it is committed.
pub async fn append(handle: &PartitionHandle, batch: Batch, origin: AppendOrigin) {
    let (reply, answer) = tokio::sync::oneshot::channel();
    let request = Produce {
        partition: handle.partition(),
        batch,
        acks: Acks::All,
        deadline: Instant::now() + Duration::from_secs(20),
        expected_epoch: None,
        origin,
        timer: vltava_broker_core::slow_writes::WriteTimer::unreported(),
        reply,
    };
    handle.send_waiting(Command::Produce(Box::new(request))).await;
    answer.await.unwrap().unwrap();
}
