//! Share groups on a topic of their own, with members that use the Kafka protocol.
//!
//! The run's history gets the records that are written and read, as for any topic. What becomes of them in
//! each group is in [`Queues`], and [`finish()`] checks that.
//!
//! | module | workload |
//! |---|---|
//! | `work` | a member that accepts, releases and rejects records, is slow, and dies holding some |
//! | `worker` | one incarnation of a member, which records what it does |
//! | `finish` | has the groups finish all records, reads their dead letters, and checks their histories |

mod finish;
mod work;
mod worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use vltava_client::ClientError;
use vltava_history::event::Outcome;
use vltava_history::queue::{QueueConfig, QueueHistory};

use super::grpc::Administrator;
use super::{BurstOptions, kafka};
use crate::{Run, lock};

pub use finish::finish;
pub use work::work;

/// The topic of the share groups. No other workload writes to it.
pub const JOBS: &str = "jobs";
/// Of all groups. The run does not know it, since no producer of the history writes its records.
const DEAD_LETTER_TOPIC: &str = "dlq.jobs";
const DEAD_LETTER_PARTITIONS: u32 = 2;

pub const GROUPS: [ShareGroup; 3] = [
    ShareGroup {
        id: "couriers",
        config: QueueConfig { delivery_limit: 5, keeps_key_order: false, has_dead_letters: false },
        backoff_mode: "off",
    },
    ShareGroup {
        id: "printers",
        config: QueueConfig { delivery_limit: 3, keeps_key_order: false, has_dead_letters: true },
        backoff_mode: "exponential",
    },
    ShareGroup {
        id: "packers",
        config: QueueConfig { delivery_limit: 4, keeps_key_order: true, has_dead_letters: true },
        backoff_mode: "fixed",
    },
];

/// `share.record.lock.duration.ms`.
const LOCK_DURATION: Duration = Duration::from_secs(2);

/// So few records that the group with order by key keeps up between faults.
const BURSTS: BurstOptions = BurstOptions {
    pause_max: Duration::from_secs(1),
    records_max: 10,
    delivery_timeout: Duration::from_secs(20),
};
/// One of them stands for no key.
const KEYS: u64 = 8;

#[derive(Clone, Copy, Debug)]
pub struct ShareGroup {
    pub id: &'static str,
    config: QueueConfig,
    /// `share.release.backoff.mode`.
    backoff_mode: &'static str,
}

impl ShareGroup {
    fn configs(&self) -> Vec<(&'static str, String)> {
        let mut configs = vec![
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.session.timeout.ms", "6000".to_owned()),
            ("share.record.lock.duration.ms", LOCK_DURATION.as_millis().to_string()),
            // The least that is allowed, so that a backlog fills the window.
            ("share.partition.max.record.locks", "100".to_owned()),
            ("share.delivery.count.limit", self.config.delivery_limit.to_string()),
            ("share.key.order", self.config.keeps_key_order.to_string()),
            ("share.release.backoff.mode", self.backoff_mode.to_owned()),
            ("share.release.backoff.ms", "300".to_owned()),
        ];
        if self.config.has_dead_letters {
            configs.push(("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC.to_owned()));
            configs.push(("errors.deadletterqueue.copy.record.enable", "true".to_owned()));
        }
        configs
    }
}

/// The histories of all queues, by group and partition. Clones share them.
#[derive(Clone, Default, Debug)]
pub struct Queues(Arc<Mutex<BTreeMap<(&'static str, usize), QueueHistory>>>);

impl Queues {
    fn with<T>(&self, group: ShareGroup, index: usize, action: impl FnOnce(&mut QueueHistory) -> T) -> T {
        action(lock(&self.0).entry((group.id, index)).or_default())
    }

    /// How much has happened, for the report of a run.
    pub fn summary(&self) -> String {
        let histories = lock(&self.0);
        let sum = |count: fn(&QueueHistory) -> usize| histories.values().map(count).sum::<usize>();
        format!(
            "share groups finished {} records in {} deliveries ({} in an unknown epoch), with {} dead letters, {} \
             lost fetches and {} acknowledgements of unknown outcome",
            sum(|it| it.start.get() as usize),
            sum(|it| it.deliveries.len()),
            sum(|it| it.deliveries.iter().filter(|it| it.epoch.is_none()).count()),
            sum(|it| it.dead_letters.len()),
            sum(|it| it.lost_fetches.len()),
            sum(|it| it
                .acknowledgements
                .iter()
                .filter(|it| matches!(it.outcome, Outcome::Unknown(_)))
                .count()),
        )
    }
}

/// Sets the groups' configs and creates the topics. It may be repeated after an error.
pub async fn create(administrator: &Administrator, partitions: u32) -> Result<(), ClientError> {
    // First, so that no broker knows the topic without them.
    for group in GROUPS {
        administrator.configure_group(group.id, &group.configs()).await?;
    }
    let min_insync = ("min.insync.replicas", "2".to_owned());
    let configs = [min_insync.clone(), ("errors.deadletterqueue.group.enable", "true".to_owned())];
    administrator.create_undeclared_topic(DEAD_LETTER_TOPIC, DEAD_LETTER_PARTITIONS, &configs).await?;
    administrator.create_topic(JOBS, partitions, &[min_insync]).await.map(drop)
}

/// Writes records with a few keys until the run is stopped.
pub async fn produce(run: Run, name: String) {
    let key_of = |seq| (seq % KEYS > 0).then(|| vec![(seq % KEYS) as u8]);
    kafka::produce_to(run, name, BURSTS, vltava_history::event::Acks::All, |run, _| run.topic(JOBS), key_of)
        .await;
}
