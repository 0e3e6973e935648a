//! Waits until this broker's metadata include all that was committed when a request came, as Raft's read
//! index does.
//!
//! For requests that name a topic or an offset which is unknown here: the client may have learned of it from
//! a broker with newer metadata.

use std::sync::{Arc, Mutex as SyncMutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use vltava_access::Caller;
use vltava_model::MetadataOffset;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::DescribeClusterRequest;

use super::controller_channel::{self, ControllerChannel};

/// How long a request waits for the controller and the metadata together.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The shortest time between two requests to the controller, however many clients name what does not exist.
const INTERVAL_MIN: Duration = Duration::from_millis(5);

pub struct ReadIndex {
    controller: Arc<ControllerChannel>,
    published: watch::Receiver<MetadataOffset>,
    // An async lock held across the request on purpose: one request to the controller serves all waiters.
    last: Mutex<Option<CommittedOffset>>,
    /// When [`Self::catch_up_once`] failed last.
    failed_at: SyncMutex<Option<Instant>>,
}

/// The controller's response to a request sent at `requested_at`.
struct CommittedOffset {
    requested_at: Instant,
    offset: MetadataOffset,
}

impl ReadIndex {
    /// `published` follows the metadata that requests see.
    pub fn new(controller: Arc<ControllerChannel>, published: watch::Receiver<MetadataOffset>) -> Self {
        Self { controller, published, last: Mutex::default(), failed_at: SyncMutex::default() }
    }

    /// Waits until this broker's metadata include all that was committed before this call, for at most
    /// [`TIMEOUT`], and not at all without a session with the controller. Returns whether they do.
    pub fn catch_up(&self) -> BoxFuture<'_, bool> {
        // Boxed, so that this slow path is compiled once instead of in every request handler.
        Box::pin(async move {
            let now = Instant::now();
            let mut published = self.published.clone();
            let caught_up = async {
                let Some(committed) = self.committed(now).await else { return false };
                published.wait_for(|published| *published >= committed).await.is_ok()
            };
            tokio::time::timeout(TIMEOUT, caught_up).await.unwrap_or_else(|_| {
                tracing::debug!("the metadata took too long to catch up with a client's request");
                false
            })
        })
    }

    /// The same for requests that name many partitions: after a failure further calls return `false` at once
    /// for [`TIMEOUT`].
    pub async fn catch_up_once(&self) -> bool {
        let failed_at = || self.failed_at.locked();
        if failed_at().is_some_and(|at| at.elapsed() < TIMEOUT) {
            return false;
        }
        let is_current = self.catch_up().await;
        *failed_at() = (!is_current).then(Instant::now);
        is_current
    }

    /// The committed offset according to a request sent at `since` or later.
    async fn committed(&self, since: Instant) -> Option<MetadataOffset> {
        let mut last = self.last.lock().await;
        if let Some(last) = &*last {
            if last.requested_at >= since {
                return Some(last.offset);
            }
            tokio::time::sleep_until(last.requested_at + INTERVAL_MIN).await;
        }
        self.controller.node()?;
        let requested_at = Instant::now();
        let node = Caller::node();
        let request = DescribeClusterRequest {};
        let response = self.controller.forward(&node, &request, |channel, request| async move {
            controller_channel::admin(channel).describe_cluster(request).await
        });
        let offset = MetadataOffset::new(response.await.ok()?.metadata_offset);
        *last = Some(CommittedOffset { requested_at, offset });
        Some(offset)
    }
}
