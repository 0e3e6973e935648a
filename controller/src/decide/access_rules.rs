//! Checks shared by all changes of ACLs, users and quotas.

use vltava_metadata::error::RecordError;
use vltava_model::{ErrorCode, Level};

use super::Refusal;

/// The longest name of a resource, principal, user or client, in bytes: the names in certificates are the
/// longest ones that occur.
const NAME_MAX_BYTES: usize = 1_024;

/// Refuses names that take too much memory: each node keeps all of them.
pub(super) fn check_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), Refusal> {
    if names.into_iter().any(|name| name.len() > NAME_MAX_BYTES) {
        return Err(invalid(format!("a name has more than {NAME_MAX_BYTES} bytes")));
    }
    Ok(())
}

/// Refuses `what` while nodes of the previous release may be running.
pub(super) fn require_level(level: Level, needed: Level, what: &str) -> Result<(), Refusal> {
    if level < needed {
        return Err(invalid(format!("{what} needs a finalized upgrade: run `vltava upgrade finalize`")));
    }
    Ok(())
}

/// INVALID_REQUEST.
pub(super) fn invalid(what: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what)
}

/// INVALID_REQUEST for a malformed message.
pub(super) fn malformed(error: RecordError) -> Refusal {
    invalid(error.to_string())
}

/// POLICY_VIOLATION for an exceeded limit.
pub(super) fn too_many(limit: usize, what: &str) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, format!("a cluster can have at most {limit} {what}"))
}
