//! Asks one node whether it is there, with requests that every release serves.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Response, Status};
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{IdentifyRequest, IdentifyResponse, MetadataRequest, MetadataResponse};
use vltava_transport::Dialer;

use crate::channel;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProbeError {
    /// The node responded with an error.
    ErrorResponse,
    /// The network works, but nobody listens, or the TLS handshake failed.
    ConnectionRejected,
    /// Its name does not resolve. That is so for a stopped container, but also if the resolver is cut off.
    Unresolved,
    Silence,
}

impl ProbeError {
    fn of(status: &Status) -> Self {
        if !status.details().is_empty() {
            return Self::ErrorResponse;
        }
        let causes = std::iter::successors(status.source(), |&cause| cause.source());
        let mut kinds = causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
        let known = kinds.find_map(|kind| match kind {
            ErrorKind::ConnectionRefused | ErrorKind::InvalidData => Some(Self::ConnectionRejected),
            vltava_transport::UNRESOLVED => Some(Self::Unresolved),
            _ => None,
        });
        known.unwrap_or(Self::Silence)
    }
}

pub(super) struct Prober {
    dialer: Dialer,
    address: String,
    timeout: Duration,
    /// Dropped after a failure, because TCP's retransmission backoff would hide the end of a cut.
    channel: Option<Channel>,
}

impl Prober {
    pub(super) fn new(dialer: Dialer, address: String, timeout: Duration) -> Self {
        Self { dialer, address, timeout, channel: None }
    }

    pub(super) async fn ask_broker(&mut self) -> Result<MetadataResponse, ProbeError> {
        let request = MetadataRequest { topics: Vec::new(), brokers_only: true };
        self.ask(|channel| async move { LogClient::new(channel).metadata(request).await }).await
    }

    pub(super) async fn ask_voter(&mut self) -> Result<IdentifyResponse, ProbeError> {
        let request = IdentifyRequest::default();
        self.ask(|channel| async move { ControllerClient::new(channel).identify(request).await }).await
    }

    async fn ask<T, F>(&mut self, call: impl FnOnce(Channel) -> F) -> Result<T, ProbeError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => channel::lazy(&self.dialer, &self.address).map_err(|_| ProbeError::Silence)?,
        };
        let result = tokio::time::timeout(self.timeout, call(channel.clone())).await;
        let response = result.map_err(|_| ProbeError::Silence)?.map_err(|status| ProbeError::of(&status))?;
        self.channel = Some(channel);
        Ok(response.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_port_is_told_from_a_silent_one() {
        // A bound socket refuses connections until it listens, and keeps its port from other tests.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let mut prober = Prober::new(Dialer::default(), address, Duration::from_secs(60));
        assert_eq!(prober.ask_voter().await, Err(ProbeError::ConnectionRejected));
        let _listener = socket.listen(1).unwrap();
        prober.timeout = Duration::from_millis(50);
        assert_eq!(prober.ask_broker().await, Err(ProbeError::Silence));
    }
}
