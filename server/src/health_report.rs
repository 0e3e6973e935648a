//! What a controller reports of its machine for early warnings: certificates, clock, rack and metadata disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::watch;
use vltava_controller::HealthReportHook;
use vltava_proto::v1::{CertificateExpiry, ControllerCondition};

use super::certificates::Certificates;
use super::disk_metrics::MEASURE_INTERVAL;

#[derive(Clone, Copy, Default)]
struct DiskSpace {
    total: u64,
    free: u64,
}

/// The disk is measured in the background for as long as the hook exists, since a disk that hangs must not
/// delay a description of the quorum.
pub fn hook(certificates: Certificates, metadata_dir: PathBuf, rack: Option<String>) -> HealthReportHook {
    let (sender, space) = watch::channel(DiskSpace::default());
    let path = metadata_dir.display().to_string();
    tokio::spawn(measure(metadata_dir, sender));
    Arc::new(move || {
        let DiskSpace { total, free } = *space.borrow();
        ControllerCondition {
            certificates: certificates.expiries().into_iter().map(expiry).collect(),
            clock_ms: milliseconds(SystemTime::now()),
            metadata_dir: path.clone(),
            total_bytes: total,
            free_bytes: free,
            rack: rack.clone(),
            ..ControllerCondition::default()
        }
    })
}

async fn measure(directory: PathBuf, space: watch::Sender<DiskSpace>) {
    while !space.is_closed() {
        let directory = directory.clone();
        // The directory does not exist before the first start; its disk is unknown until the next round.
        if let Ok(Ok(disk)) = vltava_threads::offload(move || rustix::fs::statvfs(directory)).await {
            let total = disk.f_blocks.saturating_mul(disk.f_frsize);
            space.send_replace(DiskSpace { total, free: disk.f_bavail.saturating_mul(disk.f_frsize) });
        }
        tokio::time::sleep(MEASURE_INTERVAL).await;
    }
}

fn expiry((listener, expires): (String, SystemTime)) -> CertificateExpiry {
    CertificateExpiry { listener, expires_ms: milliseconds(expires) }
}

fn milliseconds(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
