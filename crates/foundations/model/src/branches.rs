//! Marks on important branches, with which the simulator proves that a search has reached them.
//!
//! They exist only in builds with debug assertions.

use std::sync::atomic::{AtomicBool, Ordering};

/// Records that this process has reached a [`Branch`](crate::branches::Branch).
#[macro_export]
macro_rules! mark_branch {
    ($name:ident) => {
        $crate::branches::Branch::$name.mark()
    };
}

macro_rules! branches {
    ($($name:ident,)*) => {
        /// A branch that every large search must reach.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[expect(missing_docs, reason = "the place of each mark defines it")]
        pub enum Branch {
            $($name,)*
        }

        impl Branch {
            /// All marked branches.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

branches! {
    StreamedFetchFromCache,
    StreamedFetchFromDisk,
    JournalFileGrown,
    JournalFileCreated,
    JournalCheckpoint,
    ReplayOfAppend,
    ReplayOfSegmentSync,
    ReplayOfTruncation,
    FlushMessagesReached,
    ReliefTurn,
    InlineFollowerProgress,
    AppendToFullDisk,
    DuplicateBatch,
    RefusalBelowMinIsr,
    GapAfterRefusal,
    StaleMarkerRefused,
    FullReplicationMessage,
    FollowerTruncation,
    FollowerRestartAtOffset,
    SegmentsCompacted,
    ReplicaCorrupted,
    LogDirectoryFailed,
    ElectionFromElr,
    LeaderHandover,
    OnlyCopyCorrupted,
    RaftSnapshotInstalled,
    MarkersResumedAfterFailover,
    ReplicaInLaterLogDirectory,
    CombinedNodeRestarted,
    LateDataDelivered,
    FirstSegmentLost,
    SegmentTruncated,
}

static REACHED: [AtomicBool; Branch::ALL.len()] = [const { AtomicBool::new(false) }; Branch::ALL.len()];

impl Branch {
    /// The function behind [`mark_branch`].
    #[inline]
    pub fn mark(self) {
        if cfg!(debug_assertions) {
            REACHED[self as usize].store(true, Ordering::Relaxed);
        }
    }

    /// Whether this process has passed the mark.
    pub fn is_reached(self) -> bool {
        REACHED[self as usize].load(Ordering::Relaxed)
    }
}
