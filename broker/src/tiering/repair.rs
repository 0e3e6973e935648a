//! Uploads a segment again if the store has lost it while the leader's disk still has its records. Nobody reads such a
//! segment, so without this its loss would show only when the last copy is gone.

use std::time::Duration;

use vltava_remote_log::{UploadError, lost_segments};

use super::replica::{TieredReplica, TieringError};
use super::upload;
use crate::tier_state::LostSegment;

/// It doubles up to the interval of the checks, since each attempt may send a whole segment.
const FIRST_RETRY: Duration = Duration::from_secs(10);

pub async fn run(replica: TieredReplica) {
    let interval = replica.remote.config.check_interval;
    // Many leaders begin together.
    tokio::time::sleep(interval.mul_f64(rand::random())).await;
    let mut retry = FIRST_RETRY;
    loop {
        if let Err(error) = check(&replica).await {
            tracing::warn!(partition = replica.handle.shared().name(), %error, "the segments in the remote store can't be checked");
        }
        let pause;
        (pause, retry) = match replica.tier().status().lost {
            Some(_) => (retry.min(interval), retry.saturating_mul(2)),
            None => (interval, FIRST_RETRY),
        };
        tokio::time::sleep(pause).await;
    }
}

async fn check(replica: &TieredReplica) -> Result<(), TieringError> {
    // Only a leader that has written the manifest may upload.
    let Some(led) = replica.tier().led(replica.epoch).filter(|led| led.deletions.is_some()) else {
        return Ok(());
    };
    let remote = &replica.remote;
    let shared = replica.handle.shared();
    let lost = lost_segments(&remote.store, (&led.folder, &led.manifest), shared.local_log_start());
    let lost = remote.manifests.run(lost).await?;
    replica.tier().update_status(|status| {
        let error = status.lost.take().and_then(|lost| lost.error);
        status.lost = lost.first().map(|first| LostSegment { base: first.base(), error });
    });
    let mut first_failed = None;
    for segment in lost {
        let object = remote.store.address(&led.folder.segment(segment.id));
        let partition = shared.name();
        match upload::reupload(replica, &segment).await {
            Ok(()) => {
                tracing::warn!(partition, object, "the remote store had lost a segment: it is uploaded again")
            }
            Err(error) => {
                tracing::error!(partition, object, %error, "the remote store has lost a segment, and it can't be uploaded again");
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
