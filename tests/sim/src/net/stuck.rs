//! Stuck connections: their traffic is held back for long, while others between the same machines work.

use std::collections::BTreeMap;
use std::task::Waker;

use rand::RngExt;

use super::{ConnId, NetEvent, Side, Wakers, net};
use crate::host::HostId;
use crate::trace;

/// The held events, by connection and receiving end.
#[derive(Default)]
pub(super) struct Stuck(BTreeMap<(ConnId, Side), Vec<NetEvent>>);

impl Stuck {
    /// Holds the event if its connection is stuck, and otherwise returns it.
    pub(super) fn hold(&mut self, event: NetEvent) -> Option<NetEvent> {
        match self.0.get_mut(&(event.conn, event.side)) {
            Some(held) => {
                held.push(event);
                None
            }
            None => Some(event),
        }
    }

    pub(super) fn drop_events(&mut self, conn: ConnId) {
        self.0.retain(|(stuck, _), _| *stuck != conn);
    }
}

/// Makes some connections between two machines stuck, in one direction or both, and returns them.
pub fn stick_connections(one: HostId, other: HostId, permille: u64) -> Vec<u64> {
    let mut net = net();
    let chosen = net.pick_between(one, other, permille);
    for id in &chosen {
        let sides: &[Side] = [&[0][..], &[1], &[0, 1]][net.random.random_range(0..3)];
        trace::note("stick", &[*id], format_args!("connection {id} between {one} and {other}, to {sides:?}"));
        for side in sides {
            net.stuck.0.entry((*id, *side)).or_default();
        }
    }
    chosen
}

/// Delivers what stuck connections held, or breaks them.
pub fn unstick_connections(conns: &[u64], is_reset: bool) {
    let mut wakers = Wakers::new();
    {
        let mut net = net();
        for id in conns {
            trace::note(
                "unstick",
                &[*id, u64::from(is_reset)],
                format_args!("connection {id}, breaks: {is_reset}"),
            );
            if is_reset {
                wakers.extend(net.break_both(*id));
                continue;
            }
            for side in [0, 1] {
                let Some(held) = net.stuck.0.remove(&(*id, side)) else { continue };
                let Some(conn) = net.conns.get(id) else { continue };
                let from = conn.ends[1 - side].host;
                let to = conn.ends[side].host;
                let released = net.link(from, to).hold_first(held);
                released.into_iter().for_each(|event| net.transmit(from, to, event));
            }
        }
    }
    wakers.into_iter().for_each(Waker::wake);
}
