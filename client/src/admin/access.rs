//! Admin calls for ACLs, users with passwords, and quotas. Any broker or controller serves them.

use vltava_proto::v1::access_client::AccessClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

impl Admin {
    /// Lists the ACL entries that match a filter; the default filter matches all.
    ///
    /// # Errors
    /// `SECURITY_DISABLED` when the cluster has no authorizer; when no server responds, or it rejects the
    /// request.
    pub async fn describe_acls(&self, filter: AclFilter) -> Result<Vec<Acl>, ClientError> {
        let request = DescribeAclsRequest { filter: Some(filter) };
        Ok(call!(self, AccessClient, describe_acls, request.clone(), CallKind::ReadOnly)?.acls)
    }

    /// Creates ACL entries; check each result for an error. An entry that exists already is not an error.
    ///
    /// # Errors
    /// As [`Self::describe_acls`].
    pub async fn create_acls(&self, acls: Vec<Acl>) -> Result<Vec<AclResult>, ClientError> {
        let request = CreateAclsRequest { acls };
        Ok(call!(self, AccessClient, create_acls, request.clone(), CallKind::Idempotent)?.results)
    }

    /// Deletes the ACL entries that match the filters and returns them, one result per filter. With
    /// `validate_only` it deletes nothing.
    ///
    /// # Errors
    /// As [`Self::describe_acls`].
    pub async fn delete_acls(
        &self,
        filters: Vec<AclFilter>,
        validate_only: bool,
    ) -> Result<Vec<AclResult>, ClientError> {
        let request = DeleteAclsRequest { filters, validate_only };
        let kind = if validate_only { CallKind::ReadOnly } else { CallKind::Idempotent };
        Ok(call!(self, AccessClient, delete_acls, request.clone(), kind)?.results)
    }

    /// Checks whether a principal may perform an operation, and returns the reason.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn check_access(
        &self,
        request: CheckAccessRequest,
    ) -> Result<CheckAccessResponse, ClientError> {
        call!(self, AccessClient, check_access, request.clone(), CallKind::ReadOnly)
    }

    /// Lists users that have a password, with their mechanisms; all when none is named. Unknown users are
    /// omitted.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn describe_users(&self, names: Vec<String>) -> Result<Vec<User>, ClientError> {
        let request = DescribeUsersRequest { names };
        Ok(call!(self, AccessClient, describe_users, request.clone(), CallKind::ReadOnly)?.users)
    }

    /// Sets and deletes passwords; check each result for an error.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    pub async fn alter_users(&self, request: AlterUsersRequest) -> Result<Vec<UserResult>, ClientError> {
        // Deleting a password is not idempotent: a retry would fail.
        let kind = if request.delete.is_empty() { CallKind::Idempotent } else { CallKind::NonIdempotent };
        Ok(call!(self, AccessClient, alter_users, request.clone(), kind)?.results)
    }

    /// Shows all quotas.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn describe_quotas(&self) -> Result<Vec<QuotaRecord>, ClientError> {
        Ok(call!(self, AccessClient, describe_quotas, DescribeQuotasRequest {}, CallKind::ReadOnly)?.quotas)
    }

    /// Sets quotas and removes those without a value, atomically: if one is invalid, nothing changes. With
    /// `validate_only` it changes nothing.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn alter_quotas(
        &self,
        quotas: Vec<QuotaRecord>,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let request = AlterQuotasRequest { quotas, validate_only };
        let altered: Result<AlterQuotasResponse, _> =
            call!(self, AccessClient, alter_quotas, request.clone(), CallKind::Idempotent);
        altered.map(drop)
    }
}
