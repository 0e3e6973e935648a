//! A member's stream to its group's coordinator, reopened when the coordinator changes.
//!
//! It tracks the member's partitions to rejoin with them, and resends commits without a response. It knows no
//! positions.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_model::{ErrorCode, NodeId, PartitionIndex};
use vltava_proto::v1::consumer_group_client::ConsumerGroupClient;
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::subscribe_response::Event as ServerEvent;
use vltava_proto::v1::{
    AssignedPartition, CommitOffsets, ErrorAction, JoinGroup, JoinedGroup, LeaveGroup, NamedPartition,
    OffsetCommit, OffsetCommitted, ReleasePartitions, SubscribeRequest, SubscribeResponse,
};

use super::poll_timer::PollTimer;
use crate::backoff::Backoff;
use crate::channel::{MAX_MESSAGE_BYTES, SecuredChannel};
use crate::cluster::Client;
use crate::consumer::PartitionKey;
use crate::error::ClientError;
use crate::waits::Wait;

const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// After this long without a response to a commit, the session looks for the coordinator again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The default of `max.poll.interval.ms`.
const DEFAULT_MAX_POLL_INTERVAL: Duration = Duration::from_secs(300);

/// Its metadata list all brokers and the coordinators.
const GROUPS_TOPIC: &str = "__consumer_offsets";

/// One result per partition.
pub(super) type CommitResult = Result<Vec<OffsetCommitted>, ClientError>;

/// From the consumer to the session.
pub(super) enum SessionCommand {
    Commit(Vec<OffsetCommit>, oneshot::Sender<CommitResult>),
    Release(Vec<PartitionKey>),
    /// Acknowledges [`SessionEvent::Lost`]: the consumer is polled again and may get partitions.
    Rejoin,
    Leave,
}

/// From the session to the consumer. Bounded by the number of partitions: the coordinator names each one
/// once, then waits until the consumer has released it.
pub(in crate::consumer) enum SessionEvent {
    Assigned(Assignment),
    Revoked(Vec<PartitionKey>),
    /// Other members may own these already.
    Lost(Vec<PartitionKey>),
    /// The membership has failed permanently. This is the last event.
    Failed(ClientError),
}

/// Partitions that the member may read from now on.
pub(in crate::consumer) struct Assignment {
    pub(super) partitions: Vec<AssignedPartition>,
    pub(super) member_id: String,
    pub(super) member_epoch: u32,
}

/// A commit without a response, sent or not.
struct PendingCommit {
    id: u64,
    offsets: Vec<OffsetCommit>,
    reply: oneshot::Sender<CommitResult>,
}

pub(super) struct Session {
    client: Client,
    join: JoinGroup,
    commands: mpsc::UnboundedReceiver<SessionCommand>,
    events: mpsc::UnboundedSender<SessionEvent>,
    poll_timer: Arc<PollTimer>,
    /// `max.poll.interval.ms`.
    max_poll_interval: Duration,
    owned: BTreeSet<PartitionKey>,
    /// Released partitions that the coordinator may not know of, since a release has no response.
    releasing: BTreeSet<PartitionKey>,
    /// How many [`SessionEvent::Lost`] the consumer has not acknowledged.
    unacknowledged_losses: usize,
    commits: VecDeque<PendingCommit>,
    last_commit_id: u64,
    is_leaving: bool,
    /// The coordinator named by the last error, if any.
    coordinator: Option<NodeId>,
    /// Rotates through the brokers while no coordinator is known.
    turn: usize,
    backoff: Backoff,
    retry_wait: Option<Wait>,
}

fn named((topic, partition): &PartitionKey) -> NamedPartition {
    NamedPartition { topic: topic.clone(), partition: partition.get() }
}

fn key(partition: NamedPartition) -> PartitionKey {
    (partition.topic, PartitionIndex::new(partition.partition))
}

/// The error for commits of lost partitions: the new owner may have committed later offsets.
fn lost_error() -> ClientError {
    let message = "the group reassigned the member's partitions before this could be committed";
    ClientError::new(ErrorCode::UnknownMemberId, message)
}

fn timeout_error() -> ClientError {
    ClientError::new(ErrorCode::RequestTimedOut, "the coordinator does not respond")
}

fn stream_ended_error() -> ClientError {
    ClientError::new(ErrorCode::NetworkException, "the coordinator's stream ended")
}

/// Follows the server's `action`, which also covers error codes that this release does not know.
pub(in crate::consumer) fn is_permanent(error: &ClientError) -> bool {
    match error.detail() {
        Some(detail) => detail.action() == ErrorAction::GiveUp,
        None => !error.is_retriable(),
    }
}

impl Session {
    pub(super) fn new(
        client: Client,
        join: JoinGroup,
        commands: mpsc::UnboundedReceiver<SessionCommand>,
        events: mpsc::UnboundedSender<SessionEvent>,
        poll_timer: Arc<PollTimer>,
    ) -> Self {
        let max_poll_interval = match join.rebalance_timeout_ms {
            0 => DEFAULT_MAX_POLL_INTERVAL,
            ms => Duration::from_millis(ms.into()),
        };
        Self {
            client,
            join,
            commands,
            events,
            poll_timer,
            max_poll_interval,
            owned: BTreeSet::new(),
            releasing: BTreeSet::new(),
            unacknowledged_losses: 0,
            commits: VecDeque::new(),
            last_commit_id: 0,
            is_leaving: false,
            coordinator: None,
            turn: rand::random_range(0..1024),
            backoff: Backoff::new(Duration::from_millis(20), Duration::from_millis(500)),
            retry_wait: None,
        }
    }

    /// Runs until the consumer leaves or the membership fails permanently.
    pub(super) async fn run(mut self) {
        // Follow a redirect to the coordinator without backoff, but not twice in a row.
        let mut was_redirected = false;
        loop {
            let Err(error) = self.stream().await else { return };
            if self.is_leaving {
                return;
            }
            let is_evicted =
                matches!(error.code(), ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch);
            if is_evicted && !self.owned.is_empty() {
                // A slow application must not get partitions again before it polls.
                self.lose_partitions();
                if !self.wait_for_poll().await {
                    return;
                }
            }
            tracing::debug!(group = %self.join.group_id, %error, "rejoining the group");
            let what = || self.client.wait_for(format!("joining group '{}'", self.join.group_id));
            self.retry_wait.get_or_insert_with(what).because(&error);
            self.coordinator = error.detail().and_then(|detail| detail.leader_id).map(NodeId::new);

            if is_permanent(&error) && !is_evicted {
                // The consumer may be gone.
                let _ = self.events.send(SessionEvent::Failed(error));
                return;
            }
            if let Some(node) = self.coordinator
                && self.client.broker_address(node).is_none()
            {
                // Only the broker list matters. If this fails, other brokers are tried.
                let _ = self.client.refresh(&[GROUPS_TOPIC.to_owned()]).await;
            }
            was_redirected = self.coordinator.is_some() && !was_redirected;
            if !was_redirected && !self.back_off().await {
                return;
            }
        }
    }

    /// Waits until the consumer has acknowledged all lost partitions. Returns false if it leaves.
    async fn wait_for_poll(&mut self) -> bool {
        while self.unacknowledged_losses > 0 && !self.is_leaving {
            let command = self.commands.recv().await;
            self.handle_command(command);
        }
        !self.is_leaving
    }

    /// Waits before the next attempt. Returns false if the consumer leaves.
    async fn back_off(&mut self) -> bool {
        let until = Instant::now() + self.backoff.next();
        while let Ok(command) = tokio::time::timeout_at(until, self.commands.recv()).await {
            self.handle_command(command);
            if self.is_leaving {
                return false;
            }
        }
        true
    }

    /// A client of the coordinator, or of a broker that may know it.
    fn broker(&mut self) -> Result<ConsumerGroupClient<SecuredChannel>, ClientError> {
        let named = self.coordinator.and_then(|node| self.client.broker_address(node));
        let address = named.unwrap_or_else(|| {
            self.turn += 1;
            let all = self.client.addresses();
            all[self.turn % all.len()].clone()
        });
        let channel = self.client.secured_channel(&address)?;
        Ok(ConsumerGroupClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// Joins and serves one stream. Returns `Ok` when the member has left.
    async fn stream(&mut self) -> Result<(), ClientError> {
        let mut broker = self.broker()?;
        // Bounded by the consumer's requests that await a response.
        let (requests, sent) = mpsc::unbounded_channel();
        let send_action = |action| {
            requests.send(SubscribeRequest { action: Some(action) }).map_err(|_| stream_ended_error())
        };
        send_action(Action::Join(self.join_request()))?;
        let opening = async {
            let mut responses = broker.subscribe(UnboundedReceiverStream::new(sent)).await?.into_inner();
            let first = responses.message().await?.and_then(|first| first.event);
            Ok::<_, ClientError>((responses, first))
        };
        let opened = tokio::time::timeout(JOIN_TIMEOUT, opening).await;
        let (mut responses, first) = opened.map_err(|_| timeout_error())??;
        let Some(ServerEvent::Joined(joined)) = first else { return Err(stream_ended_error()) };
        self.on_joined(joined);
        for action in self.messages_to_resend() {
            send_action(action)?;
        }
        let mut until = Instant::now() + COMMIT_TIMEOUT;
        loop {
            let is_response_pending = self.is_leaving || !self.commits.is_empty();
            let too_slow_at =
                self.poll_timer.busy_since().unwrap_or_else(Instant::now) + self.max_poll_interval;
            tokio::select! {
                response = responses.message() => match response? {
                    Some(response) => {
                        self.handle_response(response);
                        until = Instant::now() + COMMIT_TIMEOUT;
                    }
                    None if self.is_leaving => return Ok(()),
                    None => return Err(stream_ended_error()),
                },
                command = self.commands.recv(), if !self.is_leaving => {
                    if !is_response_pending {
                        until = Instant::now() + COMMIT_TIMEOUT;
                    }
                    if let Some(action) = self.handle_command(command) {
                        send_action(action)?;
                    }
                    if self.is_leaving {
                        until = Instant::now() + LEAVE_TIMEOUT;
                    }
                }
                () = tokio::time::sleep_until(until), if is_response_pending => {
                    return Err(timeout_error());
                }
                () = tokio::time::sleep_until(too_slow_at), if !self.owned.is_empty() => {
                    if self.poll_timer.busy_since().is_some_and(|since| since.elapsed() >= self.max_poll_interval) {
                        // Closing the stream ends the membership.
                        let message = "the program took longer than max.poll.interval.ms from one poll to the next";
                        return Err(ClientError::new(ErrorCode::UnknownMemberId, message));
                    }
                }
            }
        }
    }

    /// Records a command and returns the message to send for it.
    fn handle_command(&mut self, command: Option<SessionCommand>) -> Option<Action> {
        Some(match command {
            // Until the consumer acknowledges a loss, its commands refer to the lost partitions, which the
            // group may have assigned to it again.
            Some(SessionCommand::Commit(_, reply)) if self.unacknowledged_losses > 0 => {
                let _ = reply.send(Err(lost_error()));
                return None;
            }
            Some(SessionCommand::Release(_)) if self.unacknowledged_losses > 0 => return None,
            Some(SessionCommand::Rejoin) => {
                self.unacknowledged_losses -= 1;
                return None;
            }
            Some(SessionCommand::Commit(offsets, reply)) => {
                self.last_commit_id += 1;
                let commit = PendingCommit { id: self.last_commit_id, offsets, reply };
                let message = commit.message();
                self.commits.push_back(commit);
                Action::Commit(message)
            }
            Some(SessionCommand::Release(keys)) => {
                keys.iter().for_each(|key| _ = self.owned.remove(key));
                let partitions = keys.iter().map(named).collect();
                self.releasing.extend(keys);
                Action::Release(ReleasePartitions { partitions })
            }
            // A consumer that was dropped leaves, too.
            Some(SessionCommand::Leave) | None => {
                self.is_leaving = true;
                Action::Leave(LeaveGroup {})
            }
        })
    }

    /// The first message of a stream.
    fn join_request(&self) -> JoinGroup {
        let owned = self.owned.iter().map(named).collect();
        let releasing = self.releasing.iter().map(named).collect();
        let client_rack = self.client.rack().unwrap_or_default().to_owned();
        JoinGroup { owned, releasing, client_rack, ..self.join.clone() }
    }

    /// The messages that the previous stream may have lost, in their original order.
    fn messages_to_resend(&self) -> Vec<Action> {
        let mut actions: Vec<_> =
            self.commits.iter().map(|commit| Action::Commit(commit.message())).collect();
        if !self.releasing.is_empty() {
            let partitions = self.releasing.iter().map(named).collect();
            actions.push(Action::Release(ReleasePartitions { partitions }));
        }
        actions
    }

    fn on_joined(&mut self, joined: JoinedGroup) {
        self.backoff.reset();
        self.retry_wait = None;
        self.join.member_id = joined.member_id;
        if !joined.resumed {
            self.lose_partitions();
        }
    }

    /// Reports all partitions as lost and fails the pending commits.
    fn lose_partitions(&mut self) {
        self.releasing.clear();
        let keys: Vec<PartitionKey> = std::mem::take(&mut self.owned).into_iter().collect();
        if !keys.is_empty() {
            let _ = self.events.send(SessionEvent::Lost(keys));
            self.unacknowledged_losses += 1;
        }
        for commit in self.commits.drain(..) {
            let _ = commit.reply.send(Err(lost_error()));
        }
    }

    fn handle_response(&mut self, response: SubscribeResponse) {
        let event = match response.event {
            Some(ServerEvent::Assigned(assigned)) => {
                let keys = assigned.partitions.iter();
                for key in keys.map(|given| (given.topic.clone(), PartitionIndex::new(given.partition))) {
                    self.releasing.remove(&key);
                    self.owned.insert(key);
                }
                SessionEvent::Assigned(Assignment {
                    partitions: assigned.partitions,
                    member_id: self.join.member_id.clone(),
                    member_epoch: assigned.member_epoch,
                })
            }
            Some(ServerEvent::Revoked(revoked)) => {
                SessionEvent::Revoked(revoked.partitions.into_iter().map(key).collect())
            }
            Some(ServerEvent::Committed(committed)) => {
                if let Some(commit) =
                    self.commits.pop_front_if(|commit| commit.id == committed.correlation_id)
                {
                    let _ = commit.reply.send(Ok(committed.partitions));
                }
                return;
            }
            // `Joined` comes only first; `None` is an event of a later release.
            Some(ServerEvent::Joined(_)) | None => return,
        };
        let _ = self.events.send(event);
    }
}

impl PendingCommit {
    fn message(&self) -> CommitOffsets {
        CommitOffsets { correlation_id: self.id, partitions: self.offsets.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn partitions_that_came_back_are_not_released_for_an_earlier_revocation() {
        let (_commands, command_receiver) = mpsc::unbounded_channel();
        let (event_sender, _events) = mpsc::unbounded_channel();
        let client = Client::connect("127.0.0.1:1").unwrap();
        let mut session = Session::new(
            client,
            JoinGroup::default(),
            command_receiver,
            event_sender,
            Arc::new(PollTimer::new()),
        );
        let key: PartitionKey = ("t".to_owned(), PartitionIndex::new(0));
        let release = || Some(SessionCommand::Release(vec![key.clone()]));
        session.owned.insert(key.clone());
        session.lose_partitions();
        session.owned.insert(key.clone());

        assert!(session.handle_command(release()).is_none() && session.owned.contains(&key));
        let (reply, result) = oneshot::channel();
        assert!(session.handle_command(Some(SessionCommand::Commit(Vec::new(), reply))).is_none());
        assert_eq!(result.await.unwrap().unwrap_err().code(), ErrorCode::UnknownMemberId);

        assert!(session.handle_command(Some(SessionCommand::Rejoin)).is_none());
        assert!(session.handle_command(release()).is_some() && session.owned.is_empty());
    }

    #[tokio::test]
    async fn after_a_reconnect_the_last_commit_comes_before_the_release() {
        let (_commands, command_receiver) = mpsc::unbounded_channel();
        let (event_sender, _events) = mpsc::unbounded_channel();
        let client = Client::connect("127.0.0.1:1").unwrap();
        let mut session = Session::new(
            client,
            JoinGroup::default(),
            command_receiver,
            event_sender,
            Arc::new(PollTimer::new()),
        );
        let key: PartitionKey = ("t".to_owned(), PartitionIndex::new(0));
        session.owned.insert(key.clone());
        let (reply, _result) = oneshot::channel();
        session.handle_command(Some(SessionCommand::Commit(Vec::new(), reply)));
        session.handle_command(Some(SessionCommand::Release(vec![key.clone()])));

        let JoinGroup { owned, releasing, .. } = session.join_request();
        assert_eq!((owned, releasing), (Vec::new(), vec![named(&key)]));
        assert!(matches!(session.messages_to_resend()[..], [Action::Commit(_), Action::Release(_)]));

        let given = AssignedPartition { topic: "t".into(), ..AssignedPartition::default() };
        let assigned = vltava_proto::v1::PartitionsAssigned { partitions: vec![given], member_epoch: 1 };
        session.handle_response(SubscribeResponse { event: Some(ServerEvent::Assigned(assigned)) });
        let JoinGroup { owned, releasing, .. } = session.join_request();
        assert_eq!((owned, releasing), (vec![named(&key)], Vec::new()));
    }
}
