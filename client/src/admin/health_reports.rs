//! Admin calls for the health conditions of brokers, and for their clients.

use vltava_proto::v1::condition_client::ConditionClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Collects warnings from all brokers: expiring certificates, filling disks, groups without consumers,
    /// and so on.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_conditions(&self) -> Result<Vec<BrokerCondition>, ClientError> {
        let request = DescribeBrokersRequest::default();
        Ok(call!(self, ConditionClient, describe_brokers, request, CallKind::ReadOnly)?.brokers)
    }

    /// Waives a broker's rebuild, releases its halted replicas, or deletes its unknown data. Returns the number of
    /// replicas that this applied to.
    ///
    /// # Errors
    /// When the broker does not respond.
    pub async fn repair_broker(&self, request: RepairBrokerRequest) -> Result<u32, ClientError> {
        Ok(call!(self, ConditionClient, repair_broker, request, CallKind::Idempotent)?.replicas)
    }

    /// Lists the recent producers of topics, and counts the authenticated connections of a user.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn describe_clients(
        &self,
        request: DescribeClientsRequest,
    ) -> Result<DescribeClientsResponse, ClientError> {
        call!(self, ConditionClient, describe_clients, request, CallKind::ReadOnly)
    }
}
