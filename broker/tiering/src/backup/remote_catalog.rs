//! Keeps the cluster's catalog in the remote store, so that the store is enough to rebuild the cluster. The active broker
//! with the lowest id does that. Two that both think so do no harm: catalogs are never overwritten.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;
use vltava_broker_core::peers::Route;
use vltava_broker_core::remote_store::{CatalogStatus, RemoteStore};
use vltava_broker_core::requests::{Caller, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_queues::schedules::Schedules;
use vltava_broker_registry::snapshots;
use vltava_model::{ErrorCode, PartitionIndex, Refusal};
use vltava_proto::v1::{Catalog, CatalogGroup, ExportCatalogRequest, ExportGroupsRequest};
use vltava_remote_log::StoreError;
use vltava_remote_log::catalog::{CatalogSummary, Catalogs};

use super::{catalog, groups};
use crate::tiering::error::TieringError;
use crate::tiering::identity;

const CATALOGS_KEPT: usize = 10;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error("{}", .0.message)]
    Export(#[from] Refusal),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tiering(#[from] TieringError),
}

/// Runs for as long as the broker does.
pub async fn run(groups: Arc<GroupCoordinators>, schedules: Arc<Schedules>) {
    let state = &groups.state;
    let Some(remote) = &state.remote else { return std::future::pending().await };
    let mut saved = None;
    let mut store = None;
    loop {
        tokio::time::sleep(remote.config.catalog_interval).await;
        if !is_keeper(state) {
            (saved, *remote.catalog_status()) = Default::default();
            continue;
        }
        let recorded = state.image().tiers().store_id();
        if std::mem::replace(&mut store, recorded) != recorded {
            // An adopted store may lack the last catalog.
            saved = None;
        }
        let began_at = Instant::now();
        let result = save(&groups, &schedules, remote, saved.take()).await;
        let mut status = remote.catalog_status();
        match result {
            Ok(catalog) => {
                saved = Some(catalog);
                *status = CatalogStatus { current_at: Some(began_at), error: None };
            }
            Err(error) => {
                status.current_at.get_or_insert(began_at);
                if status.error.replace(error.to_string()).is_none() {
                    tracing::warn!(%error, "cannot update the catalog in the remote store: a disaster recovery would restore old \
                         configs and offsets. Check access to the store");
                }
            }
        }
    }
}

fn is_keeper(state: &BrokerState) -> bool {
    let image = state.image();
    let first = image.active_brokers().map(|broker| broker.node_id).min();
    first == Some(state.node_id) && state.check_current(&image).is_ok()
}

/// Returns what the store has now.
async fn save(
    groups: &GroupCoordinators,
    schedules: &Schedules,
    remote: &RemoteStore,
    saved: Option<Catalog>,
) -> Result<Catalog, SaveError> {
    let (cluster, created_ms) = (groups.state.cluster_id(), groups.state.clock.now_ms());
    let mut exported_groups = Vec::new();
    for partition in 0..OFFSETS.find(&groups.state.image()).map_or(0, |topic| topic.partition_count()) {
        exported_groups.extend(groups_of(groups, partition).await?);
    }
    let schemas = snapshots::export(&groups.state, &Caller::node()).await?;
    // The topics come last: a restore takes an unlisted topic for deleted if it is older than the catalog.
    let request =
        ExportCatalogRequest { topics: Vec::new(), with_passwords: remote.config.catalog_has_passwords };
    let mut catalog = catalog::export(schedules, &Caller::node(), request).await?.catalog.unwrap_or_default();
    catalog.add_groups(exported_groups);
    catalog.schemas = schemas;
    if saved.as_ref() != Some(&catalog) {
        identity::check_writable(&groups.state, remote).await?;
        let summary = CatalogSummary {
            cluster_id: cluster,
            created_ms,
            selection: Vec::new(),
            topics: catalog.topics.len() as u64,
            groups: catalog.groups.len() as u64,
            bytes: None,
            omissions: Default::default(),
        };
        let catalogs = Catalogs::of_cluster(remote.store.clone(), cluster);
        catalogs.add(&summary, catalog.encode_to_vec().into()).await?;
        let numbers = catalogs.numbers().await?;
        catalogs.delete(&numbers[..numbers.len().saturating_sub(CATALOGS_KEPT)]).await?;
    }
    Ok(catalog)
}

async fn groups_of(groups: &GroupCoordinators, partition: u32) -> Result<Vec<CatalogGroup>, Refusal> {
    let (state, request) =
        (&groups.state, ExportGroupsRequest { partition, topic_ids: Vec::new(), with_deleted_topics: true });
    let topic =
        OFFSETS.find(&state.image()).map(|topic| topic.topic_partition(PartitionIndex::new(partition)));
    let topic = topic.ok_or_else(|| {
        Refusal::new(ErrorCode::CoordinatorNotAvailable, "the group coordinator is not available")
    })?;
    let node = target::leader(state, topic)?;
    let local = async |request: ExportGroupsRequest| groups::export(groups, &Caller::node(), request).await;
    let remote =
        async |route: Route, request: ExportGroupsRequest| route.backup().export_groups(request).await;
    Ok(state.peers.dispatch(node, RESPONSE_TIMEOUT, request, local, remote).await?.groups)
}
