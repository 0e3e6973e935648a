//! One step of a search at a partition's leader.

use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{SearchRequest, SearchResponse};

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Searches a part of a range of offsets. The response has the range for the next call; see [`Self::sticky`].
    ///
    /// # Errors
    /// When the leader does not respond, or it rejects the request.
    pub async fn search(&self, request: SearchRequest) -> Result<SearchResponse, ClientError> {
        call!(self, LogClient, search, request, CallKind::ReadOnly)
    }
}
