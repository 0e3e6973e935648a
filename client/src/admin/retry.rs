//! A call to a cluster: one server after the other is asked until one answers, as often as that does no harm.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Response, Status};
use vltava_model::ErrorCode;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::{DescribeQuorumRequest, MetadataRequest};

use super::Admin;
use crate::backoff::Backoff;
use crate::channel::{SecuredChannel, naming};
use crate::doubt::LATE;
use crate::error::{Certainty, ClientError};
use crate::waits::Wait;

/// How long descriptions wait for a server with current metadata, and everything for one that can be reached.
pub(super) const SOON: Duration = Duration::from_secs(6);

/// What a server gets at least, however little time is left.
const LEAST: Duration = Duration::from_millis(200);

/// One attempt. Boxed, so that a task of any runtime may await what an administrator does.
type Attempt<'a, T> = dyn Fn(SecuredChannel, Duration) -> Answer<T> + Send + Sync + 'a;
type Answer<T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;

/// What may be done about a call that got no answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// It only looks: another server may be asked the same.
    Looks,
    /// It changes something, and done twice it is the same as done once.
    Repeats,
    /// It may have changed something: repeating it could do its work twice.
    Changes,
}

/// Asks one server after the other until one answers.
macro_rules! ask {
    ($self:ident, $method:ident, $request:expr) => {
        ask!($self, $method, $request, Call::Changes)
    };
    ($self:ident, $method:ident, $request:expr, $kind:expr) => {
        ask!($self, AdminClient, $method, $request, $kind)
    };
    ($self:ident, $service:ident, $method:ident, $request:expr, $kind:expr) => {{
        let message = $request;
        $self
            .ask($kind, &|channel: $crate::channel::SecuredChannel, timeout| {
                let mut request = tonic::Request::new(message.clone());
                request.set_timeout(timeout);
                let mut service = $service::new(channel)
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .max_encoding_message_size(MAX_MESSAGE_BYTES);
                Box::pin(async move { service.$method(request).await })
            })
            .await
    }};
}
pub(super) use ask;

impl Admin {
    /// Asks all servers in turn, for as long as they are between two controllers or coordinators and the time for it lasts.
    pub(super) async fn ask<T>(&self, kind: Call, attempt: &Attempt<'_, T>) -> Result<T, ClientError> {
        let patience = if kind == Call::Looks { self.patience } else { self.timeout };
        let wait = self.client.wait_for("asking the cluster");
        let (begun_at, mut backoff) =
            (Instant::now(), Backoff::new(Duration::from_millis(50), Duration::from_secs(1)));
        // A controller that was replaced meanwhile may have begun, or a coordinator.
        let mut begun = false;
        loop {
            let (mut last, mut refused) = (None, None);
            let mut servers = VecDeque::from(self.client.addresses());
            let mut redirected = false;
            while let Some(address) = servers.pop_front() {
                let until = (begun_at + self.timeout).max(Instant::now() + LEAST);
                // The server's limit is the later one: what is said when time is over is for this side to say.
                let answer = attempt(self.client.secured_channel(&address)?, until - Instant::now() + LATE);
                let status = match self.answer(kind, &wait, &address, until, answer).await {
                    Ok(Ok(response)) => return Ok(response.into_inner()),
                    Ok(Err(status)) => status,
                    Err(silent) if kind != Call::Changes => {
                        begun |= kind == Call::Repeats;
                        last = Some(silent);
                        continue;
                    }
                    Err(silent) => return Err(silent),
                };
                let error = match self.client.refusal(&address, &status).await {
                    // Another server may let the client in.
                    Some(error) if !error.is_retriable() => {
                        wait.because(&error);
                        refused = Some(error);
                        continue;
                    }
                    Some(error) => error,
                    None if never_arrived(&status) => {
                        let said = naming(&address, status.message());
                        let message = format!("{said}: is it a running broker's gRPC address?");
                        ClientError::new(ErrorCode::NetworkException, message)
                            .with_certainty(Certainty::NotDone)
                    }
                    None => ClientError::from(status),
                };
                wait.because(&error);
                match error.code() {
                    ErrorCode::NetworkException
                        if kind != Call::Changes || error.certainty() == Certainty::NotDone =>
                    {
                        begun |= kind == Call::Repeats && error.certainty() == Certainty::Unknown;
                    }
                    // Another broker has the group, or will have it soon.
                    ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::LeaderNotAvailable
                    | ErrorCode::NotLeaderOrFollower
                        if kind != Call::Changes =>
                    {
                        // One that knows who coordinates the group has not begun itself, nor has one that still loads it.
                        begun |= error.code() != ErrorCode::CoordinatorLoadInProgress
                            && error.detail().is_none_or(|detail| detail.leader_id.is_none());
                        if !std::mem::replace(&mut redirected, true)
                            && let Some(coordinator) = self.coordinator(&address, &error).await
                        {
                            servers.retain(|server| *server != coordinator);
                            servers.push_front(coordinator);
                        }
                    }
                    ErrorCode::NotController | ErrorCode::BrokerNotAvailable => {
                        begun = true;
                        if !std::mem::replace(&mut redirected, true) {
                            servers.extend(self.active_controller(&address, &error).await);
                        }
                    }
                    _ if begun => return Err(error.with_certainty(Certainty::Unknown)),
                    _ => return Err(error),
                }
                last = Some(error);
            }
            if let Some(error) = refused {
                return Err(if begun { error.with_certainty(Certainty::Unknown) } else { error });
            }
            let error =
                last.unwrap_or_else(|| ClientError::new(ErrorCode::NetworkException, "no server answers"));
            // Nobody to connect to is told soon; a cluster between two controllers is worth waiting for.
            let patience =
                if error.code() == ErrorCode::NetworkException { patience.min(SOON) } else { patience };
            if begun_at.elapsed() >= patience {
                return Err(if begun { error.with_certainty(Certainty::Unknown) } else { error });
            }
            tokio::time::sleep(backoff.next().min(patience.saturating_sub(begun_at.elapsed()))).await;
        }
    }

    /// Waits for one answer. While it is late, finds out why.
    ///
    /// # Errors
    /// When there is none by `until`, or none will come and others can be asked.
    async fn answer<T>(
        &self,
        kind: Call,
        wait: &Wait,
        address: &str,
        until: Instant,
        mut answer: Answer<T>,
    ) -> Result<Result<Response<T>, Status>, ClientError> {
        let asked_at = Instant::now();
        if let Ok(answer) = tokio::time::timeout_at(until.min(asked_at + LATE), &mut answer).await {
            return Ok(answer);
        }
        let mut reason = format!("{address} does not answer");
        tokio::select! {
            answer = &mut answer => return Ok(answer),
            why = self.why_late(address) => {
                let is_silent = why.is_none();
                if let Some(why) = why {
                    reason = format!("{address} has not done it yet: {why}");
                }
                wait.because(&reason);
                if (!is_silent || kind == Call::Changes)
                    && let Ok(answer) = tokio::time::timeout_at(until, answer).await
                {
                    return Ok(answer);
                }
            }
            () = tokio::time::sleep_until(until) => {}
        }
        let message = format!("{reason}; given up after {} s", asked_at.elapsed().as_secs());
        Err(ClientError::new(ErrorCode::RequestTimedOut, message))
    }

    /// Why a server may owe an answer; `None` when it answers nothing at all.
    async fn why_late(&self, address: &str) -> Option<String> {
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        let mut log = self.client.secured_log(address).ok()?;
        Some(match tokio::time::timeout(LATE, log.metadata(request)).await.ok()? {
            Ok(known) if known.get_ref().controller_id.is_none() => {
                "it has no session with an active controller; `vltava quorum describe` shows them".to_owned()
            }
            Ok(_) => "it works on it".to_owned(),
            Err(status) => vltava_proto::status::detail_of(&status).message,
        })
    }

    /// Where the active controller is, when the one at `address` refused and named it.
    async fn active_controller(&self, address: &str, refusal: &ClientError) -> Option<String> {
        let leader = refusal.detail()?.leader_id.filter(|_| refusal.code() == ErrorCode::NotController)?;
        let mut controller = AdminClient::new(self.client.secured_channel(address).ok()?);
        let asking = controller.describe_quorum(DescribeQuorumRequest {});
        let quorum = tokio::time::timeout(LATE, asking).await.ok()?.ok()?.into_inner();
        let leader = quorum.voters.into_iter().find(|voter| voter.id == leader)?;
        Some(leader.address).filter(|address| !address.is_empty())
    }
}

/// Whether the call certainly reached nobody: the connection could not be made.
fn never_arrived(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}
