//! The network between simulated machines: connections are ordered byte streams, over links that can be slow
//! or stall.
//!
//! Whatever one machine sends reaches another as an event that is due at least one step later, so the order
//! in which machines are stepped does not matter.

mod late;
mod link;
mod stream;
mod stuck;

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;

use bytes::Bytes;
use rand::RngExt;

use crate::clock::{self, Millis};
use crate::host::{self, HostId};
use crate::random::{self, Random};
use crate::trace;

pub use late::{abandon_connections, delay_requests};
pub use link::{Link, Traffic};
pub use stream::{SimListener, install};
use stuck::Stuck;
pub use stuck::{stick_connections, unstick_connections};

/// Unread bytes in one direction of a connection before its writer blocks.
const WINDOW: usize = 1 << 20;

static NET: OnceLock<Mutex<SimNetwork>> = OnceLock::new();

type ConnId = u64;

/// One of the two ends of a connection: 0 dialled, 1 accepted.
type Side = usize;

/// Woken after the network's lock is released: a waker may drop its task, which may own connections.
type Wakers = Vec<Waker>;

struct SimNetwork {
    random: Random,
    options: NetworkOptions,
    links: BTreeMap<(HostId, HostId), Link>,
    conns: BTreeMap<ConnId, Conn>,
    last_conn: ConnId,
    last_event: u64,
    /// By host id.
    inboxes: Vec<Inbox>,
    listeners: BTreeMap<(HostId, u16), Backlog>,
    stuck: Stuck,
}

/// The events in flight to a machine, by due time and sending order.
type Inbox = BTreeMap<(Millis, u64), NetEvent>;

/// Connections that wait to be accepted.
#[derive(Default)]
struct Backlog {
    waiting: VecDeque<ConnId>,
    waker: Option<Waker>,
}

struct Conn {
    port: u16,
    /// If set, a dropped end sends no reset when something arrives for it.
    is_blackholed: bool,
    ends: [Endpoint; 2],
}

struct Endpoint {
    host: HostId,
    state: EndpointState,
    /// Arrived and not yet read.
    unread: VecDeque<Bytes>,
    /// The peer has sent its FIN.
    has_peer_finished: bool,
    /// This end has sent its FIN.
    is_shut_down: bool,
    /// Sent by this end and not yet read by the other.
    unacked: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// When the last event that this end sent is due.
    last_due: Millis,
    /// How long a proxy holds what this end sends.
    proxy_delay: Millis,
    /// The numbers of events that this end has sent and received.
    sent: u64,
    received: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EndpointState {
    Opening,
    Open,
    Broken(ErrorKind),
    /// Its process has closed it, or was killed.
    Dropped,
}

#[derive(Debug)]
struct NetEvent {
    conn: ConnId,
    /// The end that it reaches.
    side: Side,
    /// Its sequence number, for asserting that a connection never reorders.
    number: u64,
    packet: Packet,
}

#[derive(Debug)]
enum Packet {
    Dial,
    Accepted,
    /// Nothing listens on the port.
    Refused,
    Bytes(Bytes),
    /// No more bytes will come.
    Finish,
    Reset,
}

impl Packet {
    fn number(&self) -> u64 {
        match self {
            Self::Dial => 1,
            Self::Accepted => 2,
            Self::Refused => 3,
            Self::Bytes(bytes) => u64::from(crc32c::crc32c(bytes)) << 32 | bytes.len() as u64,
            Self::Finish => 4,
            Self::Reset => 5,
        }
    }
}

impl std::fmt::Display for Packet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{} bytes", bytes.len()),
            other => write!(f, "{other:?}"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct NetworkOptions {
    /// The lowest latency of a link; no step may be longer.
    pub latency_min: Millis,
    pub latency_max: Millis,
}

pub fn create(seed: u64, options: NetworkOptions) {
    let net = SimNetwork {
        random: random::stream(seed, "network"),
        options,
        links: BTreeMap::new(),
        conns: BTreeMap::new(),
        last_conn: 0,
        last_event: 0,
        inboxes: Vec::new(),
        listeners: BTreeMap::new(),
        stuck: Stuck::default(),
    };
    assert!(NET.set(Mutex::new(net)).is_ok(), "there is one network");
}

fn net() -> MutexGuard<'static, SimNetwork> {
    NET.get().expect("created before any machine runs").lock().unwrap_or_else(PoisonError::into_inner)
}

/// When the next event is due for a machine.
pub fn next_delivery(host: HostId) -> Option<Millis> {
    net().inboxes.get(host.0 as usize)?.first_key_value().map(|((due, _), _)| *due)
}

/// Delivers the events that are due by `now`.
pub fn deliver(host: HostId, now: Millis) {
    loop {
        let wakers = {
            let mut net = net();
            let Some(event) = net.take_due(host, now) else { return };
            net.arrive(host, event)
        };
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// Drops the events that are due by `now`, for a machine without power.
pub fn discard(host: HostId, now: Millis) {
    let mut net = net();
    while net.take_due(host, now).is_some() {}
}

pub fn change_link(from: HostId, to: HostId, change: impl FnOnce(&mut Link)) {
    let mut net = net();
    let link = net.link(from, to);
    change(link);
    let released = link.release();
    trace::note(
        "link",
        &[from.0, to.0, released.len() as u64],
        format_args!("{from} to {to}: {:?}, {} held", link.traffic, released.len()),
    );
    for event in released {
        net.transmit(from, to, event);
    }
}

/// Resets each connection between two machines with this probability; data in flight is lost.
pub fn reset_connections(one: HostId, other: HostId, permille: u64) {
    let mut wakers = Wakers::new();
    {
        let mut net = net();
        for id in net.pick_between(one, other, permille) {
            trace::note("reset", &[id], format_args!("connection {id} between {one} and {other}"));
            wakers.extend(net.break_both(id));
        }
    }
    wakers.into_iter().for_each(Waker::wake);
}

/// What happens to the connections of a process that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disconnect {
    /// Its operating system resets them.
    Reset,
    /// After a power cut: a peer gets a reset only when it sends something after the reboot.
    Silent,
    /// Peers never get a reset: what they send is dropped.
    Blackhole,
}

/// Closes the connections and listeners of a process that has ended.
pub fn disconnect(host: HostId, disconnect: Disconnect) {
    let mut dropped = Vec::new();
    {
        let mut net = net();
        let listening: Vec<_> = net.listeners.keys().filter(|(of, _)| *of == host).copied().collect();
        dropped.extend(listening.iter().filter_map(|key| net.listeners.remove(key)));
        let sides = |(id, conn): (&ConnId, &Conn)| {
            let own = [0, 1].map(|side| (*id, side, conn.ends[side].host == host));
            own.into_iter().filter(|(.., is_own)| *is_own)
        };
        let own: Vec<(ConnId, Side, bool)> = net.conns.iter().flat_map(sides).collect();
        for (id, side, _) in own {
            if !net.conns.contains_key(&id) || net.end(id, side).state == EndpointState::Dropped {
                continue;
            }
            net.end(id, side).state = EndpointState::Dropped;
            match disconnect {
                Disconnect::Reset => net.send(id, side, Packet::Reset),
                Disconnect::Silent => {}
                Disconnect::Blackhole => net.blackhole(id),
            }
            net.remove_if_closed(id);
        }
        if disconnect != Disconnect::Reset {
            net.inbox(host).clear();
        }
    }
}

impl SimNetwork {
    fn inbox(&mut self, host: HostId) -> &mut Inbox {
        let slot = host.0 as usize;
        if self.inboxes.len() <= slot {
            self.inboxes.resize_with(slot + 1, Inbox::new);
        }
        &mut self.inboxes[slot]
    }

    fn take_due(&mut self, host: HostId, now: Millis) -> Option<NetEvent> {
        let first = self.inbox(host).first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    fn end(&mut self, id: ConnId, side: Side) -> &mut Endpoint {
        let conn = self.conns.get_mut(&id).expect("a connection is kept as long as one of its ends");
        &mut conn.ends[side]
    }

    fn blackhole(&mut self, id: ConnId) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.is_blackholed = true;
        }
    }

    fn link(&mut self, from: HostId, to: HostId) -> &mut Link {
        self.links.entry((from, to)).or_insert_with(|| Link::new(&mut self.random, self.options))
    }

    /// Sends from one end to the other.
    fn send(&mut self, id: ConnId, from: Side, packet: Packet) {
        let sender = self.end(id, from).host;
        let receiver = self.end(id, 1 - from).host;
        // A process that has exited sends nothing, but its operating system still sends resets.
        if host::is_dying(sender) && !matches!(packet, Packet::Reset | Packet::Refused) {
            return;
        }
        let end = self.end(id, from);
        let number = end.sent;
        end.sent += 1;
        self.transmit(sender, receiver, NetEvent { conn: id, side: 1 - from, number, packet });
    }

    fn transmit(&mut self, from: HostId, to: HostId, event: NetEvent) {
        // The link comes first: its held events were sent before any that it passes on to a stuck connection.
        let Some(event) = self.link(from, to).hold(event) else { return };
        let Some(event) = self.stuck.hold(event) else { return };
        let link = self.links.entry((from, to)).or_insert_with(|| Link::new(&mut self.random, self.options));
        let delay = link.delay(&mut self.random);
        let Some(conn) = self.conns.get_mut(&event.conn) else { return };
        let sender = &mut conn.ends[1 - event.side];
        sender.last_due = sender.last_due.max(clock::now() + delay + sender.proxy_delay);
        self.last_event += 1;
        let slot = (sender.last_due, self.last_event);
        self.inbox(to).insert(slot, event);
    }

    /// Applies an event, and returns the tasks to wake.
    fn arrive(&mut self, host: HostId, event: NetEvent) -> Wakers {
        let NetEvent { conn: id, side, number, packet } = event;
        trace::note(
            "arrive",
            &[host.0, id, side as u64, packet.number()],
            format_args!("{host} connection {id}.{side} {packet}"),
        );
        if !self.conns.contains_key(&id) {
            return Wakers::new();
        }
        let sender = self.end(id, 1 - side);
        let is_late = sender.proxy_delay > 0 && sender.state == EndpointState::Dropped;
        let end = self.end(id, side);
        assert!(
            number >= end.received,
            "connection {id} delivered event {number} to side {side} after {}",
            end.received
        );
        end.received = number + 1;
        if end.state == EndpointState::Dropped {
            let is_blackholed = self.conns.get(&id).is_some_and(|conn| conn.is_blackholed);
            if matches!(packet, Packet::Bytes(_) | Packet::Accepted) && !is_blackholed {
                self.send(id, side, Packet::Reset);
            }
            return Wakers::new();
        }
        match packet {
            Packet::Dial => return self.admit(host, id),
            Packet::Accepted => end.state = EndpointState::Open,
            Packet::Refused => return self.break_end(id, side, ErrorKind::ConnectionRefused),
            Packet::Reset => return self.break_end(id, side, ErrorKind::ConnectionReset),
            Packet::Bytes(bytes) => {
                if is_late {
                    vltava_model::mark_branch!(LateDataDelivered);
                }
                end.unread.push_back(bytes);
            }
            Packet::Finish => end.has_peer_finished = true,
        }
        end.reader.take().into_iter().collect()
    }

    /// Puts a new connection into its listener's backlog.
    fn admit(&mut self, host: HostId, id: ConnId) -> Wakers {
        let port = self.conns.get(&id).map_or(0, |conn| conn.port);
        let Some(backlog) = self.listeners.get_mut(&(host, port)) else {
            self.send(id, 1, Packet::Refused);
            self.end(id, 1).state = EndpointState::Dropped;
            self.remove_if_closed(id);
            return Wakers::new();
        };
        backlog.waiting.push_back(id);
        let waker = backlog.waker.take();
        self.end(id, 1).state = EndpointState::Open;
        self.send(id, 1, Packet::Accepted);
        waker.into_iter().collect()
    }

    fn break_end(&mut self, id: ConnId, side: Side, kind: ErrorKind) -> Wakers {
        let end = self.end(id, side);
        if end.state == EndpointState::Dropped {
            return Wakers::new();
        }
        end.state = EndpointState::Broken(kind);
        end.unread.clear();
        end.reader.take().into_iter().chain(end.writer.take()).collect()
    }

    /// Picks each connection between two machines with this probability.
    fn pick_between(&mut self, one: HostId, other: HostId, permille: u64) -> Vec<ConnId> {
        let connects = |conn: &Conn| {
            let hosts = [conn.ends[0].host, conn.ends[1].host];
            hosts == [one, other] || hosts == [other, one]
        };
        let mut between: Vec<ConnId> =
            self.conns.iter().filter(|(_, conn)| connects(conn)).map(|(id, _)| *id).collect();
        between.retain(|_| self.random.random_range(0..1000) < permille);
        between
    }

    /// Breaks a connection at both ends; data in flight is lost.
    fn break_both(&mut self, id: ConnId) -> Wakers {
        self.drop_events(id);
        if !self.conns.contains_key(&id) {
            return Wakers::new();
        }
        let [one, other] = [0, 1].map(|side| self.break_end(id, side, ErrorKind::ConnectionReset));
        one.into_iter().chain(other).collect()
    }

    fn drop_events(&mut self, id: ConnId) {
        for inbox in &mut self.inboxes {
            inbox.retain(|_, event| event.conn != id);
        }
        for link in self.links.values_mut() {
            link.drop_events(id);
        }
        self.stuck.drop_events(id);
    }

    /// Removes a connection when both ends are dropped. Any wakers left in it belong to killed processes, and
    /// are dropped with their runtimes, not here.
    fn remove_if_closed(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(&id) else { return };
        if conn
            .ends
            .iter()
            .all(|end| end.state == EndpointState::Dropped && end.reader.is_none() && end.writer.is_none())
        {
            self.conns.remove(&id);
        }
    }
}

impl Endpoint {
    fn new(host: HostId) -> Self {
        Self {
            host,
            state: EndpointState::Opening,
            unread: VecDeque::new(),
            has_peer_finished: false,
            is_shut_down: false,
            unacked: 0,
            reader: None,
            writer: None,
            last_due: 0,
            proxy_delay: 0,
            sent: 0,
            received: 0,
        }
    }
}
