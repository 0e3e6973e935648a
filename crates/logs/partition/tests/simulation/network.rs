//! Streams between followers and leaders: in order within one, in any order across them, and cut at any time,
//! with some messages in flight arriving late.

use std::collections::BTreeMap;

use rand::RngExt;
use vltava_model::{LeaderEpoch, NodeId, Offset};
use vltava_partition::{
    Event, FollowerProgress, FollowerSubscribe, FollowerSuspended, LeaderData, ReplicaIdentity, RequestToken,
    StreamNumber, SubscribeReply,
};

use crate::disk::Record;
use crate::oracle::CheckResult;
use crate::world::{MS, Micros, Process, SimEvent, World};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StreamId(u64);

#[derive(Clone, Debug)]
pub enum Message {
    Subscribe(FollowerSubscribe),
    Suspended(FollowerSuspended),
    Progress(FollowerProgress),
    Reply(SubscribeReply),
    Data { data: LeaderData, records: Vec<Record> },
    Watermark { high_watermark: Offset, log_start: Offset },
}

impl Message {
    fn is_from_follower(&self) -> bool {
        matches!(self, Self::Subscribe(_) | Self::Suspended(_) | Self::Progress(_))
    }
}

#[derive(Debug)]
struct Stream {
    follower: Process,
    leader: NodeId,
    leader_process: Option<Process>,
    leader_epoch: LeaderEpoch,
    subscription: Option<RequestToken>,
    /// When the last message of each direction arrives.
    to_leader: Micros,
    to_follower: Micros,
    /// Messages that would arrive after this time are normally dropped.
    cut: Option<Micros>,
    /// One end closed it gracefully: all messages of the follower arrive, as long as it lives.
    is_closed: bool,
    /// The follower's messages arrive no earlier than this.
    stuck_until: Micros,
}

/// All streams ever opened, and the blocked and slow links.
#[derive(Debug, Default)]
pub struct Network {
    streams: BTreeMap<StreamId, Stream>,
    /// (from, to).
    pub blocked: Vec<(NodeId, NodeId)>,
    /// The maximum delay of each slow link.
    pub slow: BTreeMap<(NodeId, NodeId), Micros>,
}

impl World {
    /// Opens a stream, which replaces the follower's previous one.
    pub fn open_stream(
        &mut self,
        follower: Process,
        leader: NodeId,
        leader_epoch: LeaderEpoch,
        first: Message,
    ) {
        if let Some(old) = self.nodes[&follower.node].stream {
            self.cut(old, false);
        }
        let id = StreamId(self.number());
        let stream = Stream {
            follower,
            leader,
            leader_process: self.nodes[&leader].process(),
            leader_epoch,
            subscription: None,
            to_leader: self.now,
            to_follower: self.now,
            cut: None,
            is_closed: false,
            stuck_until: 0,
        };
        self.network.streams.insert(id, stream);
        self.nodes.get_mut(&follower.node).expect("all nodes are known").stream = Some(id);
        self.send(id, first);
    }

    /// Sends on a stream. A message that cannot get through breaks it.
    pub fn send(&mut self, id: StreamId, message: Message) {
        let stream = &self.network.streams[&id];
        let (from, to) = match message.is_from_follower() {
            true => (stream.follower.node, stream.leader),
            false => (stream.leader, stream.follower.node),
        };
        let is_dead =
            stream.leader_process.is_none() || stream.leader_process != self.nodes[&stream.leader].process();
        let blocked = self.network.blocked.contains(&(from, to));
        let is_lost = self.faults.is_enabled && self.rng.random_bool(self.faults.loss / 20.0);
        if is_dead || blocked || is_lost {
            self.cut(id, true);
            return;
        }
        let slow = self.faults.is_enabled && self.rng.random_bool(0.02);
        let max_delay = if slow { 150 * MS } else { 4 * MS };
        let at =
            self.now + self.delay(max_delay.max(self.network.slow.get(&(from, to)).copied().unwrap_or(0)));
        let stream = self.network.streams.get_mut(&id).expect("streams are never forgotten");
        let last = if message.is_from_follower() { &mut stream.to_leader } else { &mut stream.to_follower };
        *last = at.max(*last).max(if message.is_from_follower() { stream.stuck_until } else { 0 });
        let at = *last;
        if self.faults.is_enabled && self.rng.random_bool(self.faults.duplication) {
            self.later(300 * MS, SimEvent::Message { stream: id, message: message.clone() });
        }
        self.at(at, SimEvent::Message { stream: id, message });
    }

    /// Breaks a stream. Both ends are notified later; the follower only if `notify_follower` is set.
    pub fn cut(&mut self, id: StreamId, notify_follower: bool) {
        let cut_at = self.now + self.delay(30 * MS);
        let stream = self.network.streams.get_mut(&id).expect("streams are never forgotten");
        if stream.cut.is_some() {
            return;
        }
        stream.cut = Some(cut_at);
        stream.is_closed = !notify_follower;
        let follower = stream.follower;
        let leader_epoch = stream.leader_epoch;
        let gone = stream.leader_process.zip(stream.subscription);
        if notify_follower {
            let event = Event::StreamLost { leader_epoch };
            self.later(100 * MS, SimEvent::StreamLost { process: follower, event });
        }
        if let Some((process, subscription)) = gone {
            let follower = follower.node;
            self.later(200 * MS, SimEvent::FollowerGone { process, follower, subscription });
        }
    }

    /// Delays the follower's messages until `until`, even if the stream breaks.
    pub fn hold(&mut self, follower: NodeId, leader: NodeId, until: Micros) {
        let streams = self.network.streams.values_mut().filter(|stream| stream.cut.is_none());
        for stream in streams.filter(|stream| (stream.follower.node, stream.leader) == (follower, leader)) {
            stream.stuck_until = until;
        }
    }

    /// Closes a stream at the leader; the follower's messages in flight still arrive.
    pub fn close_at_leader(&mut self, id: StreamId) {
        self.cut(id, true);
        self.network.streams.get_mut(&id).expect("streams are never forgotten").is_closed = true;
    }

    /// All streams that are open now.
    pub fn open_streams(&self) -> Vec<StreamId> {
        let open = self.network.streams.iter().filter(|(_, stream)| stream.cut.is_none());
        open.map(|(id, _)| *id).collect()
    }

    pub fn stream_ends(&self, id: StreamId) -> (NodeId, NodeId) {
        let stream = &self.network.streams[&id];
        (stream.follower.node, stream.leader)
    }

    /// Records the token under which the leader accepted this stream's subscription.
    pub fn subscribed(&mut self, id: StreamId, subscription: RequestToken) {
        let stream = self.network.streams.get_mut(&id).expect("streams are never forgotten");
        stream.subscription = Some(subscription);
        // A stream that broke earlier could not report the loss under this token.
        if let (Some(_), Some(process)) = (stream.cut, stream.leader_process) {
            let follower = stream.follower.node;
            self.later(200 * MS, SimEvent::FollowerGone { process, follower, subscription });
        }
    }

    pub fn message(&mut self, id: StreamId, message: Message) -> CheckResult {
        let stream = &self.network.streams[&id];
        let receiver = if message.is_from_follower() { stream.leader_process } else { Some(stream.follower) };
        let Some(receiver) = receiver.filter(|receiver| self.is_alive(*receiver)) else {
            self.cut(id, true);
            return Ok(());
        };
        let is_flushed = stream.is_closed && message.is_from_follower() && self.is_alive(stream.follower);
        let is_late = stream.cut.is_some_and(|cut| cut < self.now) && !is_flushed;
        if is_late && !(self.faults.is_enabled && self.rng.random_bool(self.faults.lateness)) {
            return Ok(());
        }
        let stream = &self.network.streams[&id];
        let leader_epoch = stream.leader_epoch;
        let follower = stream.follower;
        match message {
            Message::Subscribe(mut request) => {
                request.token = RequestToken::new(self.number());
                request.stream = StreamNumber::new(id.0);
                self.nodes
                    .get_mut(&receiver.node)
                    .expect("all nodes are known")
                    .pending_subscribes
                    .insert(request.token, id);
                self.step(receiver.node, Event::FollowerSubscribe(request), Vec::new())
            }
            Message::Suspended(notice) => {
                self.step(receiver.node, Event::FollowerSuspended(notice), Vec::new())
            }
            Message::Progress(report) => {
                self.step(receiver.node, Event::FollowerProgress(report), Vec::new())
            }
            Message::Data { data, records } => self.step(receiver.node, Event::LeaderData(data), records),
            Message::Watermark { high_watermark, log_start } => {
                let event = Event::LeaderWatermark { leader_epoch, high_watermark, log_start };
                self.step(receiver.node, event, Vec::new())
            }
            Message::Reply(reply) => match reply {
                SubscribeReply::Accepted { high_watermark, log_start, .. } => {
                    let event = Event::LeaderWatermark { leader_epoch, high_watermark, log_start };
                    self.step(receiver.node, event, Vec::new())
                }
                SubscribeReply::Diverging { epoch, end } => {
                    self.step(receiver.node, Event::LeaderDiverging { leader_epoch, epoch, end }, Vec::new())
                }
                SubscribeReply::StartAt(log_start) => {
                    self.step(receiver.node, Event::LeaderStartAt { leader_epoch, log_start }, Vec::new())
                }
                SubscribeReply::HandingOver { log_start } => {
                    let event = Event::StreamLost { leader_epoch };
                    self.at(self.now + 20 * MS, SimEvent::StreamLost { process: follower, event });
                    self.step(receiver.node, Event::LeaderHandingOver { leader_epoch, log_start }, Vec::new())
                }
                SubscribeReply::Refused(_) => {
                    let event = Event::StreamLost { leader_epoch };
                    let at = self.now + 20 * MS;
                    self.at(at, SimEvent::StreamLost { process: follower, event });
                    Ok(())
                }
            },
        }
    }

    /// A follower's report goes over the stream that it opened last.
    pub fn report(
        &mut self,
        from: ReplicaIdentity,
        leader_epoch: LeaderEpoch,
        log_end: Offset,
        durable_end: Offset,
    ) {
        if let Some(id) = self.nodes[&from.node].stream
            && self.network.streams[&id].leader_epoch == leader_epoch
        {
            let report = FollowerProgress { follower: from, leader_epoch, log_end, durable_end };
            self.send(id, Message::Progress(report));
        }
    }
}
