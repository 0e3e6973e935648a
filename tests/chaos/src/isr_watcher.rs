//! Polls the ISRs, to know at any time which replicas could have led a partition.
//!
//! While queries fail, the last ISR that was seen is assumed to hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use vltava_history::event::At;
use vltava_model::TopicPartition;

use crate::Fallible;
use crate::cluster_view::ClusterView;
use crate::run_log::RunLog;

/// A fraction of the time that an election takes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Each partition's ISRs, with the time when each was first seen.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IsrHistory(BTreeMap<TopicPartition, Vec<(At, Vec<u32>)>>);

impl IsrHistory {
    /// Times must not decrease.
    pub fn record(&mut self, at: At, partition: TopicPartition, isr: &[u32]) {
        let history = self.0.entry(partition).or_default();
        if history.last().is_none_or(|(_, last)| last != isr) {
            history.push((at, isr.to_vec()));
        }
    }

    pub fn of(&self, partition: TopicPartition) -> &[(At, Vec<u32>)] {
        self.0.get(&partition).map_or(&[], Vec::as_slice)
    }
}

pub struct IsrWatcher {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<IsrHistory>,
}

impl IsrWatcher {
    pub fn start(view: ClusterView, run_log: Arc<RunLog>) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let should_stop = is_stopped.clone();
        let thread = std::thread::spawn(move || {
            let mut history = IsrHistory::default();
            while !should_stop.load(Ordering::SeqCst) {
                for partition in view.partitions().unwrap_or_default() {
                    let key = TopicPartition::new(partition.id, partition.index);
                    history.record(run_log.now(), key, &partition.isr);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            history
        });
        Self { is_stopped, thread }
    }

    pub fn stop(self) -> Fallible<IsrHistory> {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.thread.join().map_err(|_| "the ISR watcher panicked".into())
    }
}
