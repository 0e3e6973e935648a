//! Records the configured store as the cluster's own without an operator. That happens once: when a cluster first has a
//! store, or when the data of release 0.3.0 is upgraded. Every broker tries, and the controller accepts the first.

use std::sync::Arc;

use prost::Message;
use vltava_broker_core::remote_store::RemoteStore;
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, Refusal, StoreId, TopicId};
use vltava_proto::v1::Catalog;
use vltava_remote_log::catalog::Catalogs;
use vltava_remote_log::{identity, layout};

use super::decide::StoreContents;
use super::error::{IdentityMismatch, TieringError};
use super::survey::{Survey, SurveyDepth, topic_folders};

/// Succeeds only if the store's contents belong to this cluster and reach the local log start of every partition.
pub async fn claim(
    state: &Arc<BrokerState>,
    remote: &RemoteStore,
    proposal: StoreId,
) -> Result<(), TieringError> {
    let cluster = state.cluster_id();
    let found = identity::read(&remote.store, cluster).await?;
    if found != Some(proposal) && is_of_earlier_cluster(state, remote, found.is_some()).await? {
        let folder = remote.store.address(&cluster.to_string());
        return Err(TieringError::Identity { folder, mismatch: IdentityMismatch::EarlierCluster });
    }
    let survey = Survey::new(state, remote, SurveyDepth::Manifests);
    if survey.image.tiers().store().is_some() {
        return Ok(());
    }
    let partitions = survey.compare_all().await?;
    // Only a leader's log shows that a manifest is too old, and all brokers may just be starting.
    for of in partitions.iter().map(|it| it.partition) {
        if survey.partition(of).leader.is_none() && state.topic_config(of.topic).tiering.is_enabled() {
            let message = format!(
                "{}-{} has no leader to compare the store with: start its brokers, or run `vltava store adopt`",
                survey.topic_name(of),
                of.partition
            );
            return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message).into());
        }
    }
    if let Some(error) = partitions.iter().find_map(|partition| survey.error_of(partition)) {
        return Err(error);
    }
    remote.check_conditions(cluster).await?;
    let id = identity::create(&remote.store, cluster, proposal).await?;
    let changes = partitions.iter().map(|partition| survey.change(partition, None)).collect();
    survey.record(&Caller::node(), survey.store_with_id(id), changes).await
}

/// Reads as much of the store as [`StoreContents::are_of_earlier_cluster`] needs.
pub async fn is_of_earlier_cluster(
    state: &BrokerState,
    remote: &RemoteStore,
    has_identity: bool,
) -> Result<bool, TieringError> {
    let store = &remote.store;
    let cluster = state.cluster_id();
    let mut topics = topic_folders(store, cluster).await?;
    let image = state.image();
    // The usual case needs no further request.
    if topics.iter().any(|id| image.stored_topic(*id).is_some()) {
        return Ok(false);
    }
    let catalogs = Catalogs::of_cluster(store.clone(), cluster);
    let newest = catalogs.numbers().await?.pop();
    if let Some(number) = newest {
        let (_, content) = catalogs.load(number).await?;
        let catalog = Catalog::decode(content)
            .map_err(|_| store.damaged(&catalogs.name(number), "its content is malformed"))?;
        let ids = catalog.topics.iter().map(|topic| &topic.topic_id).chain(&catalog.omitted_topic_ids);
        topics.extend(ids.filter_map(|id| TopicId::from_slice(id)));
    }
    let marks = store.list(&layout::deletion_marks(cluster)).await?;
    let deleted = marks.iter().filter_map(|mark| mark.name.parse().ok()).collect();
    let contents = StoreContents { topics, deleted, has_identity, has_catalog: newest.is_some() };
    let image = state.image();
    Ok(contents.are_of_earlier_cluster(|id| image.stored_topic(id).is_some()))
}
