//! A process has one broker epoch until it is unregistered, and a broker epoch belongs to one process. A
//! broker's epochs only increase, and it serves only after it has seen its own registration in the metadata.

use std::collections::{BTreeMap, BTreeSet};

use vltava_broker_core::state::BrokerState;
use vltava_metadata::{Delta, Image};
use vltava_model::{BrokerEpoch, IncarnationId, NodeId};

use super::{CheckResult, ProcessId};

#[derive(Default)]
pub struct Registrations {
    processes: BTreeMap<(NodeId, BrokerEpoch), IncarnationId>,
    epochs: BTreeMap<(NodeId, IncarnationId), BrokerEpoch>,
    process_epochs: BTreeMap<ProcessId, BrokerEpoch>,
    /// Registrations that an administrator ended.
    unregistered: BTreeSet<(NodeId, BrokerEpoch)>,
}

impl Registrations {
    /// Checks the change from one committed image to a later one.
    pub fn check_delta(&mut self, delta: &Delta) -> CheckResult {
        for (node, change) in delta.brokers() {
            if let (Some(before), Some(after)) = (change.before(), change.after())
                && after.broker_epoch < before.broker_epoch
            {
                let from = before.broker_epoch;
                let to = after.broker_epoch;
                return Err(format!("the epoch of broker {node} went back from {from} to {to}"));
            }
            if let (Some(before), None) = (change.before(), change.after()) {
                self.unregistered.insert((*node, before.broker_epoch));
            }
            if let Some(broker) = change.after() {
                self.check_owner(*node, broker.broker_epoch, broker.incarnation)?;
            }
        }
        Ok(())
    }

    /// `image` is the broker's own.
    pub fn check_broker(&mut self, process: ProcessId, broker: &BrokerState, image: &Image) -> CheckResult {
        let epoch = broker.broker_epoch();
        if epoch == BrokerEpoch::default() {
            return Ok(());
        }
        let node = broker.node_id;
        self.check_process(process, node, epoch, broker.registration.incarnation)?;
        let known = image.broker(node).map(|broker| broker.broker_epoch);
        if broker.is_active() && known < Some(epoch) && !self.unregistered.contains(&(node, epoch)) {
            return Err(format!("broker {node} serves under epoch {epoch}, its metadata say {known:?}"));
        }
        Ok(())
    }

    fn check_process(
        &mut self,
        process: ProcessId,
        node: NodeId,
        epoch: BrokerEpoch,
        incarnation: IncarnationId,
    ) -> CheckResult {
        match self.process_epochs.insert(process, epoch) {
            Some(known) if known == epoch => Ok(()),
            None => self.check_owner(node, epoch, incarnation),
            Some(known) if known < epoch && self.unregistered.contains(&(node, known)) => {
                self.check_owner(node, epoch, incarnation)
            }
            Some(known) => Err(format!("the process of broker {node} had epoch {known}, now {epoch}")),
        }
    }

    fn check_owner(&mut self, node: NodeId, epoch: BrokerEpoch, incarnation: IncarnationId) -> CheckResult {
        let known = *self.processes.entry((node, epoch)).or_insert(incarnation);
        if known != incarnation {
            return Err(format!("epoch {epoch} of broker {node} belongs to two processes"));
        }
        let known = *self.epochs.entry((node, incarnation)).or_insert(epoch);
        if known < epoch && self.unregistered.contains(&(node, known)) {
            self.epochs.insert((node, incarnation), epoch);
        } else if known != epoch && !self.unregistered.contains(&(node, epoch)) {
            return Err(format!("a process of broker {node} has epochs {known} and {epoch}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::HostId;

    #[test]
    fn a_process_with_two_epochs_and_an_epoch_with_two_processes_are_reported() {
        let mut registrations = Registrations::default();
        let node = NodeId::new(11);
        let one = IncarnationId::new(1);
        let other = IncarnationId::new(2);
        let low = BrokerEpoch::new(5);
        let high = BrokerEpoch::new(6);
        let process = |start| ProcessId { host: HostId(4), start };
        registrations.check_process(process(1), node, low, one).unwrap();
        registrations.check_process(process(1), node, low, one).unwrap();
        registrations.check_owner(node, high, other).unwrap();
        for result in [
            registrations.check_process(process(1), node, high, one),
            registrations.check_process(process(2), node, low, other),
            registrations.check_owner(node, BrokerEpoch::new(7), one),
        ] {
            assert!(result.unwrap_err().contains("epoch"));
        }
    }

    #[test]
    fn a_process_may_register_again_after_it_was_unregistered() {
        let mut registrations = Registrations::default();
        let node = NodeId::new(11);
        let incarnation = IncarnationId::new(1);
        let process = ProcessId { host: HostId(4), start: 1 };
        registrations.check_process(process, node, BrokerEpoch::new(5), incarnation).unwrap();
        registrations.unregistered.insert((node, BrokerEpoch::new(5)));
        registrations.check_process(process, node, BrokerEpoch::new(8), incarnation).unwrap();
        assert!(registrations.check_process(process, node, BrokerEpoch::new(9), incarnation).is_err());
    }
}
