//! The list of seeded bugs: the area of each, and what it does wrong.
//!
//! A plain list without any dependency: `cargo xtask mutants` includes this file as its own.

/// The effect of a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Harm {
    /// Acknowledged records or committed metadata are lost, duplicated or corrupted.
    LosesData,
    /// Nothing is lost, but an operation hangs or is wrongly rejected.
    Stalls,
}

macro_rules! bugs {
    ($($name:ident $row:literal $harm:ident $what:literal)*) => {
        /// A bug that real systems had, kept in the code to see whether the tests would find it.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub enum SeededBug {
            $(#[doc = concat!($row, ": ", $what, ".")] $name,)*
        }

        impl SeededBug {
            /// All seeded bugs.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Its name, as `VLTAVA_BUG` takes it.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// The part of the system that it breaks.
            pub const fn row(self) -> &'static str {
                match self { $(Self::$name => $row,)* }
            }

            /// What it does wrong.
            pub const fn what(self) -> &'static str {
                match self { $(Self::$name => $what,)* }
            }

            /// Whether it loses data or only stalls.
            pub const fn harm(self) -> Harm {
                match self { $(Self::$name => Harm::$harm,)* }
            }
        }
    };
}

bugs! {
    TruncatesToWatermark "truncation" LosesData "a follower cuts its log at its own, late high watermark before it asks the leader"
    ComparesEndsOnly "truncation" LosesData "a leader takes logs for equal whose last epoch it does not know, if they are short enough"
    BelievesZombieLeader "fencing" LosesData "a follower takes what a leader of an older epoch sends"
    CountsFollowersOfOldEpochs "fencing" LosesData "a leader counts progress that was reported in another epoch"
    BeginsWithoutEpoch "epochs" LosesData "a new leader notes its epoch only with its first record"
    KeepsEmptyEpochs "epochs" LosesData "truncation keeps an epoch that begins where the log now ends"
    JoinsAtOldWatermark "ISR" LosesData "a replica joins the ISR at the watermark, though behind the start of the leader's epoch"
    ForgetsJoiningMembers "ISR" LosesData "the watermark does not wait for members whose joining is under way"
    ForgetsUnansweredChange "ISR" LosesData "a refusal ends a change of the ISR of which an earlier attempt may yet be executed"
    JoinsUnderUnseenRegistration "ISR" LosesData "a leader proposes a follower under a registration that it has not seen in a subscription"
    CommitsBelowMinIsr "ISR" LosesData "the watermark moves while fewer than min.insync.replicas are in sync"
    GoesOnAfterFailure "disks" LosesData "a replica goes on appending after its storage failed"
    TakesDataBeforeAgreement "truncation" LosesData "a follower takes data and watermarks from where its log ends, before it is compared with the leader's"
    CountsDivergingFollowers "ISR" LosesData "a leader counts the log end of a follower whose log diverges"
    DeletesUncommitted "deletion" LosesData "records above the high watermark can be deleted"
    NeverProposesAgain "ISR" Stalls "a lost answer of the controller leaves the leader waiting for ever"
    AcksBeforeSync "syncs" LosesData "replicas count what is written as if it were on stable storage"
    AcksBeforeReplication "acks" LosesData "acks=all is answered when the leader's own disk has it"
    AcksJournalBeforeSync "syncs" LosesData "the journal tells its shards that a group is on stable storage without syncing it"
    WritesFrameBeforeSegmentSync "syncs" LosesData "the journal writes a Synced frame while the fsyncs of its segments are still running"
    TrustsSyncsOfCutRecords "syncs" LosesData "a sync that was begun before a truncation counts for what was written after it"
    AdmitsFencedMembers "ISR" LosesData "the controller lets a fenced broker into an ISR"
    AdmitsOldRegistrations "ISR" LosesData "the controller ignores the broker epoch of an ISR's new members"
    KeepsWipedReplicasEligible "ELR" LosesData "a replica whose disk was replaced stays eligible"
    TrustsUncleanRestart "ELR" LosesData "a replica that died without syncing stays eligible"
    ElectsOutOfSync "elections" LosesData "an out-of-sync replica is elected though unclean elections are off"
    IgnoresPartitionEpoch "fencing" LosesData "a change of the ISR that was made on an older state is executed"
    RefusesRepeatedChange "ISR" Stalls "a change of the ISR that was made, but whose answer was lost, is refused"
    KeepsLeaderEpoch "elections" LosesData "another leader is elected in the same epoch"
    ArrivesOutOfSync "moves" LosesData "a partition counts as moved, and drops its old replicas, though a new one is not in sync"
    KeepsEpochOfDropped "moves" LosesData "a replica is dropped, and the partition's leader goes on in the same epoch"
    LetsLeadersStop "shutdown" Stalls "a broker may stop that is still the last one in sync"
    ForgetsNewNames "syncs" LosesData "syncing a segment leaves its name unsynced"
    RecyclesBeforeSync "syncs" LosesData "the journal uses a file again before the segments that it stands for are synced"
    IgnoresJournalFrames "recovery" LosesData "a restart takes the segments for all there is"
    ReplaysCutFrames "recovery" LosesData "a restart writes what the journal holds of records that were cut off"
    TrustsOldEpochFile "recovery" LosesData "a restart keeps saved epochs that begin behind what was synced"
    IgnoresSideChecksums "damage" LosesData "base offset, leader epoch and partition of a batch are believed without their checksum"
    ForgetsLogStart "recovery" LosesData "the log's start moves in memory only"
    KeepsCleanMark "recovery" LosesData "a start leaves the mark of a clean shutdown where it is"
    BelievesOldClaims "recovery" Stalls "a log that begins anew is held against the recovery point of the one before"
    AcksRaftWritesBeforeSync "syncs" LosesData "votes and entries count as durable when they are written"
    RenewsEpochOfSameProcess "fencing" Stalls "a process that registers again gets another broker epoch"
    CompactsLastValues "compaction" LosesData "compaction removes the last record of a key, too"
    DropsTombstonesAtOnce "compaction" LosesData "tombstones go at once, before all replicas have them"
    IgnoresGenerations "groups" LosesData "a coordinator takes commits and heartbeats of any generation"
    TakesCommitsFromOutside "groups" LosesData "who is no member may commit while others read"
    KeepsReplacedMembers "groups" LosesData "a static member that was replaced is not fenced"
    ReturnsWhileLeaderAssigns "groups" Stalls "a static member that comes back while the leader assigns gets no partitions"
    KeepsIdleMembers "groups" Stalls "a member that never asks for its assignment keeps its partitions"
    WaitsForLostIds "groups" Stalls "a member id whose client never learned of it holds up the group"
    ExpiresOffsetsInUse "groups" LosesData "offsets expire though members read their topics"
    AssignsHeldPartitions "groups" LosesData "a partition is assigned before its former owner has revoked it"
    TakesCommitsOfFormerOwners "groups" LosesData "a member may commit though another one has the partition"
    RaisesEpochWhileRevoking "groups" LosesData "a member's epoch rises before it has revoked its partitions"
    FencesRepeatedHeartbeats "groups" Stalls "a member that repeats a heartbeat, as the answer was lost, is fenced"
    ForgetsOwners "groups" LosesData "a new coordinator does not know who has which partition"
    RestoresOldCommits "groups" LosesData "a new coordinator takes the first commit in the log for the last one"
    ForgetsGroups "groups" LosesData "a new coordinator begins without what the log has of its groups"
    AnswersCommitsEarly "groups" LosesData "a coordinator answers a commit before it is on stable storage"
    EndsAtFirstMarker "transactions" LosesData "a transaction counts as ended once one partition has its marker"
    ForgetsMarkers "transactions" Stalls "a new coordinator does not write the markers that the last one left"
    RaisesEpochTwice "transactions" Stalls "the epoch rises twice when a newer producer aborts an open transaction"
    AnswersOldProducerId "transactions" Stalls "after the last epoch, the answer has the id that was used up"
    FencesAfterEmptyAbort "transactions" Stalls "an abort of nothing fences its own producer"
    RefusesWhileEnding "transactions" Stalls "requests are refused, instead of waiting, while the last transaction's markers are written"
    ComparesEpochsFirst "transactions" Stalls "a commit that is repeated while its markers are written is taken for a fenced producer's"
    LoadsForOldLeader "share groups" Stalls "a former leader takes the state of a partition away from the current one"
    StoresForOldLeader "share groups" LosesData "a former leader overwrites what the current one has stored"
    StoresLateWrites "share groups" LosesData "a write that was delayed overwrites a later one"
    ForgetsHeldRecords "share groups" LosesData "records that members hold are stored as finished"
    RepeatsFinishedRecords "share groups" LosesData "the write that confirms an acceptance still has the record as unfinished"
    ConfirmsBeforeStoring "share groups" LosesData "a leader confirms acknowledgements that the coordinator has not stored"
    CountsAttemptAtLoad "share groups" LosesData "a new leader counts an attempt for every unfinished record, delivered or not"
    ForgetsAttempts "share groups" LosesData "a new leader counts the attempts of every record from the start"
    ForgetsDeadLetters "share groups" LosesData "a record that waits for its dead letter is stored as finished"
    FreesKeyDuringBackoff "share groups" LosesData "a released record is overtaken by the next one of its key while it waits"
    OversleepsBackoff "share groups" Stalls "no timer ends the wait of a released record"
    SkipsAddedPartitions "share groups" LosesData "a group starts at the end of a partition that was added after it subscribed"
    RedrivesOverNewerValues "share groups" LosesData "a redrive into a compacted topic overwrites newer values and tombstones"
    RedrivesAborted "share groups" LosesData "a redrive appends a record of an aborted transaction as a committed one"
    DeliversEarly "scheduled delivery" LosesData "a record is delivered up to a second before it is due"
    DeliversAborted "scheduled delivery" LosesData "records of aborted transactions are delivered"
    SendsBeforeSaving "scheduled delivery" LosesData "a step is sent before it is saved"
    RepeatsStepAsNew "scheduled delivery" LosesData "a new leader repeats a step under another producer id"
    ForgetsStep "scheduled delivery" LosesData "a new leader takes a saved step for sent"
    KeepsOnePosition "scheduled delivery" LosesData "a record that is committed late with an earlier due time is skipped"
    ReplacesByKeyAlone "scheduled delivery" LosesData "every record replaces those that wait with its key"
    IgnoresReplacements "scheduled delivery" LosesData "a record that was written to the index on disk is not replaced"
    RetainsNothingThatWaits "scheduled delivery" LosesData "retention deletes records that wait"
    CleansWhatWaits "scheduled delivery" LosesData "the cleaner takes every record below the saved end for delivered"
    DropsReplacementsAtOnce "scheduled delivery" LosesData "a cancellation is removed while another replica has what it cancels"
    ForgetsRefused "scheduled delivery" LosesData "a record that the target refuses counts as delivered"
    StoresScheduleOfOldLeader "scheduled delivery" LosesData "a former leader overwrites the progress of the current one"
    CopiesScheduleHeaders "scheduled delivery" Stalls "the copy keeps the headers that delay it"
    FollowerServesUncommitted "follower reads" LosesData "a follower serves records up to its log end"
    FollowerServesBeforeMatch "follower reads" LosesData "a follower serves records before its log matches the leader's"
    DeletesBeforeUpload "tiered storage" LosesData "local retention deletes records that are not in the store"
    TakesLocalStartForLogStart "tiered storage" LosesData "a leader that has not read the manifest says that its log begins on its disk"
    TrustsAnyStore "tiered storage" LosesData "a leader takes an empty or older store for its own"
    IgnoresLaterManifest "tiered storage" LosesData "a former leader takes the manifest over from its successor"
    TrustsFreeManifestNumber "tiered storage" LosesData "a manifest counts as the highest because its number was free"
    DeletesBeforeManifest "tiered storage" LosesData "segments are deleted before a manifest without them exists"
    DeletesSuccessorsObjects "tiered storage" LosesData "a former leader takes its successor's segments for orphans"
    ReportsGapAfterRefusal "idempotence" LosesData "the batch after a retriable refusal gets a sequence error"
    AcceptsStaleMarkers "transactions" LosesData "a delayed marker ends the producer's next transaction"
    ReportsStaleWatermark "reads" LosesData "a new leader reports a high watermark below committed records as the end"
    IgnoresLostFirstSegment "damage" LosesData "a replica without its first segment counts as intact"
    ReadyWithoutReplicas "machines" LosesData "a replaced machine is ready before it has copied its replicas"
    BarsReturnedVolume "machines" Stalls "a volume whose vote an empty mount point took never gets it back"
    TrustsRevertedDisk "machines" LosesData "the replicas of a reverted disk stay eligible, and followers truncate to match them"
    TruncatesLongerLogs "machines" LosesData "followers truncate to match a lone leader that has lost its newest records"
    AppendsDuringHandover "elections" LosesData "a leader appends while a follower may be elected for containing its log"
    FreesJournalBeforeEvidence "damage" LosesData "a checkpoint frees journal files before the durable ends are saved"
    TrustsTruncatedDurableEnd "damage" Stalls "a durable end from before a truncation makes a crash look like corruption"
    RestartsAgeOnCopy "ageing" Stalls "the records of a copied replica count as appended when they are copied"
    CountsEvacuatedClocks "ageing" Stalls "evacuated brokers count towards the majority that confirms the time"
    KeepsObsoleteSnapshots "ageing" Stalls "deleted segments leave their producer snapshots"
    NeverRollsIdleLog "ageing" Stalls "only an append rolls a segment for max.compaction.lag.ms"
    ReleasesUnfinishedPartition "groups" LosesData "a subscriber's partition moves on while it has unacknowledged records"
}
