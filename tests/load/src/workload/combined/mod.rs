//! A topic that combines features, with the share group, dead-letter topic and scheduled topic that they need.
//!
//! The simulator draws the features from its seed, and the scenario `feature_pairs` runs every pair. The clients
//! record a [`CombinedHistory`] instead of the run's history.
//!
//! | module | contents |
//! |---|---|
//! | `setup` | draws features, derives configs from them, and creates the topics and the group |
//! | `produce` | producers of direct, scheduled and transactional jobs |
//! | `pubsub` | publishers that replace the plain producers, and a subscriber |
//! | `work` | members of the share group |
//! | `read` | readers of the topic and its dead letters |
//! | `administer` | the administrator's operations |
//! | `gate` | pauses members or producers during an operation |
//! | `finish` | drains the group, reads the final state, and checks the history |

mod administer;
mod finish;
mod gate;
mod produce;
mod pubsub;
pub(super) mod read;
mod setup;
mod work;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use rand::rngs::StdRng;
use vltava_client::{Admin, ClientError};
use vltava_history::combined::{CombinedHistory, Feature, Features, Setup};
use vltava_model::TopicId;

use self::gate::Gate;
use crate::{Run, lock};

pub use gate::Hold;
pub use setup::draw_setup;

/// The header with a record's job number. A header, because a tombstone has no value.
const JOB_HEADER: &str = "job";
/// `share.record.ttl.ms`: only the jobs that are sent with an old timestamp expire.
const TIME_TO_LIVE_MS: i64 = 3_600_000;
/// The timeout of a poll, and the backoff after an error.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct CombinedTopic {
    run: Run,
    /// Of both the topic and its share group.
    name: String,
    setup: Setup,
    id: OnceLock<TopicId>,
    /// The highest partition count that the administrator has seen.
    partitions: AtomicU32,
    members: Gate,
    producers: Gate,
    history: Mutex<CombinedHistory>,
    /// The last error of each activity. Errors are expected during faults, but they explain a stall.
    errors: Mutex<BTreeMap<&'static str, String>>,
}

impl CombinedTopic {
    pub fn new(run: Run, name: String, mut setup: Setup) -> Self {
        if setup.features.iter().any(|feature| feature.needs_share_group()) {
            setup.features.insert(Feature::ShareGroup);
        }
        setup.is_retained_until_consumed &= setup.has(Feature::ShareGroup);
        Self {
            run,
            name,
            id: OnceLock::new(),
            partitions: AtomicU32::new(setup.partitions),
            members: Gate::default(),
            producers: Gate::default(),
            history: Mutex::new(CombinedHistory { setup: setup.clone(), ..CombinedHistory::default() }),
            errors: Mutex::default(),
            setup,
        }
    }

    /// Runs a producer and a member until the run is stopped. Call it with 1 and 2: the first host also has the
    /// readers, and the second has the transactional producer.
    pub async fn run_clients(&self, host: u32) {
        let others = async {
            if host == 1 {
                tokio::join!(self.follow(), self.scan_periodically());
            } else if self.setup.has(Feature::Transactions) {
                self.produce_transactions().await;
            }
        };
        let produce = async {
            if !self.setup.has(Feature::PubSub) {
                Box::pin(self.produce(host)).await;
            } else if host == 1 {
                tokio::join!(Box::pin(self.publish(host)), Box::pin(self.subscribe_until_caught_up()));
            } else {
                Box::pin(self.publish(host)).await;
            }
        };
        // Boxed, because unoptimised builds would copy these large futures on the stack.
        tokio::join!(produce, Box::pin(self.work(host)), Box::pin(others));
    }

    /// The features that have had an observable effect so far.
    pub fn exercised(&self) -> Features {
        self.history().exercised()
    }

    /// The harness reports this, because a consumer does not show which replica serves it.
    pub fn note_follower_reads(&self) {
        self.history().has_follower_reads = true;
    }

    /// The harness reports that replicas which self-healing has rebuilt now lead the topic.
    pub fn note_rebuild(&self) {
        self.history().operations.insert(Feature::SelfHealing, super::now_ms());
    }

    /// The harness reports that a streams group has committed an offset in every partition.
    pub fn note_streams_commit(&self) {
        self.history().operations.entry(Feature::StreamsGroup).or_insert_with(super::now_ms);
    }

    /// Whether the final state was read, so that all rules were checked.
    pub fn is_fully_checked(&self) -> bool {
        self.history().end.is_some()
    }

    pub fn last_errors(&self) -> String {
        format!("{:?}", *lock(&self.errors))
    }

    pub fn summary(&self) -> String {
        let history = self.history();
        let exercised = history.exercised();
        format!(
            "{} exercised {exercised:?} but not {:?}, with {} jobs, {} deliveries and {} dead letters{}",
            self.name,
            &self.setup.features - &exercised,
            history.jobs.len(),
            history.deliveries.len(),
            history.dead_letters.len(),
            if history.end.is_some() { "" } else { ", and has no final state" }
        )
    }

    fn history(&self) -> MutexGuard<'_, CombinedHistory> {
        lock(&self.history)
    }

    fn id(&self) -> TopicId {
        *self.id.get().expect("the topic was created")
    }

    fn scheduled_topic(&self) -> String {
        format!("{}.later", self.name)
    }

    fn dead_letter_topic(&self) -> String {
        format!("dlq.{}", self.name)
    }

    fn random(&self, client: &str) -> StdRng {
        self.run.random(&format!("{} {client}", self.name))
    }

    fn admin(&self) -> Admin {
        Admin::with_timeout(self.run.grpc_client(), REQUEST_TIMEOUT)
    }

    fn note_error<T>(&self, activity: &'static str, result: Result<T, ClientError>) -> Option<T> {
        result.map_err(|error| lock(&self.errors).insert(activity, error.to_string())).ok()
    }
}
