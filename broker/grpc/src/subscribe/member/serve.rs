//! A member's stream, from the first message to its end, and the time in which the client may reconnect.
//!
//! A client that reads its stream slowly is not read from either, which applies backpressure. The member's
//! heartbeats continue.

use std::future::Future;
use std::pin::Pin;

use tokio::sync::mpsc;
use tonic::{Status, Streaming};
use vltava_broker_groups::groups::requests as groups;
use vltava_model::{ErrorClass, ErrorCode, Refusal};
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::{SubscribeRequest, SubscribeResponse};

use super::commits::{COMMIT_BATCH_BYTES, COMMIT_BATCH_MAX, size};
use super::{Member, RETRY_BACKOFF, invalid};
use crate::login;
use crate::subscribe::batches::Batch;
use crate::subscribe::end_status;
use crate::subscribe::streams::StreamLease;

/// The client's messages are not read while this many wait to be sent to it.
const OUTBOX_MAX: usize = 16;

/// Why a stream ends.
enum StreamEnd {
    /// The client left the group.
    Left,
    /// The client has closed its side. It still gets the pending messages, and may reconnect.
    InputClosed,
    /// The connection broke; the client may reconnect.
    Disconnected,
    /// The client has reconnected on another stream.
    Replaced,
    /// The login has end_status; the client may reconnect with a new one.
    LoggedOut(Status),
    /// The member can't continue on this broker.
    Refused(Refusal),
}

impl From<Refusal> for StreamEnd {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Member {
    /// Serves the client until its stream ends.
    pub fn spawn(
        mut self,
        mut lease: StreamLease,
        inbound: Streaming<SubscribeRequest>,
    ) -> mpsc::Receiver<Batch<SubscribeResponse>> {
        let (out, responses) = mpsc::channel(1);
        tokio::spawn(async move {
            let end = self.serve(&mut lease, inbound, &out).await;
            match end {
                StreamEnd::Left => {
                    self.leave().await;
                    self.flush(&out).await;
                    drop(out);
                    if self.instance.is_none() {
                        return;
                    }
                }
                StreamEnd::InputClosed => {
                    self.flush(&out).await;
                    drop(out);
                }
                StreamEnd::Disconnected => drop(out),
                StreamEnd::Replaced => {
                    let message = "the member has subscribed by another stream";
                    let _ =
                        out.send(Err(end_status(Refusal::new(ErrorCode::FencedInstanceId, message)))).await;
                    return;
                }
                StreamEnd::LoggedOut(status) => {
                    let _ = out.send(Err(status)).await;
                    drop(out);
                }
                StreamEnd::Refused(refusal) => {
                    let is_final = !matches!(refusal.code, ErrorCode::InvalidRequest);
                    let refusal = self.with_new_coordinator(refusal).await;
                    // The client may have disconnected.
                    let _ = out.send(Err(end_status(refusal))).await;
                    drop(out);
                    if is_final {
                        return;
                    }
                }
            }
            self.linger(&mut lease).await;
        });
        responses
    }

    /// Sends the client the remaining messages, if it is still connected.
    async fn flush(&mut self, out: &mpsc::Sender<Batch<SubscribeResponse>>) {
        let _ = out.send(Ok(std::mem::take(&mut self.outbox))).await;
    }

    /// Names the new coordinator when the group has moved.
    async fn with_new_coordinator(&self, refusal: Refusal) -> Refusal {
        if refusal.code != ErrorCode::NotCoordinator {
            return refusal;
        }
        let now = groups::coordinator(&self.groups.state, &self.caller, &self.group).await.ok();
        refusal.with_leader(now.filter(|node| *node != self.groups.state.node_id))
    }

    async fn serve(
        &mut self,
        lease: &mut StreamLease,
        mut inbound: Streaming<SubscribeRequest>,
        out: &mpsc::Sender<Batch<SubscribeResponse>>,
    ) -> StreamEnd {
        // A message that was read behind a batch of commits, to be handled next.
        let mut next = None;
        let mut changed = self.changed();
        let caller = self.caller.clone();
        let mut logged_out = std::pin::pin!(login::end(&caller));
        loop {
            // Commits that still wait on this stream may be older than those on the new one.
            if lease.is_replaced() {
                return StreamEnd::Replaced;
            }
            if let Some(message) = next.take() {
                match self.handle_message(message, &mut inbound, &mut next).await {
                    Ok(()) => continue,
                    Err(end) => return end,
                }
            }
            let is_heartbeat_due = tokio::select! {
                () = lease.replaced() => return StreamEnd::Replaced,
                status = &mut logged_out => return StreamEnd::LoggedOut(status),
                permit = out.reserve(), if !self.outbox.is_empty() => match permit {
                    Ok(permit) => {
                        permit.send(Ok(std::mem::take(&mut self.outbox)));
                        false
                    }
                    Err(_) => return StreamEnd::Disconnected,
                },
                message = inbound.message(), if self.outbox.len() < OUTBOX_MAX => match message {
                    Ok(Some(message)) => {
                        next = Some(message);
                        false
                    }
                    Ok(None) => return StreamEnd::InputClosed,
                    Err(_) => return StreamEnd::Disconnected,
                },
                // The next heartbeat fetches whatever has changed.
                _ = &mut changed => true,
                () = tokio::time::sleep_until(self.next_heartbeat) => true,
            };
            if is_heartbeat_due {
                if let Err(refusal) = self.regular_heartbeat().await {
                    return refusal.into();
                }
                changed = self.changed();
            }
        }
    }

    /// Waits until the coordinator has a change for the member.
    fn changed(&self) -> Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send>> {
        let groups = self.groups.clone();
        let caller = self.caller.clone();
        let group = self.group.clone();
        let id = self.id.clone();
        Box::pin(async move {
            let changed = groups::wait_for_assignment_change(&groups, &caller, &group, &id).await;
            if changed.as_ref().is_err_and(|refusal| refusal.code.class() != ErrorClass::GiveUp) {
                // The coordinator is loading, or about to move to another broker.
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            changed
        })
    }

    /// Handles a message of the client. Commits that have arrived behind it are stored together with it;
    /// `next` is the first other message.
    async fn handle_message(
        &mut self,
        message: SubscribeRequest,
        inbound: &mut Streaming<SubscribeRequest>,
        next: &mut Option<SubscribeRequest>,
    ) -> Result<(), StreamEnd> {
        match message.action {
            Some(Action::Commit(first)) => {
                let mut commits = vec![first];
                let mut bytes = 0;
                while commits.len() < COMMIT_BATCH_MAX && bytes < COMMIT_BATCH_BYTES {
                    bytes += commits.last().map_or(0, size);
                    match try_receive(inbound).await {
                        Some(SubscribeRequest { action: Some(Action::Commit(more)) }) => commits.push(more),
                        other => {
                            *next = other;
                            break;
                        }
                    }
                }
                self.commit(commits).await.map_err(StreamEnd::from)
            }
            Some(Action::Release(released)) => {
                if self.partitions.release(&released.partitions) {
                    self.regular_heartbeat().await?;
                }
                Ok(())
            }
            Some(Action::Leave(_)) => Err(StreamEnd::Left),
            Some(Action::Join(_)) => {
                Err(invalid("a stream can join only once, with its first message").into())
            }
            None => Err(invalid("the message has no action that this broker knows").into()),
        }
    }
}

/// The client's next message, if it has arrived.
async fn try_receive(inbound: &mut Streaming<SubscribeRequest>) -> Option<SubscribeRequest> {
    tokio::select! {
        biased;
        // The next read finds the end of the stream, too.
        message = inbound.message() => message.ok().flatten(),
        () = std::future::ready(()) => None,
    }
}
