//! Decides whether this broker serves clients.
//!
//! It starts serving once its own metadata show it as unfenced: before that it would report an empty cluster,
//! and clients would believe it. If the controllers become unreachable, it keeps serving with the last
//! committed metadata. It stops when it has left the cluster, because its metadata are stale and get no more
//! updates, and while it is isolated ([`crate::connectivity::isolation`]).

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::watch;
use vltava_metadata::{BrokerState, Image};
use vltava_model::locking::MutexExt;
use vltava_model::{BrokerEpoch, NodeId};
use vltava_node::outage::Outage;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdmissionPhase {
    /// The broker has not been unfenced since it started.
    Starting,
    Serving,
    /// The broker is cut off from a cluster that may have continued without it. It serves only the records of
    /// partitions that no other broker can lead.
    Isolated,
    /// The broker was unregistered, or the controller refuses its registration.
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
                self.change_phase(&[AdmissionPhase::Starting, AdmissionPhase::Left], AdmissionPhase::Serving);
            }
            Some(_) => {}
            None => {
                self.change_phase(&[AdmissionPhase::Serving, AdmissionPhase::Isolated], AdmissionPhase::Left)
            }
        }
    }

    /// Records that the controller refuses to register this broker again.
    pub fn leave(&self) {
        self.phase.send_replace(AdmissionPhase::Left);
    }

    pub fn set_isolated(&self, is_isolated: bool) {
        match is_isolated {
            true => self.change_phase(&[AdmissionPhase::Serving], AdmissionPhase::Isolated),
            false => self.change_phase(&[AdmissionPhase::Isolated], AdmissionPhase::Serving),
        }
    }

    pub fn is_isolated(&self) -> bool {
        self.phase() == AdmissionPhase::Isolated
    }

    fn change_phase(&self, from: &[AdmissionPhase], to: AdmissionPhase) {
        if self.phase.send_if_modified(|phase| from.contains(phase) && std::mem::replace(phase, to) != to) {
            self.outage().reset();
        }
    }

    /// Records a rejected client. Returns how long clients have been rejected, if a log line is due.
    pub fn record_rejection(&self, why: &str) -> Option<Duration> {
        self.outage().record_failure(why)
    }

    fn outage(&self) -> std::sync::MutexGuard<'_, Outage> {
        self.outage.locked()
    }
}

/// Waits until the broker has left the cluster.
pub async fn wait_until_left(mut phases: watch::Receiver<AdmissionPhase>) {
    if phases.wait_for(|phase| *phase == AdmissionPhase::Left).await.is_err() {
        // The broker was dropped, and closes its listeners itself.
        std::future::pending().await
    }
}

/// Waits until the broker is isolated or has left the cluster.
pub async fn wait_until_not_serving(mut phases: watch::Receiver<AdmissionPhase>) {
    if phases.wait_for(|phase| *phase != AdmissionPhase::Serving).await.is_err() {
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
        admission.set_isolated(true);
        assert_eq!(after(Some((7, BrokerState::Active))), AdmissionPhase::Isolated, "the image may be stale");
        admission.set_isolated(false);
        assert_eq!(admission.phase(), AdmissionPhase::Serving);
        admission.leave();
        admission.set_isolated(false);
        assert_eq!(admission.phase(), AdmissionPhase::Left);
    }
}
