//! The calls of `vltava backup`. Each finds the leader or coordinator that it needs; see [`Admin::sticky`].

use vltava_proto::v1::backup_client::BackupClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Describes topics, or the whole cluster, without groups.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn export_catalog(
        &self,
        request: ExportCatalogRequest,
    ) -> Result<ExportCatalogResponse, ClientError> {
        call!(self, BackupClient, export_catalog, request, CallKind::ReadOnly)
    }

    /// Describes the groups of one partition of `__consumer_offsets`.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn export_groups(
        &self,
        request: ExportGroupsRequest,
    ) -> Result<ExportGroupsResponse, ClientError> {
        call!(self, BackupClient, export_groups, request, CallKind::ReadOnly)
    }

    /// Reads batches as they are stored, or where a log begins and ends.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn export_batches(
        &self,
        request: ExportBatchesRequest,
    ) -> Result<ExportBatchesResponse, ClientError> {
        call!(self, BackupClient, export_batches, request, CallKind::ReadOnly)
    }

    /// Appends batches at their own offsets to a topic that is being restored.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn import_batches(
        &self,
        request: ImportBatchesRequest,
    ) -> Result<ImportBatchesResponse, ClientError> {
        call!(self, BackupClient, import_batches, request, CallKind::Idempotent)
    }

    /// Restores the progress of scheduled delivery in a topic that is being restored.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn import_schedule(
        &self,
        request: ImportScheduleRequest,
    ) -> Result<ImportScheduleResponse, ClientError> {
        call!(self, BackupClient, import_schedule, request, CallKind::Idempotent)
    }

    /// Sets a group's positions in topics that are being restored.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn import_group(&self, request: CatalogGroup) -> Result<ImportGroupResponse, ClientError> {
        call!(self, BackupClient, import_group, request, CallKind::Idempotent)
    }
}
