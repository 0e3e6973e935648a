//! The calls of `vltava store`. Each lists the segments of the partitions that it examines, so a large store needs
//! [`Admin::with_timeout`].

use vltava_proto::v1::store_admin_client::StoreAdminClient;
use vltava_proto::v1::{AdoptStoreRequest, CheckStoreRequest, RecoverPartitionsRequest, StoreReport};

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Compares the remote store with the cluster's metadata and local logs.
    ///
    /// # Errors
    /// When no server responds, or the store can't be read.
    pub async fn check_store(&self) -> Result<StoreReport, ClientError> {
        call!(self, StoreAdminClient, check_store, CheckStoreRequest {}, CallKind::ReadOnly)
    }

    /// Makes the configured store the cluster's own. Check `is_applied`: a loss that was not accepted changes nothing.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn adopt_store(&self, request: AdoptStoreRequest) -> Result<StoreReport, ClientError> {
        call!(self, StoreAdminClient, adopt_store, request, CallKind::Idempotent)
    }

    /// Restarts leaderless partitions after their last record in the store. Check `is_applied` in the result.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn recover_partitions(
        &self,
        request: RecoverPartitionsRequest,
    ) -> Result<StoreReport, ClientError> {
        call!(self, StoreAdminClient, recover_partitions, request, CallKind::Idempotent)
    }
}
