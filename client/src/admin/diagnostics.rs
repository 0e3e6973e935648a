//! The admin call for a node's status, metrics, configs and log.

use vltava_model::ErrorCode;
use vltava_proto::v1::diagnostics_client::DiagnosticsClient;
use vltava_proto::v1::{ReadDiagnosticsRequest, ReadDiagnosticsResponse};

use super::Admin;
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Asks the broker or controller at `address` for a part of a node's diagnostics. The call is not retried,
    /// and goes to no other server.
    ///
    /// # Errors
    /// When the server or the node does not respond, or the part is refused.
    pub async fn read_diagnostics(
        &self,
        address: &str,
        request: ReadDiagnosticsRequest,
    ) -> Result<ReadDiagnosticsResponse, ClientError> {
        let mut server = DiagnosticsClient::new(self.client.secured_channel(address)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES);
        let wait = self.client.wait_for(format!("asking {address} for diagnostics"));
        let response = tokio::time::timeout(self.timeout, server.read_diagnostics(request)).await;
        drop(wait);
        match response {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                let diagnosis = self.client.security_error(address, &status).await;
                Err(diagnosis.unwrap_or_else(|| status.into()))
            }
            Err(_) => {
                Err(ClientError::new(ErrorCode::RequestTimedOut, format!("{address} does not respond")))
            }
        }
    }
}
