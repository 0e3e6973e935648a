//! Disk replacement: a broker restarts empty or is lost, a controller rejoins as a new voter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;

use super::{DataLoss, Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;
use crate::cluster_view::ClusterView;
use crate::disk::pick;

/// A broker's disk is replaced by an empty one.
#[derive(Default)]
pub struct WipeBroker {
    node: Option<u32>,
}

impl Fault for WipeBroker {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        if testbed.has_data_loss(Role::Broker) {
            return Ok(None);
        }
        let Some(node) = testbed.claim(Some(Role::Broker), "wipe", rng) else { return Ok(None) };
        self.node = Some(node);
        testbed.cluster.kill(node)?;
        let used = testbed.cluster.node(node).disk.used();
        if testbed.cluster.node(node).role == Role::Both {
            // The metadata survives as if it had a disk of its own. `ReplaceController` loses both.
            let disk = testbed.cluster.node(node).disk.path();
            std::fs::remove_dir_all(disk.join("log"))?;
            std::fs::File::open(disk)?.sync_all()?;
        } else {
            testbed.cluster.node_mut(node).disk.wipe()?;
        }
        testbed.data_losses.push(DataLoss::Broker { node, has_left_isr: false });
        let lost = used.saturating_sub(testbed.cluster.node(node).disk.used());
        Ok(Some(Injection::new(vec![node], format!("{} KiB lost", lost / 1024))))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}

/// A controller's disk is replaced; then the old voter is removed and the new one added, as an operator
/// would. The cluster may be faster, and without an operator it has to do both itself.
#[derive(Default)]
pub struct ReplaceController {
    node: Option<(u32, Vec<u8>)>,
}

const RETRY_INTERVAL: Duration = Duration::from_millis(700);

impl Fault for ReplaceController {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Ok(quorum) = testbed.view.quorum() else { return Ok(None) };
        let is_combined = !testbed.cluster.ids(Role::Both).is_empty();
        if testbed.has_data_loss(Role::Controller)
            || (is_combined && testbed.has_data_loss(Role::Broker))
            || quorum.voters.len() != testbed.cluster.ids(Role::Controller).len()
        {
            return Ok(None);
        }
        let Some(node) = testbed.claim(Some(Role::Controller), "replace", rng) else { return Ok(None) };
        let Some(voter) = quorum.voters.iter().find(|voter| voter.id == node) else {
            testbed.release(node);
            return Ok(None);
        };
        self.node = Some((node, voter.directory_id.to_vec()));
        testbed.cluster.kill(node)?;
        testbed.cluster.node_mut(node).disk.wipe()?;
        testbed
            .data_losses
            .push(DataLoss::Controller { node, is_replaced: Arc::new(AtomicBool::new(false)) });
        if is_combined {
            testbed.data_losses.push(DataLoss::Broker { node, has_left_isr: false });
        }
        let active = if quorum.leader_id == Some(node) { "it was active" } else { "" };
        Ok(Some(Injection::new(vec![node], active)))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        let Some((node, old)) = self.node.take() else { return Ok(()) };
        testbed.cluster.start(node)?;
        testbed.release(node);
        let data_losses = testbed.data_losses.iter();
        let mut is_replaced = data_losses.filter_map(|loss| match loss {
            DataLoss::Controller { node: of, is_replaced } if *of == node => Some(is_replaced.clone()),
            _ => None,
        });
        let Some(is_replaced) = is_replaced.next_back() else { return Ok(()) };
        let address = testbed.cluster.net.addresses(node).controller.1;
        let view = testbed.view.clone();
        let is_over = testbed.is_over.clone();
        let has_operator = testbed.has_operator;
        std::thread::spawn(move || {
            while !is_over.load(Ordering::SeqCst) && !is_replaced.load(Ordering::SeqCst) {
                match replace_voter(&view, node, &old, &address, has_operator) {
                    Ok(done) => is_replaced.store(done, Ordering::SeqCst),
                    // Fails while there is no active controller: retry.
                    Err(_) => std::thread::sleep(RETRY_INTERVAL),
                }
            }
        });
        Ok(())
    }
}

/// Takes the next step of `vltava quorum remove` and `vltava quorum add`; returns whether the voter is
/// replaced.
fn replace_voter(
    view: &ClusterView,
    node: u32,
    old: &[u8],
    address: &str,
    has_operator: bool,
) -> Result<bool, String> {
    let quorum = view.quorum()?;
    // During a swap, both directories vote.
    let has_old_voter = quorum.voters.iter().any(|voter| voter.directory_id == old);
    match quorum.voters.iter().find(|voter| voter.id == node) {
        Some(_) if !has_old_voter => Ok(true),
        _ if !has_operator => Err("the cluster has not replaced the voter yet".to_owned()),
        Some(_) => view.remove_voter(node, old).map(|()| false),
        None => view.add_voter(node, address).map(|()| false),
    }
}

/// A broker is lost with its disk. An empty machine takes its id only after the cluster has rebuilt its replicas.
pub struct BrokerLoss;

impl Fault for BrokerLoss {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Ok(partitions) = testbed.view.partitions() else { return Ok(None) };
        let brokers = testbed.cluster.ids(Role::Broker).len();
        let can_rebuild = partitions.iter().all(|it| it.isr.len() > 1 && it.replicas.len() < brokers);
        if testbed.has_operator || testbed.has_data_loss(Role::Broker) || !can_rebuild {
            return Ok(None);
        }
        let mut nodes = testbed.free_nodes(Some(Role::Broker));
        nodes.retain(|node| testbed.cluster.node(*node).role == Role::Broker);
        let Some(node) = pick(&nodes, rng).and_then(|node| testbed.claim_node(*node, "loss")) else {
            return Ok(None);
        };
        testbed.cluster.kill(node)?;
        testbed.cluster.node_mut(node).disk.wipe()?;
        testbed.cluster.node_mut(node).is_lost = true;
        testbed.data_losses.push(DataLoss::Machine { node });
        let replicas = partitions.iter().filter(|it| it.replicas.contains(&node)).count();
        Ok(Some(Injection::new(vec![node], format!("{replicas} replicas lost"))))
    }

    fn heal(&mut self, _: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        Ok(())
    }
}
