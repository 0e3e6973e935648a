//! Scheduled delivery, on topics of its own: two with `deliver.to`, and their target.
//!
//! The run's history does not know them, since brokers write the target's records. What is sent and seen is in
//! [`Schedules`], and [`finish()`] checks that. Times are of the clients' wall clock, which no fault changes.
//!
//! | module | contents |
//! |---|---|
//! | `send` | producers that schedule, replace and cancel records, or schedule them in transactions |
//! | `read` | a reader that notes when records appear, and the final read |
//! | `history` | what was sent and seen, and its check |

mod history;
mod read;
mod send;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use vltava_client::ClientError;

use self::history::History;
use super::grpc::Administrator;
use super::now_ms;
use crate::lock;
pub use read::{finish, watch};
pub use send::{send, send_in_transactions};

/// It has as many partitions as the target.
const SOURCE: &str = "reminders";
/// It has one, so that keys choose the target's partitions. An open transaction would hold back the replacements of the other.
const TRANSACTIONAL_SOURCE: &str = "reminders.transactional";
const TARGET: &str = "due";
const PARTITIONS: u32 = 2;

/// `deliver.after.ms` of both sources.
const DEFAULT_DELAY_MS: i64 = 1_500;

/// What was sent and seen. Clones share it.
#[derive(Clone, Debug)]
pub struct Schedules(Arc<Mutex<History>>);

impl Schedules {
    /// `clock_lag` is how far faults may set the brokers' time back without their noticing: a delay that begins then ends
    /// so much earlier.
    pub fn new(clock_lag: Duration) -> Self {
        Self(Arc::new(Mutex::new(History::new(clock_lag.as_millis() as i64))))
    }

    fn with<T>(&self, action: impl FnOnce(&mut History) -> T) -> T {
        action(&mut lock(&self.0))
    }

    /// How much has happened, for the report of a run.
    pub fn summary(&self) -> String {
        self.with(|history| history.summary())
    }
}

/// Creates the topics. It may be repeated after an error.
pub async fn create(administrator: &Administrator) -> Result<(), ClientError> {
    let min_insync = ("min.insync.replicas", "2".to_owned());
    let configs = [min_insync.clone(), ("retention.ms", "-1".to_owned())];
    administrator.create_undeclared_topic(TARGET, PARTITIONS, &configs).await?;
    let configs = [
        min_insync,
        ("deliver.to", TARGET.to_owned()),
        ("deliver.after.ms", DEFAULT_DELAY_MS.to_string()),
        // So that retention and the cleaner get at records that wait.
        ("segment.ms", "1000".to_owned()),
        ("retention.ms", "1000".to_owned()),
    ];
    administrator.create_undeclared_topic(SOURCE, PARTITIONS, &configs).await?;
    administrator.create_undeclared_topic(TRANSACTIONAL_SOURCE, 1, &configs).await.map(drop)
}
