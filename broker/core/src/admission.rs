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
pub enum AdmissionPhase {
    /// The broker has not been unfenced since it started.
    Starting,
    Serving,
    /// The broker was unregistered, and the controller refuses a new registration.
    Left,
}

pub struct Admission {
    phase: watch::Sender<AdmissionPhase>,
    /// Rate-limits the log lines about rejected clients.
    outage: Mutex<Outage>,
}

impl Default for Admission {
    fn default() -> Self {
        Self { phase: watch::Sender::new(AdmissionPhase::Starting), outage: Mutex::default() }
    }
}

impl Admission {
    pub fn phase(&self) -> AdmissionPhase {
        *self.phase.borrow()
    }

    pub fn phases(&self) -> watch::Receiver<AdmissionPhase> {
        self.phase.subscribe()
    }

    /// Updates the phase from a newly published image. `epoch` is that of the current registration: an
    /// earlier registration may also have ended unfenced.
    pub fn update(&self, image: &Image, node: NodeId, epoch: BrokerEpoch) {
        match image.broker(node) {
            Some(broker) if broker.broker_epoch == epoch && broker.state != BrokerState::Fenced => {
                self.set_phase(AdmissionPhase::Serving);
            }
            None if self.phase() == AdmissionPhase::Serving => self.set_phase(AdmissionPhase::Left),
            Some(_) | None => {}
        }
    }

    /// Records that the controller refuses to register this broker again.
    pub fn leave(&self) {
        self.set_phase(AdmissionPhase::Left);
    }

    fn set_phase(&self, to: AdmissionPhase) {
        if to == AdmissionPhase::Serving {
            self.outage().reset();
        }
        self.phase.send_if_modified(|phase| std::mem::replace(phase, to) != to);
    }

    /// Records a rejected client. Returns how long clients have been rejected, if a log line is due.
    pub fn record_rejection(&self, why: &str) -> Option<Duration> {
        self.outage().record_failure(why)
    }

    fn outage(&self) -> std::sync::MutexGuard<'_, Outage> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until the broker has left the cluster.
pub async fn wait_until_left(mut phases: watch::Receiver<AdmissionPhase>) {
    if phases.wait_for(|phase| *phase == AdmissionPhase::Left).await.is_err() {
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
            admission.update(&registered(broker), ME, BrokerEpoch::new(7));
            admission.phase()
        };
        assert_eq!(after(None), AdmissionPhase::Starting, "it is not registered");
        assert_eq!(
            after(Some((3, BrokerState::Active))),
            AdmissionPhase::Starting,
            "that epoch is the previous process's"
        );
        assert_eq!(after(Some((7, BrokerState::Fenced))), AdmissionPhase::Starting);
        assert_eq!(after(Some((7, BrokerState::Active))), AdmissionPhase::Serving);
        assert_eq!(after(Some((7, BrokerState::Fenced))), AdmissionPhase::Serving, "it has lost its session");
        assert_eq!(after(Some((7, BrokerState::ShuttingDown))), AdmissionPhase::Serving);
        assert_eq!(after(None), AdmissionPhase::Left);
        assert_eq!(after(Some((7, BrokerState::Fenced))), AdmissionPhase::Left);
        assert_eq!(after(Some((7, BrokerState::Active))), AdmissionPhase::Serving, "it has registered again");
        admission.leave();
        assert_eq!(admission.phase(), AdmissionPhase::Left);
    }
}
