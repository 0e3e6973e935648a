//! Retries of admin calls: tries one server after another until one responds, as long as a retry is safe.

use std::any::Any;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::MutexGuard;
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Response, Status};
use vltava_model::ErrorCode;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::{DescribeQuorumRequest, MetadataRequest};

use super::Admin;
use crate::backoff::Backoff;
use crate::channel::{SecuredChannel, with_address};
use crate::error::{Certainty, ClientError};
use crate::leader_timeout::SLOW_RESPONSE;
use crate::waits::Wait;

/// How long read-only calls wait for a server with current metadata, and any call for a reachable server.
pub(super) const SHORT_RETRY_TIMEOUT: Duration = Duration::from_secs(6);

/// The minimum timeout of an attempt, even past the call's deadline.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a busy server may take to name the brokers for a failover.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// One attempt of a call. Boxed, so that admin futures are `Send` and can be spawned.
type Attempt<'a, T> = dyn Fn(SecuredChannel, Duration) -> ResponseFuture<T> + Send + Sync + 'a;
type ResponseFuture<T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;

/// A response whose type is erased, so that the retry loop is not compiled again for every RPC.
type AnyMessage = Box<dyn Any + Send>;

/// Decides whether a call without a response may be retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    /// May be sent to another server.
    ReadOnly,
    /// A change that has the same effect when applied twice.
    Idempotent,
    /// A change that a retry could apply twice.
    NonIdempotent,
}

/// Calls an RPC with [`Admin::call_with_retries`].
macro_rules! call {
    ($self:ident, $method:ident, $request:expr) => {
        call!($self, $method, $request, CallKind::NonIdempotent)
    };
    ($self:ident, $method:ident, $request:expr, $kind:expr) => {
        call!($self, AdminClient, $method, $request, $kind)
    };
    ($self:ident, $service:ident, $method:ident, $request:expr, $kind:expr) => {{
        let message = $request;
        $self
            .call_with_retries($kind, &|channel: $crate::channel::SecuredChannel, timeout| {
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
pub(super) use call;

impl Admin {
    /// Tries all servers in turn. Retries until the timeout while the controller or coordinator is changing.
    pub(super) async fn call_with_retries<T: Any + Send>(
        &self,
        kind: CallKind,
        attempt: &Attempt<'_, T>,
    ) -> Result<T, ClientError> {
        let erased = |channel, timeout| -> ResponseFuture<AnyMessage> {
            let pending = attempt(channel, timeout);
            Box::pin(async move { Ok(pending.await?.map(|message| Box::new(message) as AnyMessage)) })
        };
        Ok(*self.boxed_retry(kind, &erased).await?.downcast().expect("every attempt returns a T"))
    }

    /// Not generic, so that the retry loop is compiled in this crate and not in each that calls an RPC.
    fn boxed_retry<'a>(
        &'a self,
        kind: CallKind,
        attempt: &'a Attempt<'a, AnyMessage>,
    ) -> Pin<Box<dyn Future<Output = Result<AnyMessage, ClientError>> + Send + 'a>> {
        Box::pin(self.retry(kind, attempt))
    }

    async fn retry(
        &self,
        kind: CallKind,
        attempt: &Attempt<'_, AnyMessage>,
    ) -> Result<AnyMessage, ClientError> {
        let wait = self.client.wait_for("asking the cluster");
        let started_at = Instant::now();
        self.client.probe_servers(self.timeout).await;
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        // A controller or coordinator that has since been replaced may have applied the request.
        let mut may_have_applied = false;
        let is_persistent = self.has_failover && kind != CallKind::NonIdempotent;
        // It names the cause, unlike the client's own timeout of the last attempt.
        let mut server_timeout = None;
        loop {
            let mut last = None;
            let mut refused = None;
            let mut servers = VecDeque::from(self.client.addresses());
            if let Some(last) = self.last_server().and_then(|mut last| last.take()) {
                servers.retain(|server| *server != last);
                servers.push_front(last);
            }
            let mut redirected = false;
            while let Some(address) = servers.pop_front() {
                if self.has_failover && !self.client.knows_brokers() {
                    self.discover_brokers(&address, DISCOVERY_TIMEOUT.min(self.timeout / 4)).await;
                }
                let until = (started_at + self.timeout).max(Instant::now() + MIN_ATTEMPT_TIMEOUT);
                // The server gets a later deadline, so that the client reports the timeout, with its reason.
                let pending =
                    attempt(self.client.secured_channel(&address)?, until - Instant::now() + SLOW_RESPONSE);
                let status = match self.await_response(kind, &wait, &address, until, pending).await {
                    Ok(Ok(response)) => {
                        if let Some(mut last) = self.last_server() {
                            *last = Some(address);
                        }
                        return Ok(response.into_inner());
                    }
                    Ok(Err(status)) => status,
                    Err(timed_out) if kind != CallKind::NonIdempotent => {
                        may_have_applied |= kind == CallKind::Idempotent;
                        last = server_timeout.clone().or(Some(timed_out));
                        continue;
                    }
                    Err(timed_out) => return Err(timed_out),
                };
                let error = match self.client.security_error(&address, &status).await {
                    // Another server may accept the client.
                    Some(error) if !error.is_retriable() => {
                        wait.because(&error);
                        refused = Some(error);
                        continue;
                    }
                    Some(error) => error,
                    None if never_arrived(&status) => {
                        let cause = with_address(&address, status.message());
                        let message = format!("{cause}: is it a running broker's gRPC address?");
                        ClientError::new(ErrorCode::NetworkException, message)
                            .with_certainty(Certainty::NotDone)
                    }
                    None => ClientError::from(status),
                };
                wait.because(&error);
                match error.code() {
                    ErrorCode::NetworkException
                        if kind != CallKind::NonIdempotent || error.certainty() == Certainty::NotDone =>
                    {
                        may_have_applied |=
                            kind == CallKind::Idempotent && error.certainty() == Certainty::Unknown;
                    }
                    // Another broker coordinates the group, or soon will.
                    ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::LeaderNotAvailable
                    | ErrorCode::NotLeaderOrFollower
                        if kind != CallKind::NonIdempotent =>
                    {
                        // A broker that names the coordinator, or is still loading the group, has not applied
                        // the request.
                        may_have_applied |= error.code() != ErrorCode::CoordinatorLoadInProgress
                            && error.detail().is_none_or(|detail| detail.leader_id.is_none());
                        if !std::mem::replace(&mut redirected, true)
                            && let Some(coordinator) = self.coordinator_address(&address, &error).await
                        {
                            servers.retain(|server| *server != coordinator);
                            servers.push_front(coordinator);
                        }
                    }
                    ErrorCode::NotController | ErrorCode::BrokerNotAvailable => {
                        may_have_applied = true;
                        if !std::mem::replace(&mut redirected, true) {
                            servers.extend(self.active_controller(&address, &error).await);
                        }
                    }
                    // The broker has lost the controller to which it forwarded the request.
                    ErrorCode::RequestTimedOut if is_persistent => {
                        may_have_applied |= kind == CallKind::Idempotent;
                        server_timeout = Some(error.clone());
                    }
                    // The controller is still busy with an earlier attempt.
                    ErrorCode::ThrottlingQuotaExceeded if is_persistent && may_have_applied => {}
                    _ if may_have_applied => return Err(error.with_certainty(Certainty::Unknown)),
                    _ => return Err(error),
                }
                last = Some(error);
            }
            if let Some(error) = refused {
                return Err(if may_have_applied { error.with_certainty(Certainty::Unknown) } else { error });
            }
            let error =
                last.unwrap_or_else(|| ClientError::new(ErrorCode::NetworkException, "no server responds"));
            let retry_timeout = self.retry_timeout_after(kind, &error);
            if started_at.elapsed() >= retry_timeout {
                return Err(if may_have_applied { error.with_certainty(Certainty::Unknown) } else { error });
            }
            tokio::time::sleep(backoff.next().min(retry_timeout.saturating_sub(started_at.elapsed()))).await;
        }
    }

    fn retry_timeout_after(&self, kind: CallKind, error: &ClientError) -> Duration {
        if self.has_failover && self.client.knows_brokers() {
            return self.timeout;
        }
        let timeout = if kind == CallKind::ReadOnly { self.retry_timeout } else { self.timeout };
        // Report an unreachable cluster early, but wait for a controller election.
        if error.code() == ErrorCode::NetworkException { timeout.min(SHORT_RETRY_TIMEOUT) } else { timeout }
    }

    /// The kind of a change that leads to the same state when it is repeated, but perhaps to another response.
    pub(super) const fn repeatable_change(&self) -> CallKind {
        if self.has_failover { CallKind::Idempotent } else { CallKind::NonIdempotent }
    }

    /// Learns the addresses of all brokers from one server. If that fails, the call that follows finds out why.
    pub(super) async fn discover_brokers(&self, address: &str, timeout: Duration) {
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        if let Ok(mut log) = self.client.secured_log(address)
            && let Ok(Ok(brokers)) = tokio::time::timeout(timeout, log.metadata(request)).await
        {
            self.client.update_metadata(brokers.get_ref());
        }
    }

    fn last_server(&self) -> Option<MutexGuard<'_, Option<String>>> {
        Some(self.last_server.as_ref()?.locked())
    }

    /// Waits for one response. If it is late, finds out why.
    ///
    /// # Errors
    /// When there is none by `until`, or the server is unresponsive and the call may go to another one.
    async fn await_response<T>(
        &self,
        kind: CallKind,
        wait: &Wait,
        address: &str,
        until: Instant,
        mut pending: ResponseFuture<T>,
    ) -> Result<Result<Response<T>, Status>, ClientError> {
        let sent_at = Instant::now();
        if let Ok(result) = tokio::time::timeout_at(until.min(sent_at + SLOW_RESPONSE), &mut pending).await {
            return Ok(result);
        }
        let mut reason = format!("{address} does not respond");
        tokio::select! {
            result = &mut pending => {
                // The connection attempt has timed out.
                if result.as_ref().is_err_and(never_arrived) {
                    self.client.mark_silent(address);
                }
                return Ok(result);
            }
            why = self.diagnose_delay(address) => {
                let is_silent = why.is_none();
                if is_silent {
                    self.client.mark_silent(address);
                }
                if let Some(why) = why {
                    reason = format!("{address} has not responded yet: {why}");
                }
                wait.because(&reason);
                if (!is_silent || kind == CallKind::NonIdempotent)
                    && let Ok(result) = tokio::time::timeout_at(until, pending).await
                {
                    return Ok(result);
                }
            }
            () = tokio::time::sleep_until(until) => {}
        }
        let message = format!("{reason}; gave up after {} s", sent_at.elapsed().as_secs());
        Err(ClientError::new(ErrorCode::RequestTimedOut, message))
    }

    /// Why a server's response may be late; `None` when the server does not respond at all.
    async fn diagnose_delay(&self, address: &str) -> Option<String> {
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        let mut log = self.client.secured_log(address).ok()?;
        Some(match tokio::time::timeout(SLOW_RESPONSE, log.metadata(request)).await.ok()? {
            Ok(metadata) if metadata.get_ref().controller_id.is_none() => {
                "it has no session with an active controller; `vltava quorum describe` shows them".to_owned()
            }
            Ok(_) => "it is still processing the request".to_owned(),
            Err(status) => vltava_proto::status::detail_of(&status).message,
        })
    }

    /// The address of the active controller, if the error from `address` names it.
    async fn active_controller(&self, address: &str, refusal: &ClientError) -> Option<String> {
        let leader = refusal.detail()?.leader_id.filter(|_| refusal.code() == ErrorCode::NotController)?;
        let mut controller = AdminClient::new(self.client.secured_channel(address).ok()?);
        let request = controller.describe_quorum(DescribeQuorumRequest {});
        let quorum = tokio::time::timeout(SLOW_RESPONSE, request).await.ok()?.ok()?.into_inner();
        let leader = quorum.voters.into_iter().find(|voter| voter.id == leader)?;
        Some(leader.address).filter(|address| !address.is_empty())
    }
}

/// Whether the connection could not be established, so that no server received the call.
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
