//! Decides which replica serves a consumer that has a rack (KIP-392).
//!
//! A leader redirects to a follower in that rack. A follower serves what it has, and redirects everything else to
//! the leader: that is the only response after which all clients return there without skipping records.

use std::hash::{DefaultHasher, Hash, Hasher};

use vltava_metadata::{BrokerState as BrokerStatus, Image};
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Refusal};

use super::inspect;
use super::read::{Position, ReadRole};
use super::target::explain;
use crate::shard::shared::ReplicaRole;
use crate::state::BrokerState;

#[derive(Clone, Copy, Debug)]
pub struct ClientLocation<'a> {
    /// Empty if the client has no rack.
    pub rack: &'a str,
    /// The listener by which it reaches brokers.
    pub listener: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// Read on this broker. The read reports the error if the position is invalid.
    Local,
    ToFollower(NodeId),
    ToLeader(NodeId),
}

/// Chooses the broker for a read, and sets the role of `position`.
pub fn route(
    state: &BrokerState,
    client: ClientLocation<'_>,
    position: &mut Position,
) -> Result<Route, Refusal> {
    position.role = ReadRole::Leader;
    if client.rack.is_empty() || !state.options.has_follower_reads || position.handle.shared().is_deleted() {
        return Ok(Route::Local);
    }
    let partition = position.handle.partition();
    let is_in_rack = state.options.rack.as_deref() == Some(client.rack);
    match *position.handle.shared().role() {
        ReplicaRole::Leading { .. } if is_in_rack => Ok(Route::Local),
        ReplicaRole::Leading { .. } => {
            Ok(select_follower(&state.image(), client, position).map_or(Route::Local, Route::ToFollower))
        }
        ReplicaRole::Following { leader: None, .. } => Ok(Route::Local),
        // No leader has sent this client here. Its metadata are stale, and only an error refreshes them.
        _ if !is_in_rack && position.epoch.is_none() => Ok(Route::Local),
        ReplicaRole::Following { epoch, leader: Some(leader), is_readable, .. } => {
            check_epoch(position.epoch, epoch).map_err(|code| explain(state, partition, code))?;
            position.role = ReadRole::Follower(epoch);
            if is_readable
                && is_in_rack
                && position.is_in_range()
                && accepts_readers(&state.image(), state.node_id)
            {
                position.handle.shared().note_follower_read();
                return Ok(Route::Local);
            }
            Ok(Route::ToLeader(leader))
        }
        ReplicaRole::Offline => Ok(known_leader(state, position).map_or(Route::Local, Route::ToLeader)),
    }
}

/// Where a consumer continues after its read has failed. `None` if it must get the error.
pub fn fallback(state: &BrokerState, position: &Position) -> Option<NodeId> {
    let shared = position.handle.shared();
    let ReadRole::Follower(read_in) = position.role else { return None };
    match *shared.role() {
        _ if shared.is_deleted() => None,
        ReplicaRole::Following { epoch, leader, .. } => leader.filter(|_| epoch == read_in),
        ReplicaRole::Leading { .. } => None,
        ReplicaRole::Offline => known_leader(state, position),
    }
}

/// Whether a follower's log has the last record that the client has read, which was written in `last_epoch`. If
/// that is in doubt, the leader decides.
pub async fn has_last_fetched(state: &BrokerState, position: &Position, last_epoch: LeaderEpoch) -> bool {
    if position.role == ReadRole::Follower(last_epoch) {
        return true;
    }
    let end = inspect::log(state, &position.handle, move |log| {
        log.epochs().end_for_reader(last_epoch, log.log_end())
    });
    matches!(end.await, Ok(Some(end)) if end.epoch == last_epoch && end.end >= position.offset)
}

fn check_epoch(expected: Option<LeaderEpoch>, current: LeaderEpoch) -> Result<(), ErrorCode> {
    match expected {
        Some(expected) if expected < current => Err(ErrorCode::FencedLeaderEpoch),
        Some(expected) if expected > current => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// The leader according to the metadata, if it is another broker and the client expects its epoch.
fn known_leader(state: &BrokerState, position: &Position) -> Option<NodeId> {
    let image = state.image();
    let partition = image.partition(position.handle.partition())?;
    check_epoch(position.epoch, partition.leader_epoch).ok()?;
    partition.leader.filter(|leader| *leader != state.node_id)
}

fn accepts_readers(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.state == BrokerStatus::Active)
        && !image.broker_config(node).is_drained
}

fn select_follower(image: &Image, client: ClientLocation<'_>, position: &Position) -> Option<NodeId> {
    let shared = position.handle.shared();
    position.check_readable().ok()?;
    // In-sync followers have everything up to the high watermark.
    if !position.is_in_range() || position.is_remote() || position.offset > shared.high_watermark() {
        return None;
    }
    let isr = &image.partition(shared.partition())?.isr;
    let is_close = |node| {
        image.broker(node).is_some_and(|broker| {
            broker.rack.as_deref() == Some(client.rack) && broker.endpoint(client.listener).is_some()
        })
    };
    let candidates: Vec<NodeId> = shared
        .read_replicas()
        .iter()
        .filter(|replica| replica.local_log_start <= position.offset)
        .map(|replica| replica.node)
        .filter(|node| isr.contains(node) && is_close(*node) && accepts_readers(image, *node))
        .collect();
    // The consumers of a partition share one page cache, and partitions spread over the rack.
    let mut hasher = DefaultHasher::new();
    shared.partition().hash(&mut hasher);
    let index = hasher.finish().checked_rem(candidates.len() as u64)?;
    Some(candidates[index as usize])
}
