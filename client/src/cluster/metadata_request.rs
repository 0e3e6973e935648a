//! One metadata request to one broker.

use std::time::Duration;

use vltava_model::ErrorCode;
use vltava_proto::v1::{MetadataRequest, MetadataResponse};

use super::Client;
use crate::channel::with_address;
use crate::error::ClientError;

/// Timeout of a metadata request to one broker.
const METADATA_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn fetch_metadata(
    client: Client,
    address: String,
    request: MetadataRequest,
) -> Result<MetadataResponse, ClientError> {
    let mut log = client.secured_log(&address)?;
    match tokio::time::timeout(METADATA_TIMEOUT, log.metadata(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => {
            if let Some(refused) = client.security_error(&address, &status).await {
                return Err(refused);
            }
            let detail = vltava_proto::status::detail_of(&status);
            match vltava_proto::status::code_of(&detail) {
                ErrorCode::BrokerNotAvailable => Err(detail.into()),
                _ => Err(ClientError::new(
                    ErrorCode::NetworkException,
                    with_address(&address, status.message()),
                )),
            }
        }
        Err(_) => Err(ClientError::new(ErrorCode::RequestTimedOut, format!("{address} does not respond"))),
    }
}
