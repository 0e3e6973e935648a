//! Admin calls for what clients do right now: rates and connections.

use vltava_proto::v1::activity_client::ActivityClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Asks all brokers for their rates of the last ten minutes. What the user may not describe is left out.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_rates(
        &self,
        request: DescribeRatesRequest,
    ) -> Result<DescribeRatesResponse, ClientError> {
        call!(self, ActivityClient, describe_rates, request, CallKind::ReadOnly)
    }

    /// Lists the open connections of all brokers.
    ///
    /// # Errors
    /// As [`Self::describe_rates`], and without the permission to describe the cluster.
    pub async fn list_connections(
        &self,
        request: ListConnectionsRequest,
    ) -> Result<ListConnectionsResponse, ClientError> {
        call!(self, ActivityClient, list_connections, request, CallKind::ReadOnly)
    }

    /// Closes the connections of clients that match `filter`, on all brokers, and returns them.
    ///
    /// # Errors
    /// As [`Self::describe_rates`], for an empty filter, and without the permission to alter the cluster.
    pub async fn close_connections(
        &self,
        filter: ConnectionFilter,
    ) -> Result<ListConnectionsResponse, ClientError> {
        let request = CloseConnectionsRequest { here: false, filter: Some(filter) };
        call!(self, ActivityClient, close_connections, request, CallKind::Idempotent)
    }
}
