//! Checks periodically that the configured store is the cluster's own. Nothing is written to a store, or deleted because
//! of it, unless the last verdict accepts it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::remote_store::{ExpectedStore, RemoteStore};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::Image;
use vltava_model::StoreId;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_remote_log::history::HistoryMismatch;
use vltava_remote_log::identity;
use vltava_remote_log::layout::LogFolder;

use super::error::{IdentityMismatch, TieringError};
use super::replica::Backoff;
use super::{claim, decide};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the checks that failing partitions ask for.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A refused claim has read the manifests of every partition, so it is repeated rarely if that took long.
const CLAIM_PAUSE_FACTOR: u32 = 20;

fn expected(image: &Image) -> ExpectedStore {
    image.tiers().store_id().map_or(ExpectedStore::Unclaimed, ExpectedStore::Recorded)
}

/// Runs for as long as the broker does.
pub async fn run(state: Arc<BrokerState>) {
    let Some(remote) = state.remote.clone() else { return std::future::pending().await };
    let mut published = state.metadata_published();
    if published.wait_for(|_| state.image().cluster_id().is_some()).await.is_err() {
        return;
    }
    let proposal = StoreId::new(rand::random());
    loop {
        let current = expected(&state.image());
        tokio::select! {
            biased;
            is_closed = async { published.wait_for(|_| expected(&state.image()) != current).await.is_err() } => {
                if is_closed {
                    return;
                }
            }
            () = monitor(&state, &remote, current, proposal) => {}
        }
    }
}

async fn monitor(
    state: &Arc<BrokerState>,
    remote: &Arc<RemoteStore>,
    expected: ExpectedStore,
    proposal: StoreId,
) {
    let mut backoff = Backoff::default();
    loop {
        let began_at = Instant::now();
        let result = match expected {
            ExpectedStore::Unclaimed => match claim::claim(state, remote, proposal).await {
                Ok(()) => return,
                failed => failed,
            },
            ExpectedStore::Recorded(_) => verify(state, remote).await,
        };
        publish(remote, expected, result.as_ref().err());
        match result {
            Ok(()) => {
                backoff = Backoff::default();
                tokio::time::sleep(RECHECK_INTERVAL_MIN).await;
                // Either outcome means that the next check is due.
                let _ = tokio::time::timeout(CHECK_INTERVAL, remote.recheck_identity.notified()).await;
            }
            Err(TieringError::History { .. }) => {
                let earliest = began_at + CLAIM_PAUSE_FACTOR * began_at.elapsed();
                tokio::time::sleep_until(backoff.next_attempt().max(earliest)).await;
            }
            Err(_) => tokio::time::sleep_until(backoff.next_attempt()).await,
        }
    }
}

fn publish(remote: &RemoteStore, expected: ExpectedStore, error: Option<&TieringError>) {
    remote.identity.send_if_modified(|verdict| {
        let Some(next) = decide::next_verdict(verdict.as_ref(), expected, error, Instant::now()) else {
            return false;
        };
        match error {
            // Brokers race for the first claim, and their peers may still be starting.
            Some(TieringError::Replica(_) | TieringError::Controller(_)) => {}
            Some(error) if next.is_new => {
                tracing::warn!(
                    %error,
                    "the remote store can't be used: uploads and deletions are stopped. Run `vltava store \
                     check`"
                )
            }
            None if next.is_new => {
                tracing::info!(store = remote.store.url(), "the remote store belongs to this cluster")
            }
            _ => {}
        }
        *verdict = Some(next.verdict);
        next.is_new
    });
}

/// Reads the store's identity now, and compares it with the metadata.
pub(super) async fn find_mismatch(
    state: &BrokerState,
    remote: &RemoteStore,
) -> Result<Option<IdentityMismatch>, TieringError> {
    let expected = expected(&state.image());
    let found = identity::read(&remote.store, state.cluster_id()).await?;
    Ok(match (expected, found) {
        _ if seeded(SeededBug::TrustsAnyStore) => None,
        (ExpectedStore::Recorded(id), found) => decide::identity_mismatch(id, found),
        (ExpectedStore::Unclaimed, _) => claim::is_of_earlier_cluster(state, remote, found.is_some())
            .await?
            .then_some(IdentityMismatch::EarlierCluster),
    })
}

pub(super) async fn verify(state: &BrokerState, remote: &RemoteStore) -> Result<(), TieringError> {
    match find_mismatch(state, remote).await? {
        None => Ok(()),
        Some(mismatch) => Err(TieringError::Identity {
            folder: remote.store.address(&state.cluster_id().to_string()),
            mismatch,
        }),
    }
}

/// Returns the verdict for the current metadata without a request to the store, waiting for it if there is none yet.
pub(super) async fn verdict(
    state: &BrokerState,
    remote: &RemoteStore,
) -> Result<ExpectedStore, TieringError> {
    let mut verdicts = remote.identity.subscribe();
    let current =
        verdicts.wait_for(|it| it.as_ref().is_some_and(|it| it.expected == expected(&state.image()))).await;
    let verdict = current.ok().and_then(|it| it.clone()).expect("the sender lives as long as the store");
    verdict.error.map_or(Ok(verdict.expected), |error| Err(TieringError::Unverified(error)))
}

/// Must pass before a change that no partition's manifest protects: a catalog, or the deletion of a topic's objects.
pub async fn check_writable(state: &BrokerState, remote: &RemoteStore) -> Result<(), TieringError> {
    verdict(state, remote).await?;
    verify(state, remote).await?;
    check_not_diverged(state, remote)?;
    Ok(remote.check_conditions(state.cluster_id()).await?)
}

/// Fails from the discovery of another copy's changes until the store is adopted.
pub(super) fn check_not_diverged(state: &BrokerState, remote: &RemoteStore) -> Result<(), TieringError> {
    let image = state.image();
    // Deleting the topic must not lift this: its objects may be another cluster's only copy.
    let diverged = remote.diverged.borrow().filter(|it| {
        image.tiers().store_id() == Some(it.store)
            && (image.partition(it.partition).is_none()
                || image.tiers().progress(it.partition) == Some(it.recorded))
    });
    if let Some(diverged) = diverged {
        return Err(TieringError::History {
            partition: "at least one partition".to_owned(),
            folder: remote.store.address(&LogFolder::of(state.cluster_id(), diverged.partition).manifests()),
            mismatch: HistoryMismatch::Diverged,
        });
    }
    Ok(())
}
