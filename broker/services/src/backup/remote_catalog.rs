//! Keeps the cluster's catalog in the remote store, so that the store is enough to rebuild the cluster. The active broker
//! with the lowest id does that. Two that both think so do no harm: catalogs are never overwritten.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;
use vltava_broker_core::peers::Route;
use vltava_broker_core::remote_store::{CatalogStatus, RemoteStore};
use vltava_broker_core::requests::{Caller, schema_log, target};
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, Level, PartitionIndex, Refusal, TopicId};
use vltava_proto::v1::{Catalog, CatalogGroup, ExportCatalogRequest, ExportGroupsRequest};
use vltava_remote_log::StoreError;
use vltava_remote_log::catalog::{CatalogSummary, Catalogs};

use super::{catalog, groups};
use crate::groups::GroupCoordinators;
use crate::groups::topic::OFFSETS;
use crate::schedules::Schedules;
use crate::schema_registry::snapshots;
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
    first == Some(state.node_id) && image.level() >= Level::BACKUPS && state.check_current(&image).is_ok()
}

/// Returns what the store has now.
async fn save(
    groups: &GroupCoordinators,
    schedules: &Schedules,
    remote: &RemoteStore,
    saved: Option<Catalog>,
) -> Result<Catalog, SaveError> {
    let (cluster, created_ms) = (groups.state.cluster_id(), groups.state.clock.now_ms());
    let request =
        ExportCatalogRequest { topics: Vec::new(), with_passwords: remote.config.catalog_has_passwords };
    let exported = catalog::export(schedules, &Caller::node(), request).await?;
    let mut catalog = exported.catalog.unwrap_or_default();
    for partition in 0..exported.group_partitions {
        catalog.groups.extend(groups_of(groups, partition).await?);
    }
    schema_log::confirm_metadata(&groups.state).await?;
    let image = groups.state.image();
    omit_deleted_topics(&mut catalog, |id| {
        TopicId::from_slice(id).is_some_and(|id| image.topic(id).is_some())
    });
    catalog.schemas = snapshots::export(&groups.state, &Caller::node()).await?;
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

/// A topic that was deleted during the export may have lost its groups' positions. A restore takes both from the newest
/// catalog that lists the topic, so this one must not.
fn omit_deleted_topics(catalog: &mut Catalog, exists: impl Fn(&[u8]) -> bool) {
    let deleted = catalog.topics.extract_if(.., |topic| !exists(&topic.topic_id));
    catalog.omitted_topic_ids.extend(deleted.map(|topic| topic.topic_id));
    catalog.groups.retain_mut(|group| {
        group.positions.retain(|position| exists(&position.topic_id));
        !group.positions.is_empty()
    });
}

async fn groups_of(groups: &GroupCoordinators, partition: u32) -> Result<Vec<CatalogGroup>, Refusal> {
    let (state, request) = (&groups.state, ExportGroupsRequest { partition, topic_ids: Vec::new() });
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

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{CatalogTopic, GroupPosition};

    use super::*;

    fn catalog(topics: &[u8], omitted: &[u8], groups: &[&[u8]]) -> Catalog {
        let topic = |id: &u8| CatalogTopic { topic_id: vec![*id].into(), ..Default::default() };
        let position = |id: &u8| GroupPosition { topic_id: topic(id).topic_id, ..Default::default() };
        let group = |ids: &&[u8]| CatalogGroup {
            positions: ids.iter().map(position).collect(),
            ..Default::default()
        };
        Catalog {
            topics: topics.iter().map(topic).collect(),
            omitted_topic_ids: omitted.iter().map(|id| topic(id).topic_id).collect(),
            groups: groups.iter().map(group).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_topic_that_is_deleted_during_the_export_is_omitted_with_its_positions() {
        let mut exported = catalog(&[1, 2], &[3], &[&[1, 2], &[2]]);
        omit_deleted_topics(&mut exported, |id| id == [1]);
        assert_eq!(exported, catalog(&[1], &[3, 2], &[&[1]]));
    }
}
