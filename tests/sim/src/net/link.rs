//! One direction between two machines: its latency, and whether traffic passes.

use std::collections::VecDeque;

use rand::RngExt;

use super::{ConnId, NetEvent, NetworkOptions};
use crate::clock::Millis;
use crate::random::Random;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    Flows,
    /// Events are held back, as under packet loss: the sender retransmits until they pass.
    Stalls,
}

pub struct Link {
    /// The minimum.
    latency: Millis,
    /// The most that is added to it at random.
    jitter: Millis,
    /// Added to the latency while a fault lasts.
    pub extra: Millis,
    pub traffic: Traffic,
    held: VecDeque<NetEvent>,
}

impl Link {
    pub(super) fn new(random: &mut Random, options: NetworkOptions) -> Self {
        let latency = random.random_range(options.latency_min..=options.latency_max);
        let jitter = random.random_range(0..=options.latency_max);
        Self { latency, jitter, extra: 0, traffic: Traffic::Flows, held: VecDeque::new() }
    }

    /// Adds a permanent delay, which healing a fault does not remove.
    pub fn lengthen(&mut self, delay: Millis) {
        self.latency += delay;
    }

    /// Holds an event if the link stalls, and otherwise returns it.
    pub(super) fn hold(&mut self, event: NetEvent) -> Option<NetEvent> {
        match self.traffic {
            Traffic::Stalls => {
                self.held.push_back(event);
                None
            }
            Traffic::Flows => Some(event),
        }
    }

    /// The same for events that were sent before all that are held already.
    pub(super) fn hold_first(&mut self, events: Vec<NetEvent>) -> Vec<NetEvent> {
        match self.traffic {
            Traffic::Stalls => {
                events.into_iter().rev().for_each(|event| self.held.push_front(event));
                Vec::new()
            }
            Traffic::Flows => events,
        }
    }

    /// The latency of the next event.
    pub(super) fn delay(&mut self, random: &mut Random) -> Millis {
        let slow = random.random_range(0..8) == 0;
        let jitter = if slow { random.random_range(0..=self.jitter) } else { 0 };
        self.latency + self.extra + jitter
    }

    /// The held events, if traffic flows again.
    pub(super) fn release(&mut self) -> Vec<NetEvent> {
        match self.traffic {
            Traffic::Flows => self.held.drain(..).collect(),
            Traffic::Stalls => Vec::new(),
        }
    }

    pub(super) fn drop_events(&mut self, conn: ConnId) {
        self.held.retain(|event| event.conn != conn);
    }
}
