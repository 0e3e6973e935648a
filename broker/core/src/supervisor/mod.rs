//! Starts and stops per-partition tasks as leadership and configs change.
//!
//! A [`Service`] says which partitions need a task, and [`run`] keeps one running for each of them.

pub mod partitions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use vltava_model::{MetadataOffset, TopicPartition};

/// How a task gives way to the next task of its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Handover {
    /// The task is cancelled at any await point. Its successor starts once it has been dropped.
    Abort,
    /// The task ends by itself, and then its successor starts.
    Wait,
    /// The task ends by itself, and its successor starts immediately. The task's writes must be fenced.
    Overlap,
}

pub trait Service {
    /// What a task is started for, such as a leader epoch. A different duty needs a new task.
    type Duty: PartialEq;

    const HANDOVER: Handover;

    /// The partitions that need a task according to the current metadata.
    fn duties(&mut self) -> BTreeMap<TopicPartition, Self::Duty>;

    /// If the task ends while its duty remains, it is started again without a delay.
    fn start(&mut self, duty: &Self::Duty) -> BoxFuture<'static, ()>;

    /// Called once for each task before its successor starts. The task has ended by then, except with
    /// [`Handover::Overlap`].
    fn release(&mut self, _duty: &Self::Duty) {}
}

struct RunningTask<D> {
    duty: D,
    task: AbortHandle,
}

/// Supervises a service's tasks for as long as metadata is published.
pub async fn run<S: Service>(mut published: watch::Receiver<MetadataOffset>, mut service: S) {
    let mut tasks = Tasks::default();
    let mut running: BTreeMap<TopicPartition, RunningTask<S::Duty>> = BTreeMap::new();
    loop {
        published.borrow_and_update();
        let duties = service.duties();
        running.retain(|partition, RunningTask { duty, task }| {
            let is_obsolete = duties.get(partition) != Some(&*duty);
            if is_obsolete && S::HANDOVER == Handover::Abort {
                task.abort();
            }
            let is_released = task.is_finished() || (is_obsolete && S::HANDOVER == Handover::Overlap);
            if is_released {
                service.release(duty);
            }
            !is_released
        });
        for (partition, duty) in duties {
            running.entry(partition).or_insert_with(|| {
                let task = tasks.spawn(service.start(&duty));
                RunningTask { duty, task }
            });
        }
        tokio::select! {
            biased;
            () = tasks.reap() => {}
            changed = published.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// Tasks that share their owner's fate: dropping the set aborts them, and their panics propagate to the owner.
/// A service uses this directly if requests start its tasks, rather than metadata.
#[derive(Default)]
pub struct Tasks(JoinSet<()>);

impl Tasks {
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.0.spawn(task)
    }

    /// Waits until a task ends, and removes all that have ended. It is cancellation safe.
    pub async fn reap(&mut self) {
        let Some(first) = self.0.join_next().await else { return std::future::pending().await };
        for ended in std::iter::once(first).chain(std::iter::from_fn(|| self.0.try_join_next())) {
            if let Err(error) = ended
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }
}
