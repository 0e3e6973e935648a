//! Uploads a segment again if the store has lost it while the leader's disk still has its records. Nobody reads such a
//! segment, so without this its loss would show only when the last copy is gone.

use std::time::Duration;

use vltava_broker_core::tier_state::LostSegment;
use vltava_model::Backoff;
use vltava_remote_log::{Manifest, RemoteSegment, UploadError, lost_segments};

use super::replica::{TieredReplica, TieringError};
use super::upload;

/// It doubles up to the interval of the checks, since each attempt may send a whole segment.
const FIRST_RETRY: Duration = Duration::from_secs(10);

pub async fn run(replica: TieredReplica) {
    let interval = replica.remote.config.check_interval;
    // Many leaders begin together.
    wait(&replica, interval.mul_f64(rand::random())).await;
    let mut backoff = Backoff::new(FIRST_RETRY, interval);
    loop {
        if let Err(error) = check(&replica).await {
            tracing::warn!(
                partition = replica.handle.shared().name(), %error,
                "the segments in the remote store can't be checked: retrying later. If this persists, run \
                 `vltava store check`"
            );
        }
        let pause = if replica.tier().status().lost.is_some() {
            backoff.next_delay()
        } else {
            backoff.reset();
            interval
        };
        wait(&replica, pause).await;
    }
}

async fn wait(replica: &TieredReplica, pause: Duration) {
    // Either outcome means that a check is due.
    let _ = tokio::time::timeout(pause, replica.repair_wanted.notified()).await;
}

/// Lists the lost segments whose records are still on the disk, and keeps local retention away from them.
pub async fn find_lost(
    replica: &TieredReplica,
    manifest: &Manifest,
) -> Result<Vec<RemoteSegment>, TieringError> {
    let remote = &replica.remote;
    let lost =
        lost_segments(&remote.store, (&replica.folder, manifest), replica.handle.shared().local_log_start());
    let lost = remote.manifests.run(lost).await?;
    replica.tier().update_status(|status| {
        let error = status.lost.take().and_then(|lost| lost.error);
        status.lost = lost.first().map(|first| LostSegment { base: first.base(), error });
    });
    Ok(lost)
}

async fn check(replica: &TieredReplica) -> Result<(), TieringError> {
    // Only a leader that has written the manifest may upload.
    let Some(led) = replica.tier().led(replica.epoch).filter(|led| led.deletions.is_some()) else {
        return Ok(());
    };
    let remote = &replica.remote;
    let shared = replica.handle.shared();
    let lost = find_lost(replica, &led.manifest).await?;
    let mut first_failed = None;
    for segment in lost {
        let object = remote.store.address(&led.folder.segment(segment.id));
        let partition = shared.name();
        match upload::reupload(replica, &segment).await {
            Ok(()) => {
                tracing::warn!(
                    partition,
                    object,
                    "the remote store had lost a segment: it is uploaded again. Look for a lifecycle rule or \
                     a program that deletes objects"
                )
            }
            Err(error) => {
                tracing::error!(
                    partition, object, %error,
                    "the remote store has lost a segment, and it can't be uploaded again: fix the logged \
                     cause or restore the object. See 'When the store fails' in \
                     docs/operating/tiered-storage.md"
                );
                let why = format!("{object} is lost, and can't be uploaded again: {error}");
                first_failed.get_or_insert(LostSegment { base: segment.base(), error: Some(why) });
                // The others would fail for the same reason.
                if matches!(error, TieringError::Upload(UploadError::Store(_)) | TieringError::Replica(_)) {
                    break;
                }
            }
        }
    }
    replica.tier().update_status(|status| status.lost = first_failed);
    Ok(())
}
