//! Why a partition's copy stopped, and whether that fails its topic.

use vltava_kafka_client::Error;
use vltava_mirror::CopyError;
use vltava_model::{ErrorCode, Offset, Refusal};

const REMEDY: &str =
    "keep the copy with `vltava mirror failover`, or copy the topic again with `vltava mirror resync`";

#[derive(Debug, thiserror::Error)]
pub(super) enum Interruption {
    #[error(transparent)]
    Source(#[from] Error),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error("{0}")]
    Local(String),
    #[error("its records wait for the topic's configs: {0}")]
    Configs(String),
    #[error("it was deleted at the source: keep the copy with `vltava mirror failover`, or delete the topic")]
    Deleted,
    #[error("the source's topic has another id, so it was deleted and re-created: {REMEDY}")]
    Recreated,
    #[error(
        "the source ends at offset {source_end} and the copy at {end}, so it was truncated or re-created: {REMEDY}"
    )]
    Truncated { source_end: Offset, end: Offset },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    Retriable,
    /// A source broker with stale metadata can cause it, so it fails the topic only if it persists.
    Suspicious,
    Fatal,
}

impl Interruption {
    pub fn severity(&self) -> Severity {
        match self {
            Self::Source(Error::OtherCluster { .. }) => Severity::Fatal,
            Self::Copy(error) if !error.is_retriable() => Severity::Fatal,
            Self::Deleted | Self::Recreated | Self::Truncated { .. } => Severity::Suspicious,
            Self::Source(_) | Self::Copy(_) | Self::Local(_) | Self::Configs(_) => Severity::Retriable,
        }
    }

    pub fn of_lookup(error: Error) -> Self {
        if error.code() == Some(ErrorCode::UnknownTopicOrPartition) { Self::Deleted } else { error.into() }
    }
}

impl From<Refusal> for Interruption {
    fn from(refusal: Refusal) -> Self {
        Self::Local(refusal.message)
    }
}
