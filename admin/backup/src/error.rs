//! Why a command, or its work on one partition, has failed.

use vltava_client::ClientError;
use vltava_model::ErrorCode;
use vltava_model::batch::BatchError;
use vltava_proto::v1::ErrorDetail;
use vltava_remote_log::{RemoteReadError, StoreError, UploadError};

/// How many names a message lists.
const NAMES_MAX: usize = 10;

/// Lists the first few names for a message.
pub(crate) fn some_of(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(NAMES_MAX).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}: {}", .0.code(), .0.message())]
    Cluster(#[from] ClientError),
    #[error("a batch can't be read: {0}")]
    Batch(#[from] BatchError),
    #[error("records are missing at offset {0}, although later offsets exist")]
    Gap(u64),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Exists(String),
    /// The request is ambiguous, or contradicts the backup.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Locked(String),
    /// The result would be partial, or the store is only partly there.
    #[error("{0}")]
    Incomplete(String),
    #[error("the command was interrupted: run it again to resume")]
    Interrupted,
    #[error(
        "the cluster deletes or compacts the records faster than they are copied: raise --rate, or the topic's retention"
    )]
    TooSlow,
    #[error("gave up after {seconds} s: {last}")]
    GaveUp { seconds: u64, last: Box<Self> },
    #[error("{what}: {cause}")]
    In { what: String, cause: Box<Self> },
}

impl BackupError {
    /// Says before the message what was being worked on.
    #[must_use]
    pub fn within(self, what: impl Into<String>) -> Self {
        Self::In { what: what.into(), cause: self.into() }
    }

    /// Without what was added to it.
    pub fn root(&self) -> &Self {
        match self {
            Self::GaveUp { last: inner, .. } | Self::In { cause: inner, .. } => inner.root(),
            error => error,
        }
    }

    pub(crate) fn code(&self) -> Option<ErrorCode> {
        match self.root() {
            Self::Cluster(error) => Some(error.code()),
            _ => None,
        }
    }

    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Store(error) => matches!(error, StoreError::Failed { .. }),
            // Brokers say that only when they have asked the controller.
            Self::Cluster(error) => error.is_retriable() && error.code() != ErrorCode::UnknownTopicId,
            Self::In { cause, .. } => cause.may_pass(),
            _ => false,
        }
    }

    /// Whether the store responds, but an object in it is missing or unreadable.
    pub(crate) fn is_corruption(&self) -> bool {
        matches!(
            self.root(),
            Self::Store(StoreError::Missing(_) | StoreError::Damaged { .. } | StoreError::NewerFormat(_))
                | Self::Batch(_)
                | Self::Gap(_)
        )
    }

    /// Of one item of a response.
    pub(crate) fn check(error: Option<ErrorDetail>) -> Result<(), Self> {
        error.map_or(Ok(()), |detail| Err(Self::Cluster(detail.into())))
    }
}

impl From<RemoteReadError> for BackupError {
    fn from(error: RemoteReadError) -> Self {
        match error {
            RemoteReadError::Store(error) => error.into(),
            RemoteReadError::Gap(offset) => Self::Gap(offset.get()),
        }
    }
}

impl From<UploadError> for BackupError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Store(error) => error.into(),
            UploadError::NotNext(offset) => Self::Gap(offset.get()),
        }
    }
}
