//! Keeps a leader's manifests in step with the cluster's metadata.
//!
//! A leader continues only manifests that match the recorded one. It records each manifest before it writes the next, and
//! before any replica deletes the records that it covers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::mpsc;
use vltava_broker_core::remote_store::{DivergedPartition, ExpectedStore};
use vltava_broker_core::requests::Caller;
use vltava_broker_core::tier_state::{LedTier, RemoteDeletion};
use vltava_metadata::RecordedTier;
use vltava_model::tier::TierProgress;
use vltava_model::{MetadataOffset, Offset};
use vltava_proto::v1::RecordManifestRequest;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_remote_log::history::{ClusterHistory, HistoryMismatch, StoreHistory};
use vltava_remote_log::{LeaderLogRange, Manifest, ManifestWriter, lost_segments};

use super::error::TieringError;
use super::identity;
use super::replica::TieredReplica;
use super::survey::incompleteness;

/// The store's newest manifest, which matches the cluster's history.
pub struct VerifiedManifest {
    pub manifest: Manifest,
    local: LeaderLogRange,
}

/// Reads and verifies the newest manifest, and makes its records readable even if nothing can be written.
pub async fn load(replica: &TieredReplica) -> Result<VerifiedManifest, TieringError> {
    let TieredReplica { state, remote, .. } = replica;
    let verdict = identity::verdict(state, remote).await;
    let recorded = state.image().tiers().progress(replica.handle.partition());
    if recorded.is_some() {
        // Before a store is recorded, one unverified partition must not stop reads of all others.
        verdict?;
    }
    let found = remote.manifests.run(StoreHistory::load(&remote.store, &replica.folder, recorded)).await?;
    let local = replica.local_log().await?;
    let tier = replica.tier();
    let mut cluster = ClusterHistory {
        recorded,
        leader_epoch: replica.epoch,
        // A topic that no longer uses the store only clears it, so its local log does not have to fit.
        local: tier.is_enabled().then(|| local.clone()),
        untiered_below: if tier.is_enabled() { tier.untiered_below() } else { Offset::MAX },
    };
    let verified = found.verify(&cluster);
    if verified == Err(HistoryMismatch::Diverged) {
        // A leader that is cut off from the controllers finds the manifests of its successor.
        state.check_current(&state.image())?;
    }
    let is_ahead =
        verified == Err(HistoryMismatch::Diverged) && found.divergence(&cluster) == Some(local.end);
    tier.update_status(|status| status.ahead_from = is_ahead.then(|| status.ahead_from.unwrap_or(local.end)));
    verified.map_err(|mismatch| report(replica, recorded, mismatch))?;
    let mut manifest = found.newest;
    // The successor of an adopted manifest has applied the adoption already.
    cluster.recorded = recorded.filter(|recorded| recorded.manifest.number == manifest.number());
    if cluster.recorded.is_some_and(|recorded| recorded.adoption.is_some()) {
        manifest.keep_unlisted_objects(replica.epoch);
    }
    let local = cluster.fitted_log(&local);
    let mut readable = manifest.clone();
    readable.fit(&local);
    publish(replica, Arc::new(readable), None);
    Ok(VerifiedManifest { manifest, local })
}

/// Writes and records this leader's first manifest, which fences earlier leaders.
pub async fn take_over(
    replica: &TieredReplica,
    found: VerifiedManifest,
) -> Result<ManifestWriter, TieringError> {
    let TieredReplica { state, remote, .. } = replica;
    identity::verdict(state, remote).await?;
    check_moved_store(replica, &found.manifest).await?;
    record(replica, &found.manifest).await?;
    let write = async {
        if found.manifest.number() == 0 {
            // There is no manifest yet whose absence could reveal a wrong store.
            identity::verify(state, remote).await?;
        }
        remote.check_conditions(state.cluster_id()).await?;
        let place = (remote.store.clone(), replica.folder.clone());
        let topic = replica.topic_info().unwrap_or_default();
        Ok::<_, TieringError>(
            ManifestWriter::take_over(place, found.manifest, (replica.epoch, &found.local), topic).await?,
        )
    };
    let writer = remote.manifests.run(write).await?;
    record(replica, writer.manifest()).await?;
    Ok(writer)
}

/// A store at another address than the recorded one may be a copy that has the manifests but not all segments yet.
async fn check_moved_store(replica: &TieredReplica, manifest: &Manifest) -> Result<(), TieringError> {
    let remote = &replica.remote;
    if replica.state.image().tiers().store().is_none_or(|recorded| &*recorded.url == remote.store.url()) {
        return Ok(());
    }
    let lost =
        remote.manifests.run(lost_segments(&remote.store, (&replica.folder, manifest), Offset::ZERO)).await?;
    incompleteness(&lost).map_or(Ok(()), |mismatch| Err(report(replica, None, mismatch)))
}

/// Returns once this broker's metadata have the manifest, or at once if no store is recorded yet. Fails if
/// the store's identity is in doubt.
pub async fn record(replica: &TieredReplica, manifest: &Manifest) -> Result<(), TieringError> {
    let TieredReplica { state, remote, .. } = replica;
    let ExpectedStore::Recorded(store) = identity::verdict(state, remote).await? else { return Ok(()) };
    let partition = replica.handle.partition();
    let manifest = manifest.version();
    if state.image().tiers().progress(partition).is_some_and(|recorded| recorded.manifest == manifest) {
        return Ok(());
    }
    if manifest.number == 1 {
        // Later manifests prove by their predecessor that they are in the right store.
        remote.manifests.run(identity::verify(state, remote)).await?;
    }
    let request = RecordManifestRequest {
        store_id: store.to_wire(),
        leader_epoch: replica.epoch.get(),
        tier: Some(
            RecordedTier {
                partition,
                progress: TierProgress { manifest, adoption: None },
                lost_below: Offset::ZERO,
            }
            .to_record(),
        ),
    };
    let call =
        |channel, request| async move { ControllerClient::new(channel).record_manifest(request).await };
    let response =
        state.controller.forward(&Caller::node(), &request, call).await.map_err(TieringError::Controller)?;
    state.wait_for_metadata(MetadataOffset::new(response.metadata_offset)).await;
    Ok(())
}

pub fn publish(
    replica: &TieredReplica,
    manifest: Arc<Manifest>,
    deletions: Option<mpsc::Sender<RemoteDeletion>>,
) {
    replica.tier().set_led(LedTier {
        epoch: replica.epoch,
        folder: replica.folder.clone(),
        manifest,
        deletions,
    });
}

/// A mismatch rarely concerns one partition alone, so the rest of the broker is told to check, too.
fn report(
    replica: &TieredReplica,
    recorded: Option<TierProgress>,
    mismatch: HistoryMismatch,
) -> TieringError {
    let remote = &replica.remote;
    if !replica.tier().update_status(|status| std::mem::replace(&mut status.has_mismatch, true)) {
        remote.mismatches.fetch_add(1, Ordering::Relaxed);
        remote.recheck_identity.notify_one();
    }
    if mismatch == HistoryMismatch::Diverged
        && let Some((store, recorded)) = replica.state.image().tiers().store_id().zip(recorded)
    {
        remote.diverged.send_replace(Some(DivergedPartition {
            partition: replica.handle.partition(),
            store,
            recorded,
        }));
    }
    TieringError::History {
        partition: replica.handle.shared().name().to_string(),
        folder: remote.store.address(&replica.folder.manifests()),
        mismatch,
    }
}
