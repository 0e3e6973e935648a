//! Disk replacement: a broker restarts empty, a controller rejoins as a new voter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;

use super::{DataLoss, Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;
use crate::cluster_view::ClusterView;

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
/// would.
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
        std::thread::spawn(move || {
            while !is_over.load(Ordering::SeqCst) && !is_replaced.load(Ordering::SeqCst) {
                match replace_voter(&view, node, &old, &address) {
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
fn replace_voter(view: &ClusterView, node: u32, old: &[u8], address: &str) -> Result<bool, String> {
    let quorum = view.quorum()?;
    let voter = quorum.voters.iter().find(|voter| voter.id == node);
    match voter {
        Some(voter) if voter.directory_id == old => view.remove_voter(node, old).map(|()| false),
        Some(_) => Ok(true),
        None => view.add_voter(node, address).map(|()| false),
    }
}
