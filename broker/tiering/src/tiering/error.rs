//! Why the remote store can't be used, in words that tell an operator what to do.

use vltava_commitlog::log::ReadError;
use vltava_model::{ErrorCode, Refusal};
use vltava_remote_log::history::HistoryMismatch;
use vltava_remote_log::{ManifestError, StoreError, UploadError};

const REMEDY: &str = "Mount or configure the cluster's complete store. If this store is the right one, `vltava store check` \
                      shows what `vltava store adopt` would do";

/// Why the store can't be used now.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error("the local log can't be read: {0}")]
    Read(ReadError),
    #[error("{}", .0.message)]
    Replica(#[from] Refusal),
    #[error(
        "the leader has deleted records that this broker does not find in {0}: all brokers need the same store, and a \
         directory has to be shared"
    )]
    NotShared(String),
    #[error("the batches in the local log differ from those that were uploaded")]
    OtherBatches,
    #[error("{mismatch} ({folder}). {}", mismatch.remedy())]
    Identity { folder: String, mismatch: IdentityMismatch },
    #[error("for {partition}, {mismatch} ({folder}). {REMEDY}")]
    History { partition: String, folder: String, mismatch: HistoryMismatch },
    /// Repeats the verdict of the broker's identity check, which has logged it already.
    #[error("{0}")]
    Unverified(String),
    #[error("the controller has not recorded the store's state: {}", .0.message)]
    Controller(Refusal),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IdentityMismatch {
    #[error(
        "the store lacks this cluster's identity: it is empty, not mounted, partly copied, or at another address"
    )]
    Missing,

    #[error(
        "the store's identity is not the one that this cluster recorded: it is an abandoned copy, another copy of the \
         cluster adopted it, or the brokers use different stores (a directory has to be shared)"
    )]
    Foreign,
    #[error("the store holds the data of an earlier cluster with the same cluster.id")]
    EarlierCluster,
}

impl IdentityMismatch {
    const fn remedy(self) -> &'static str {
        match self {
            Self::Missing | Self::Foreign => REMEDY,
            Self::EarlierCluster => {
                "Point remote.log.storage.url at another prefix or directory, and restart the brokers. `vltava backup \
                 restore --from` still reads the earlier cluster's data"
            }
        }
    }
}

impl From<TieringError> for Refusal {
    fn from(error: TieringError) -> Self {
        match error {
            TieringError::Replica(refusal) | TieringError::Controller(refusal) => refusal,
            TieringError::Store(error @ StoreError::Damaged { .. }) => Self::new(
                ErrorCode::KafkaStorageError,
                format!(
                    "{error}. Put the object back from a copy, or move it away and run `vltava store check` to see what that loses"
                ),
            ),
            other => Self::new(ErrorCode::KafkaStorageError, other.to_string()),
        }
    }
}
