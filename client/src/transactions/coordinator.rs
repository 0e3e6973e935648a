//! Requests to the transaction coordinator. Any broker accepts and forwards them.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Response, Status};
use vltava_model::ErrorCode;
use vltava_proto::v1::transactional_producer_client::TransactionalProducerClient;
use vltava_proto::v1::{
    ErrorAction, FinishTransactionRequest, InitTransactionsRequest, ProducerIdentity, SendOffsetsRequest,
};

use super::error::action;
use crate::backoff::Backoff;
use crate::channel::SecuredChannel;
use crate::cluster::Client;
use crate::error::ClientError;

/// Timeout of one attempt: longer than a broker waits for a forwarded request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Coordinator {
    client: Client,
    retry_timeout: Duration,
    /// Counts failures, so that each retry goes to another broker.
    turn: Arc<AtomicUsize>,
}

pub(super) struct EndResult {
    /// The identity for the next transaction.
    pub(super) producer: ProducerIdentity,
    /// The reason, if a commit became an abort.
    pub(super) aborted: Option<ClientError>,
}

fn missing_producer_error() -> ClientError {
    ClientError::new(ErrorCode::UnknownServerError, "the server's response has no producer id: report a bug")
}

impl Coordinator {
    pub(super) fn new(client: Client, retry_timeout: Duration) -> Self {
        // Avoids overflowing the clock.
        let retry_timeout = retry_timeout.min(Duration::from_secs(365 * 24 * 60 * 60));
        Self { client, retry_timeout, turn: Arc::new(AtomicUsize::new(rand::random_range(0..1024))) }
    }

    /// Retries a request until it succeeds, fails permanently or times out.
    async fn call_with_retries<T, F>(
        &self,
        what: &str,
        request: impl Fn(TransactionalProducerClient<SecuredChannel>) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let until = Instant::now() + self.retry_timeout;
        let wait = self.client.wait_for(what);
        self.client.probe_servers(self.retry_timeout).await;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        loop {
            let all = self.client.addresses();
            let address = &all[self.turn.load(Ordering::Relaxed) % all.len()];
            let broker = TransactionalProducerClient::new(self.client.secured_channel(address)?);
            let error = match tokio::time::timeout(REQUEST_TIMEOUT, request(broker)).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => {
                    self.client.security_error(address, &status).await.unwrap_or_else(|| status.into())
                }
                Err(_) => ClientError::new(ErrorCode::RequestTimedOut, format!("{address} does not respond")),
            };
            let is_retriable = matches!(action(&error), ErrorAction::Retry | ErrorAction::Refresh);
            if !is_retriable || Instant::now() >= until {
                return Err(error);
            }
            wait.because(&error);
            self.turn.fetch_add(1, Ordering::Relaxed);
            backoff.wait().await;
        }
    }

    /// Initialises the producer of a transactional id.
    pub(super) async fn init(&self, id: &str, timeout: Duration) -> Result<ProducerIdentity, ClientError> {
        let request = InitTransactionsRequest {
            transactional_id: id.to_owned(),
            // 0 stands for the default.
            transaction_timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1),
        };
        let what = format!("initialising the producer '{id}'");
        let response = self.call_with_retries(&what, |mut broker| {
            let request = request.clone();
            async move { broker.init_transactions(request).await }
        });
        response.await?.producer.ok_or_else(missing_producer_error)
    }

    /// Adds offsets to the transaction.
    pub(super) async fn send_offsets(&self, request: SendOffsetsRequest) -> Result<(), ClientError> {
        let response = self.call_with_retries("sending offsets of a transaction", |mut broker| {
            let request = request.clone();
            async move { broker.send_offsets(request).await }
        });
        response.await.map(drop)
    }

    /// Ends a transaction. If it can no longer be committed, for example after its timeout, aborts it so that
    /// the producer can continue.
    pub(super) async fn finish(
        self,
        producer: ProducerIdentity,
        is_commit: bool,
    ) -> Result<EndResult, ClientError> {
        match self.finish_once(producer.clone(), is_commit).await {
            Ok(producer) => Ok(EndResult { producer, aborted: None }),
            Err(error) if is_commit && action(&error) == ErrorAction::Abort => {
                let producer = self.finish_once(producer, false).await?;
                Ok(EndResult { producer, aborted: Some(error) })
            }
            Err(error) => Err(error),
        }
    }

    async fn finish_once(
        &self,
        producer: ProducerIdentity,
        commit: bool,
    ) -> Result<ProducerIdentity, ClientError> {
        let request = FinishTransactionRequest { producer: Some(producer), commit };
        let what = if commit { "committing a transaction" } else { "aborting a transaction" };
        let response = self.call_with_retries(what, |mut broker| {
            let request = request.clone();
            async move { broker.finish_transaction(request).await }
        });
        response.await?.producer.ok_or_else(missing_producer_error)
    }
}
