//! The calls for self-healing, and for moves of replicas between the log directories of a broker.

use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, ApproveHealingRequest, ApproveHealingResponse,
    DescribeHealingRequest, DescribeHealingResponse,
};

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Returns the mode of self-healing, and the repairs that run, wait or have ended recently.
    ///
    /// # Errors
    /// When no controller is active.
    pub async fn describe_healing(&self) -> Result<DescribeHealingResponse, ClientError> {
        call!(self, describe_healing, DescribeHealingRequest {}, CallKind::ReadOnly)
    }

    /// Declares missing brokers lost, so that their replicas are rebuilt at once, and resumes repairs that an
    /// administrator has cancelled. An empty list selects all missing brokers that are not drained.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request, for example because the mode is not `on`.
    pub async fn approve_healing(&self, broker_ids: Vec<u32>) -> Result<ApproveHealingResponse, ClientError> {
        call!(self, approve_healing, ApproveHealingRequest { broker_ids }, CallKind::Idempotent)
    }

    /// Starts or cancels moves of replicas between the log directories of one broker; check each result for an
    /// error. The moves continue in the background, and [`Self::describe_log_dirs`] shows their progress.
    ///
    /// # Errors
    /// When the broker does not respond, or it rejects the request as a whole.
    pub async fn alter_replica_log_dirs(
        &self,
        request: AlterReplicaLogDirsRequest,
    ) -> Result<AlterReplicaLogDirsResponse, ClientError> {
        call!(self, alter_replica_log_dirs, request, CallKind::Idempotent)
    }
}
