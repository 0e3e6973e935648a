//! Converts the config file to the options of controller and broker.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tokio::net::TcpListener;
use vltava_access::Access;
use vltava_broker::{AdvertisedEndpoint, BrokerOptions, FatalReason, GroupOptions, TransactionOptions};
use vltava_broker_core::options::MirrorSources;
use vltava_controller::decide::{self, upgrade_data::DataUpgrade};
use vltava_controller::{ConfiguredVoter, ControllerOptions, ControllerSettings, FatalHook, Listen};
use vltava_model::batch::MAX_BATCH_BYTES;
use vltava_node::config::{
    Address, BrokerConfig, Config, ControllerConfig, LimitsConfig, Listener, ListenerName, MetadataEngine,
    StorageConfig,
};
use vltava_node::fatal::{Fatal, FatalHandler};
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_raft_store::LogEngine;
use vltava_storage::{FilePool, Storage};

use super::health_report;
use super::security::Security;

/// `access` checks the permissions of the controller's clients.
pub fn controller(
    config: &Config,
    security: &Security,
    access: &Arc<Access>,
    storage: Arc<dyn Storage>,
    listener: TcpListener,
    diagnostics: &DiagnosticsHook,
    fatal: &FatalHandler,
) -> io::Result<ControllerOptions> {
    let exit_with = |reason| -> FatalHook {
        let fatal = fatal.clone();
        Arc::new(move |why| fatal.die(reason, why))
    };
    Ok(ControllerOptions {
        node_id: config.node_id,
        storage,
        directory: config.storage.metadata_dir.clone(),
        log_engine: config.storage.metadata_engine.map(|engine| match engine {
            MetadataEngine::Wal => LogEngine::Wal,
            MetadataEngine::Sled => LogEngine::Sled,
        }),
        cluster_id: config.cluster_id,
        voters: config
            .voters
            .iter()
            .map(|voter| ConfiguredVoter { node: voter.id, address: voter.address.to_string() })
            .collect(),
        listen: Listen::Other(
            listener.local_addr()?,
            security.certificates.secure(&ListenerName::Controller, listener),
        ),
        advertised: config
            .advertised
            .get(&ListenerName::Controller)
            .map(Address::to_string)
            .unwrap_or_default(),
        settings: settings(config),
        listener_access: security.listener_access(&ListenerName::Controller, access),
        dialer: security.certificates.dialer(),
        diagnostics: diagnostics.clone(),
        first_user: security.first_user(),
        condition: Some(health_report::hook(
            security.certificates.clone(),
            config.storage.metadata_dir.clone(),
            config.rack.clone(),
        )),
        fatal: exit_with(Fatal::Controller),
        on_duplicate: exit_with(Fatal::DuplicateNode),
    })
}

fn settings(config: &Config) -> ControllerSettings {
    let ControllerConfig {
        election_timeout,
        heartbeat_interval,
        request_timeout,
        changes_between_snapshots,
        feed_bytes,
    } = config.controller;
    ControllerSettings {
        heartbeat_interval,
        election_timeout,
        request_timeout,
        records_between_snapshots: changes_between_snapshots,
        // Followers that lag less than this need no snapshot.
        entries_kept: changes_between_snapshots / 2,
        feed_bytes: usize::try_from(feed_bytes).unwrap_or(usize::MAX),
        data_upgrade: DataUpgrade {
            has_consent: config.may_upgrade_data,
            has_all_nodes: config.has_all_nodes,
            deleting_variables: config.deleting_variables(),
        },
        decisions: decide::Settings {
            file: config.shared.clone(),
            can_delete_topics: config.can_delete_topics,
            ..decide::Settings::default()
        },
        ..ControllerSettings::default()
    }
}

/// `access` checks the permissions of the broker's clients.
pub fn broker(
    config: &Config,
    security: &Security,
    access: &Arc<Access>,
    files: FilePool,
    connections_max: usize,
    diagnostics: &DiagnosticsHook,
    fatal: &FatalHandler,
) -> BrokerOptions {
    let fatal = fatal.clone();
    // Without `..`, so that a new option does not compile until it is used here.
    let StorageConfig {
        log_dirs,
        journal_file_bytes,
        retention_check_interval,
        scrubber_interval,
        index_cache_bytes,
        evicts_pages,
        cleaner_buffer_bytes,
        free_bytes_min,
        mirror_sources_dir,
        // Checked before the start.
        mount_points: _,
        // Used by the controller.
        metadata_dir: _,
        metadata_engine: _,
    } = &config.storage;
    let BrokerConfig { controlled_shutdown_timeout, replica_fetch_response_max_bytes, has_follower_reads } =
        &config.broker;
    let LimitsConfig {
        io_threads,
        queued_max_requests,
        queued_max_bytes,
        request_max_bytes,
        connections_idle_max,
        topic_metrics_max,
        fetch_max_bytes,
        tail_bytes,
        // Used for the runtime in `server/mod.rs`.
        network_threads: _,
        // Used to divide the file descriptors.
        connections_max: _,
    } = &config.limits;
    BrokerOptions {
        control_runtime: None,
        node_id: config.node_id,
        cluster_id: config.cluster_id,
        cluster_id_text: config.cluster_id_text.clone(),
        rack: config.rack.clone(),
        files,
        connections_max,
        log_dirs: log_dirs.clone(),
        unmounted_dirs: Vec::new(),
        advertised: advertised(config),
        client_grpc_listeners: config.listeners.client_grpc().map(ToString::to_string).collect(),
        controllers: config.voters.iter().map(|voter| voter.address.to_string()).collect(),
        shards: *io_threads,
        shard_queue: *queued_max_requests,
        max_request_bytes: *request_max_bytes,
        queued_max_bytes: *queued_max_bytes,
        connections_idle_max: *connections_idle_max,
        topic_metrics_max: *topic_metrics_max,
        fetch_max_bytes: *fetch_max_bytes,
        can_delete_topics: config.can_delete_topics,
        mirror_sources: mirror_sources_dir.clone().map(MirrorSources::Directory),
        max_batch_bytes: MAX_BATCH_BYTES.min(*request_max_bytes),
        replica_window_bytes: *replica_fetch_response_max_bytes,
        has_follower_reads: *has_follower_reads,
        retention_interval: *retention_check_interval,
        scrubber_interval: *scrubber_interval,
        cleaner_buffer_bytes: usize::try_from(*cleaner_buffer_bytes).unwrap_or(usize::MAX),
        evicts_pages: *evicts_pages,
        index_cache_bytes: usize::try_from(*index_cache_bytes).unwrap_or(usize::MAX),
        // Opening its store may fail.
        tiering: None,
        min_free_bytes: *free_bytes_min,
        tail_bytes: *tail_bytes,
        shutdown_timeout: *controlled_shutdown_timeout,
        groups: GroupOptions::from(&config.groups),
        transactions: TransactionOptions::from(&config.transactions),
        static_configs: BTreeMap::clone(&config.shared),
        properties: config.effective_properties(),
        diagnostics: diagnostics.clone(),
        journal_file_bytes: *journal_file_bytes,
        listener_access: security.listener_access(&ListenerName::Grpc, access),
        dialer: security.certificates.dialer(),
        certificates: {
            let certificates = security.certificates.clone();
            Arc::new(move || certificates.expiries())
        },
        fatal: Arc::new(move |reason, why| {
            let reason = match reason {
                FatalReason::Metadata => Fatal::MetadataReplay,
                FatalReason::LogDirectories => Fatal::LogDirs,
                FatalReason::ForeignData => Fatal::ForeignData,
                FatalReason::FeatureLevel => Fatal::Broker,
                FatalReason::Duplicate => Fatal::DuplicateNode,
            };
            fatal.die(reason, why);
        }),
    }
}

/// The endpoints for clients and other brokers, and the console's, to which other consoles link.
fn advertised(config: &Config) -> Vec<AdvertisedEndpoint> {
    let is_told =
        |listener: &&Listener| !matches!(listener.name, ListenerName::Controller | ListenerName::Http);
    let told = config.advertised.iter().filter(is_told).map(|listener| AdvertisedEndpoint {
        listener: listener.name.endpoint_name().to_owned(),
        host: listener.address.host.clone(),
        port: listener.address.port,
    });
    let console = super::console_access::address(config).map(|address| AdvertisedEndpoint {
        listener: ListenerName::Http.as_str().to_owned(),
        host: address.host,
        port: address.port,
    });
    told.chain(console).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_storage::RealStorage;

    use super::*;

    const FILE: &str = r#"
node.id = 2
log.dirs = ["d"]
controller.quorum.voters = ["1@a:7093", "2@127.0.0.1:7093"]
leader.imbalance.check.interval.seconds = 7
log.retention.ms = "1d"
"#;

    #[tokio::test]
    async fn config_values_reach_the_options() {
        let config = Config::parse("f", Path::new("/base"), FILE).unwrap();
        let fatal = FatalHandler::hook(|_, _| {});
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let files = FilePool::new(RealStorage::shared(), 10, std::thread::sleep);
        let security = Security::open(&config).unwrap();
        let access = security.access();
        let diagnostics: DiagnosticsHook = Arc::new(|_| String::new());
        let broker = broker(&config, &security, &access, files.clone(), 7, &diagnostics, &fatal);
        assert_eq!(broker.node_id.get(), 2);
        assert_eq!(broker.controllers, ["a:7093", "127.0.0.1:7093"]);
        assert_eq!(broker.static_configs["log.retention.ms"], "86400000");
        let told: Vec<_> = broker.advertised.iter().map(|told| (told.listener.as_str(), told.port)).collect();
        assert_eq!(told, [("KAFKA", 9092), ("GRPC", 7092), ("HTTP", 8092)]);
        assert!(broker.max_batch_bytes as u64 >= config.topics.max_message_bytes);
        let controller =
            controller(&config, &security, &access, files.storage(), listener, &diagnostics, &fatal).unwrap();
        assert_eq!(controller.directory, Path::new("/base/d/__metadata"));
        assert_eq!(controller.advertised, "127.0.0.1:7093");
        assert_eq!(controller.settings.decisions.file["leader.imbalance.check.interval.seconds"], "7");
        assert_eq!(controller.settings.decisions.file["log.retention.ms"], "86400000");
    }
}
