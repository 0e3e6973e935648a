//! What brokers and controllers share of the `Diagnostics` service.

use std::sync::Arc;

use vltava_model::access::AclOperation;
use vltava_model::{ErrorCode, Refusal};

use crate::v1::{DiagnosticsPart, ReadDiagnosticsRequest};

/// Returns a part of this node's diagnostics, without blocking.
pub type DiagnosticsHook = Arc<dyn Fn(DiagnosticsPart) -> String + Send + Sync>;

impl DiagnosticsPart {
    /// The permission on the cluster that it needs.
    pub const fn operation(self) -> AclOperation {
        match self {
            Self::Status | Self::Metrics => AclOperation::Describe,
            Self::Configs => AclOperation::DescribeConfigs,
            // A log names users, addresses and topics, whoever may describe them.
            Self::Log => AclOperation::Alter,
        }
    }
}

impl ReadDiagnosticsRequest {
    /// The requested part.
    ///
    /// # Errors
    /// `INVALID_REQUEST` for a part of a later release.
    pub fn known_part(&self) -> Result<DiagnosticsPart, Refusal> {
        DiagnosticsPart::try_from(self.part).map_err(|_| {
            Refusal::new(ErrorCode::InvalidRequest, format!("diagnostics have no part {}", self.part))
        })
    }
}
