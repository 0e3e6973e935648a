//! Events of transactional producers. A [`super::Produce`] belongs to a transaction if it comes after its
//! begin, and before the producer's next begin or end.

use vltava_model::Offset;

use super::{At, ClientRef, Outcome, PartitionRef};

/// If the producer left a transaction open, it has crashed or was fenced, and the coordinator aborts that
/// one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionBegins {
    pub producer: ClientRef,
    pub at: At,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionEnds {
    pub producer: ClientRef,
    /// Commit or abort. An abort counts as one even if the request failed.
    pub commits: bool,
    /// When the first attempt was sent.
    pub invoked: At,
    pub completed: At,
    /// A commit that failed counts as an abort.
    pub outcome: Outcome<()>,
}

/// A producer adds a group's offset for a partition to its transaction, which holds the results of the
/// records up to that offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SentOffset {
    pub producer: ClientRef,
    /// The member that read the records.
    pub consumer: ClientRef,
    pub partition: PartitionRef,
    /// The first offset whose result is in this transaction.
    pub from: Offset,
    /// The next offset to read, which the group commits.
    pub to: Offset,
    pub invoked: At,
    pub completed: At,
    pub outcome: Outcome<()>,
}
