//! The `PubSub` service, called with generated stubs at random brokers, on a topic and a group of its own.
//!
//! The run's history needs clients that choose partitions and see their own commits. Here brokers do both, so
//! [`PubSubWorkload`] keeps a separate history.
//!
//! | module | contents |
//! |---|---|
//! | `stubs` | connections, streams, and the statuses that faults explain |
//! | `publish` | a publisher with tokens, and a pipelined one without |
//! | `subscribe` | members that work slowly or acknowledge in any order, stall, resume and leave |
//! | `read` | the group's committed offsets, and the final read |
//! | `history` | what clients sent and observed, and its check |

mod history;
mod publish;
mod read;
mod stubs;
mod subscribe;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tonic::Status;
use vltava_client::ClientError;

use self::history::PubSubHistory;
use super::grpc::Administrator;
use crate::{Run, lock};
pub use stubs::{Stubs, Subscription, publish_on_stream};

/// The name of the topic and of the group. It also begins the names under which the run tracks their progress.
pub const NAME: &str = "pubsub";
/// `max.message.bytes`: small, so that the broker has to split what it has queued.
const MESSAGE_BYTES_MAX: usize = 8 << 10;
const RETRY_BACKOFF: Duration = Duration::from_millis(300);

/// Clones share the history.
#[derive(Clone)]
pub struct PubSubWorkload {
    run: Run,
    partitions: u32,
    history: Arc<Mutex<PubSubHistory>>,
}

impl PubSubWorkload {
    pub fn new(run: Run, partitions: u32) -> Self {
        Self { run, partitions, history: Arc::default() }
    }

    /// Creates the topic. It may be repeated after an error.
    pub async fn create(&self, administrator: &Administrator) -> Result<(), ClientError> {
        let configs = [
            ("min.insync.replicas", "2".to_owned()),
            ("retention.ms", "-1".to_owned()),
            ("segment.bytes", (8 * MESSAGE_BYTES_MAX).to_string()),
            ("max.message.bytes", MESSAGE_BYTES_MAX.to_string()),
        ];
        administrator.create_undeclared_topic(NAME, self.partitions, &configs).await.map(drop)
    }

    pub fn summary(&self) -> String {
        self.history().summary()
    }

    fn history(&self) -> MutexGuard<'_, PubSubHistory> {
        lock(&self.history)
    }

    /// Reports a status that an application would not retry.
    async fn back_off(&self, client: &str, status: &Status) {
        if !stubs::is_temporary(status) {
            self.run.report(format!(
                "{client} got {:?} at {}: {}",
                status.code(),
                self.run.now(),
                status.message()
            ));
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}
