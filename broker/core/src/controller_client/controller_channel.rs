//! Calls to the active controller, over the connection that the session found.
//!
//! A call without an active controller waits for one for a limited time, then fails with a retriable error.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use vltava_access::Caller;
use vltava_access::grpc::on_behalf;
use vltava_model::{ErrorCode, MetadataOffset, NodeId, Refusal};
use vltava_proto::status;
use vltava_proto::v1::access_client::AccessClient;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;

use crate::channel::MAX_MESSAGE_BYTES;

/// How long a request waits for an active controller to appear.
pub const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of one forwarded request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a request is sent while the response is `NOT_CONTROLLER`, before the caller gets that error.
const ATTEMPTS_MAX: usize = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(150);

/// The active controller and the connection to it.
#[derive(Clone)]
pub struct ControllerTarget {
    pub node: NodeId,
    /// The connection for requests; the session has one of its own.
    pub channel: Channel,
    /// The committed metadata offset when the session began.
    pub committed: MetadataOffset,
}

/// Shared access to the active controller.
pub struct ControllerChannel {
    current: watch::Sender<Option<ControllerTarget>>,
    refusal: ArcSwapOption<String>,
    /// When the last session ended, while there is no new one.
    lost_at: ArcSwapOption<Instant>,
}

impl Default for ControllerChannel {
    fn default() -> Self {
        Self {
            current: watch::Sender::new(None),
            refusal: ArcSwapOption::empty(),
            lost_at: ArcSwapOption::empty(),
        }
    }
}

impl ControllerChannel {
    /// Sets or clears the active controller, and wakes waiting requests.
    pub fn set(&self, target: Option<ControllerTarget>) {
        if target.is_some() {
            self.refusal.store(None);
            self.lost_at.store(None);
        } else if self.node().is_some() {
            self.lost_at.store(Some(Arc::new(Instant::now())));
        }
        self.current.send_replace(target);
    }

    /// How long ago the last session ended; `None` during a session, and before the first.
    pub fn lost_for(&self) -> Option<Duration> {
        self.lost_at.load().as_deref().map(Instant::elapsed)
    }

    /// Records why the controller refuses to register this broker.
    pub fn refuse(&self, why: String) {
        self.refusal.store(Some(Arc::new(why)));
    }

    /// Why the controller refuses to register this broker, if it does.
    pub fn refusal(&self) -> Option<Arc<String>> {
        self.refusal.load_full()
    }

    /// The active controller's node id, if known.
    pub fn node(&self) -> Option<NodeId> {
        self.current.borrow().as_ref().map(|target| target.node)
    }

    /// The connection to the active controller, if there is one now.
    pub fn active(&self) -> Option<Channel> {
        self.current.borrow().as_ref().map(|target| target.channel.clone())
    }

    /// The committed metadata offset when the current session began; `None` without a session.
    pub fn committed(&self) -> Option<MetadataOffset> {
        self.current.borrow().as_ref().map(|target| target.committed)
    }

    /// Waits a limited time for an active controller, then fails with a retriable status.
    pub async fn target(&self) -> Result<ControllerTarget, Status> {
        let mut current = self.current.subscribe();
        let found = tokio::time::timeout(CONTROLLER_TIMEOUT, current.wait_for(Option::is_some)).await;
        match found {
            Ok(Ok(target)) => target.clone().ok_or_else(no_controller),
            Ok(Err(_)) | Err(_) => Err(no_controller()),
        }
    }

    /// Forwards a caller's request to the active controller, and retries when that changes. This broker has
    /// authorised the caller; the controller only checks that the broker may act for the cluster.
    ///
    /// Fails with the controller's error, or with a retriable one if there is no controller.
    pub async fn forward<Q, R, F>(
        &self,
        caller: &Caller,
        message: &Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<R, Refusal>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let target = self.target().await.map_err(|status| status::refusal_of(&status))?;
            let mut request = Request::new(message.clone());
            request.set_timeout(REQUEST_TIMEOUT);
            on_behalf(caller, &mut request);
            match call(target.channel, request).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => {
                    let refusal = status::refusal_of(&status);
                    // After `NOT_CONTROLLER` the request certainly had no effect, so it is safe to retry.
                    if refusal.code != ErrorCode::NotController || attempt == ATTEMPTS_MAX {
                        return Err(refusal);
                    }
                }
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// A client of the active controller's service for brokers. Fails like [`Self::target`].
    pub async fn controller(&self) -> Result<ControllerClient<Channel>, Status> {
        let target = self.target().await?;
        Ok(ControllerClient::new(target.channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }
}

/// A client of a controller's service for administrators.
pub fn admin(controller: Channel) -> AdminClient<Channel> {
    AdminClient::new(controller)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// A client of a controller's service for access control lists, users and quotas.
pub fn access(controller: Channel) -> AccessClient<Channel> {
    AccessClient::new(controller)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

fn no_controller() -> Status {
    status::status(
        ErrorCode::BrokerNotAvailable,
        "no active controller was found within 10 s: see `vltava quorum describe`, then try again",
    )
}
