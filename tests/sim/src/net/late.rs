//! Connections through a proxy that holds requests, and delivers them even after their sender has given up.
//!
//! The data keeps its pace. If it arrived at once, the receiver would see each request together with its
//! cancellation, and never execute it.

use std::io::ErrorKind;
use std::task::Waker;

use super::{EndpointState, net};
use crate::clock::Millis;
use crate::host::HostId;
use crate::trace;

/// Delays all that the dialling ends of some open connections between two machines send. Returns those connections.
pub fn delay_requests(one: HostId, other: HostId, permille: u64, delay: Millis) -> Vec<u64> {
    let mut net = net();
    let mut chosen = net.pick_between(one, other, permille);
    chosen.retain(|id| net.end(*id, 0).state == EndpointState::Open);
    for id in &chosen {
        trace::note("delay", &[*id, delay], format_args!("connection {id} between {one} and {other}"));
        net.end(*id, 0).proxy_delay = delay;
    }
    chosen
}

/// Resets connections at their dialling ends only. What these have sent is still delivered.
pub fn abandon_connections(conns: &[u64]) {
    for id in conns {
        let mut net = net();
        if net.conns.contains_key(id) {
            trace::note("abandon", &[*id], format_args!("connection {id}"));
            let wakers = net.break_end(*id, 0, ErrorKind::ConnectionReset);
            drop(net);
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}
