//! The calls of `vltava mirror`. A change that was not made may respond with `blockers` instead of an error.

use vltava_proto::v1::mirror_admin_client::MirrorAdminClient;
use vltava_proto::v1::{
    DeleteMirrorRequest, DescribeMirrorRequest, ListMirrorsRequest, MirrorChange, MirrorDescription,
    MirrorTopicsRequest, PutMirrorRequest,
};

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Lists all mirrors with their settings and the states of their topics.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn list_mirrors(&self) -> Result<Vec<MirrorDescription>, ClientError> {
        Ok(call!(self, MirrorAdminClient, list_mirrors, ListMirrorsRequest {}, CallKind::ReadOnly)?.mirrors)
    }

    /// Reports a mirror's lag, groups and problems.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn describe_mirror(
        &self,
        request: DescribeMirrorRequest,
    ) -> Result<MirrorDescription, ClientError> {
        call!(self, MirrorAdminClient, describe_mirror, request, CallKind::ReadOnly)
    }

    /// Creates or alters a mirror.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn put_mirror(&self, request: PutMirrorRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, put_mirror, request, CallKind::Idempotent)
    }

    /// Deletes a mirror whose topics are all promoted or deleted.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn delete_mirror(&self, request: DeleteMirrorRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, delete_mirror, request, CallKind::Idempotent)
    }

    /// Suspends the copy.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn pause_mirror(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, pause_mirror, request, CallKind::Idempotent)
    }

    /// Resumes the copy.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn resume_mirror(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, resume_mirror, request, CallKind::Idempotent)
    }

    /// Opens topics for writes if both clusters end at the given offsets.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn promote_mirror(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, promote_mirror, request, CallKind::Idempotent)
    }

    /// Opens topics for writes without contacting the source.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn fail_over_mirror(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, fail_over_mirror, request, CallKind::Idempotent)
    }

    /// Stops writes to a primary's topics, so that its standby can be promoted.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn demote_topics(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, demote_topics, request, CallKind::Idempotent)
    }

    /// Begins to undo [`Self::demote_topics`] at a primary. The topics stay stopped.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn revoke_demotion(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, revoke_demotion, request, CallKind::Idempotent)
    }

    /// Ends a standby's promotions in progress, and returns the topics that remain copies.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn cancel_promotion(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, cancel_promotion, request, CallKind::Idempotent)
    }

    /// Opens a primary's topics after [`Self::revoke_demotion`] and the standby's [`Self::cancel_promotion`].
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn reopen_topics(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, reopen_topics, request, CallKind::Idempotent)
    }

    /// Makes failed topics, and those of a former primary, follow the source.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn resync_mirror(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, resync_mirror, request, CallKind::Idempotent)
    }

    /// As [`Self::resync_mirror`], but where possible it saves a former primary's surplus in a new topic and truncates
    /// the logs, instead of copying them again.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn truncate_mirror(&self, request: MirrorTopicsRequest) -> Result<MirrorChange, ClientError> {
        call!(self, MirrorAdminClient, truncate_mirror, request, CallKind::Idempotent)
    }
}
