//! Decides whether this broker serves clients.
//!
//! It starts serving once its own metadata show it as unfenced: before that it would report an empty cluster,
//! and clients would believe it. If the controllers become unreachable, it keeps serving with the last
//! committed metadata. It stops when it has left the cluster, because its metadata are stale and get no more
//! updates.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use vltava_metadata::{BrokerState, Image};
use vltava_model::{BrokerEpoch, NodeId};
use vltava_node::outage::Outage;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The broker has not been unfenced since it started.
    Starting,
    Serving,
    /// The broker was unregistered, and the controller refuses a new registration.
    Left,
}

pub struct Admission {
    phase: watch::Sender<Phase>,
    /// Rate-limits the log lines about rejected clients.
    outage: Mutex<Outage>,
}

impl Default for Admission {
    fn default() -> Self {
        Self { phase: watch::Sender::new(Phase::Starting), outage: Mutex::default() }
    }
}

impl Admission {
    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub fn phases(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Updates the phase from a newly published image. `epoch` is that of the current registration: an
    /// earlier registration may also have ended unfenced.
    pub fn follow(&self, image: &Image, node: NodeId, epoch: BrokerEpoch) {
        match image.broker(node) {
            Some(broker) if broker.broker_epoch == epoch && broker.state != BrokerState::Fenced => {
                self.set_phase(Phase::Serving);
            }
            None if self.phase() == Phase::Serving => self.set_phase(Phase::Left),
            Some(_) | None => {}
        }
    }

    /// Records that the controller refuses to register this broker again.
    pub fn leave(&self) {
        self.set_phase(Phase::Left);
    }

    fn set_phase(&self, to: Phase) {
        if to == Phase::Serving {
            self.outage().over();
        }
        self.phase.send_if_modified(|phase| std::mem::replace(phase, to) != to);
    }

    /// Records a rejected client. Returns how long clients have been rejected, if a log line is due.
    pub fn record_rejection(&self, why: &str) -> Option<Duration> {
        self.outage().lasts(why)
    }

    fn outage(&self) -> std::sync::MutexGuard<'_, Outage> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until the broker has left the cluster.
pub async fn left(mut phases: watch::Receiver<Phase>) {
    if phases.wait_for(|phase| *phase == Phase::Left).await.is_err() {
        // The broker was dropped, and closes its listeners itself.
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ME, registered};

    #[test]
    fn clients_are_served_from_the_first_unfencing_until_the_broker_has_left() {
        let admission = Admission::default();
        let after = |broker| {
            admission.follow(&registered(broker), ME, BrokerEpoch::new(7));
            admission.phase()
        };
        assert_eq!(after(None), Phase::Starting, "it is not registered");
        assert_eq!(
            after(Some((3, BrokerState::Active))),
            Phase::Starting,
            "that epoch is the previous process's"
        );
        assert_eq!(after(Some((7, BrokerState::Fenced))), Phase::Starting);
        assert_eq!(after(Some((7, BrokerState::Active))), Phase::Serving);
        assert_eq!(after(Some((7, BrokerState::Fenced))), Phase::Serving, "it has lost its session");
        assert_eq!(after(Some((7, BrokerState::ShuttingDown))), Phase::Serving);
        assert_eq!(after(None), Phase::Left);
        assert_eq!(after(Some((7, BrokerState::Fenced))), Phase::Left);
        assert_eq!(after(Some((7, BrokerState::Active))), Phase::Serving, "it has registered again");
        admission.leave();
        assert_eq!(admission.phase(), Phase::Left);
    }
}
