//! What belongs to no replica: the objects of deleted topics, and the disk space of the cache.
//!
//! That a topic is unknown is no reason to delete its objects: the metadata may be older than the store, or a new cluster
//! may have been given the old one's id. So each broker that sees a topic go leaves a mark, and one deletes what is marked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::remote_store::RemoteStore;
use vltava_broker_core::state::{BrokerState, Configs};
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::configs::Tiering;
use vltava_model::{MetadataOffset, TopicId};
use vltava_remote_log::layout::{self, LogFolder};
use vltava_remote_log::{Manifest, StoreError};

use super::decide::RemovedTopic;
use super::identity;
use super::replica::{Backoff, TieringError};

const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long a deleted topic's folder is emptied repeatedly, because an upload may have been in flight.
const MARK_KEPT_MS: i64 = 24 * 3_600_000;

async fn is_continued(
    topic: &RemovedTopic,
    state: &BrokerState,
    remote: &RemoteStore,
) -> Result<bool, StoreError> {
    for partition in topic.partitions() {
        let newest =
            Manifest::newest_number(&remote.store, &LogFolder::of(state.cluster_id(), partition)).await?;
        if topic.is_continued(partition, newest) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs for as long as the broker does.
pub async fn run(state: Arc<BrokerState>) {
    let Some(remote) = state.remote.clone() else { return std::future::pending().await };
    let cache = async {
        remote.reader.clear_disk().await;
        let mut empty_at = tokio::time::Instant::now();
        loop {
            tokio::time::sleep(remote.config.task_interval).await;
            remote.yield_disk_space().await;
            // Like the journal, the cache has copies of records that may have been deleted since.
            let is_empty = remote.reader.cached_bytes() == 0;
            if is_empty || empty_at.elapsed() >= state.limits().journal_age {
                empty_at = tokio::time::Instant::now();
                if !is_empty {
                    remote.reader.clear_disk().await;
                }
            }
        }
    };
    let (gone, unmarked) = tokio::sync::mpsc::unbounded_channel();
    tokio::select! {
        biased;
        () = watch_topics(&state, gone) => {}
        () = delete_topics(&state, &remote, unmarked) => {}
        () = cache => {}
    }
}

/// Sends each topic that has used the store once it is gone for good.
async fn watch_topics(state: &BrokerState, gone: tokio::sync::mpsc::UnboundedSender<RemovedTopic>) {
    let mut published = state.metadata_published();
    let (mut seen, mut tiered) = (Arc::<Configs>::default(), BTreeSet::new());
    let mut last_image = state.image();
    let mut last_offset = MetadataOffset::ZERO;
    loop {
        let offset = *published.borrow_and_update();
        if offset < std::mem::replace(&mut last_offset, offset) {
            // The metadata were replaced by older ones: what these lack was not deleted.
            tiered.clear();
        }
        let configs = state.configs.load_full();
        if !configs.ptr_eq(&seen) {
            tiered.extend(
                configs.iter().filter(|(_, config)| config.tiering != Tiering::Off).map(|(id, _)| *id),
            );
            seen = configs;
        }
        let image = state.image();
        let before = std::mem::replace(&mut last_image, image.clone());
        // The configs are published first, and may have a topic that this image is yet to get.
        let is_gone = |id: &TopicId| !seen.contains_key(id) && image.stored_topic(*id).is_none();
        if tiered.extract_if(.., is_gone).any(|id| gone.send(RemovedTopic::new(id, &before)).is_err())
            || published.changed().await.is_err()
        {
            return;
        }
    }
}

async fn delete_topics(
    state: &BrokerState,
    remote: &RemoteStore,
    mut gone: tokio::sync::mpsc::UnboundedReceiver<RemovedTopic>,
) {
    // Only then is the cluster's id known.
    if state.activity().wait_for(|is_active| *is_active).await.is_err() {
        return;
    }
    let (mut unmarked, mut backoff) = (Vec::new(), Backoff::default());
    loop {
        unmarked.extend(std::iter::from_fn(|| gone.try_recv().ok()));
        let next_at = match remote.manifests.run(sweep(state, remote, &mut unmarked)).await {
            Ok(()) => {
                backoff = Backoff::default();
                Instant::now() + SWEEP_INTERVAL
            }
            Err(error) => {
                if !backoff.has_failed() && !matches!(error, TieringError::Unverified(_)) {
                    tracing::warn!(
                        %error,
                        "the remote store can't be used: the objects of deleted topics are removed when it \
                         works again. Run `vltava store check`"
                    );
                }
                backoff.next_attempt()
            }
        };
        unmarked.extend(tokio::time::timeout_at(next_at, gone.recv()).await.ok().flatten());
    }
}

async fn sweep(
    state: &BrokerState,
    remote: &RemoteStore,
    unmarked: &mut Vec<RemovedTopic>,
) -> Result<(), TieringError> {
    let (store, cluster) = (&remote.store, state.cluster_id());
    identity::check_writable(state, remote).await?;
    while let Some(topic) = unmarked.last() {
        if is_continued(topic, state, remote).await? {
            let folder = store.address(&layout::topic(cluster, topic.id));
            tracing::warn!(
                folder,
                "the objects of a deleted topic stay in the store: it has changes that this cluster did not \
                 make. Delete the folder yourself if no other copy of the cluster needs it"
            );
        } else {
            store.put(&layout::deletion_mark(cluster, topic.id), "The topic is deleted.\n".into()).await?;
        }
        unmarked.pop();
    }
    let image = state.image();
    let active = image.brokers().filter(|broker| broker.state != RegistrationState::Fenced);
    if active.map(|broker| broker.node_id).min() != Some(state.node_id) {
        return Ok(());
    }
    for mark in store.list(&layout::deletion_marks(cluster)).await? {
        let Some(topic) = mark.name.parse().ok().filter(|id| image.stored_topic(*id).is_none()) else {
            continue;
        };
        store.delete_folder(&layout::topic(cluster, topic)).await?;
        if state.clock.certain_ms().is_ok_and(|now_ms| now_ms.saturating_sub(mark.written_ms) > MARK_KEPT_MS)
        {
            store.delete(&[layout::deletion_mark(cluster, topic)]).await?;
        }
    }
    Ok(())
}
