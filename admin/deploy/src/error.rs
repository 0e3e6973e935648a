//! Why a deployment command ends early.

use std::io;
use std::path::{Path, PathBuf};

pub type DeployResult<T = ()> = Result<T, DeployError>;

#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    /// The arguments or the inventory are invalid.
    #[error("{0}")]
    Usage(String),
    #[error("no node was changed, because:\n  {}", .0.join("\n  "))]
    Refused(Vec<String>),
    #[error("{host} cannot be reached by SSH: {reason}")]
    Unreachable { host: String, reason: String },
    /// No broker answered.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Failed(String),
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl DeployError {
    pub(crate) fn io(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.as_ref().to_owned(), source }
    }

    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self::Refused(vec![reason.into()])
    }

    pub(crate) fn with_remedy(self, remedy: &str) -> Self {
        Self::Failed(format!("{self}\n{remedy}"))
    }
}

pub(crate) fn refuse_if_any(reasons: Vec<String>) -> DeployResult {
    if reasons.is_empty() { Ok(()) } else { Err(DeployError::Refused(reasons)) }
}
