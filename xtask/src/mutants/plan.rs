//! Which harness is expected to find which seeded bug, and within what bounds.

use std::time::Duration;

use super::bugs::SeededBug;

/// A test of the workspace that generates its cases from seeds or enumerates them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Harness {
    /// Replicas of one partition, network, disks, clients and a model of the controller.
    Partition,
    /// The controller's decisions.
    Decisions,
    /// A whole cluster in one process.
    Cluster,
    /// The same with share groups and scheduled delivery.
    ClusterWithQueues,
    /// The same with tiered storage.
    ClusterWithTiers,
    /// The same in availability zones, with follower reads.
    ClusterWithZones,
    /// The same with only the topics that combine features.
    ClusterWithCombinations,
    /// The same with self-healing, and with machines that are replaced, remounted, cloned or reverted.
    ClusterWithHealing,
    /// A cluster that ages by two years.
    AgeingCluster,
    /// The same with one workload at a time, and with settings that are drawn from the seed.
    ShortClusterRuns,
    /// Log directories that are crashed.
    DirectoryCrashes,
    /// Log directories whose files are damaged.
    DirectoryDamage,
    /// Raft logs that are crashed.
    RaftLogCrashes,
    /// Members and coordinators of a consumer group.
    Groups,
    /// A group coordinator's exact responses to sequences of requests.
    GroupTranscripts,
    /// Transactional producers, partitions and coordinators.
    Transactions,
    /// A transaction coordinator's exact responses.
    TransactionRules,
    /// A coordinator's responses to the leaders of share partitions.
    ShareStates,
    /// The members, leaders and stored state of one share partition.
    SharePartition,
    /// The leaders, log and target of one scheduled partition.
    Schedule,
    /// A keeper's responses to the leaders of scheduled partitions.
    ScheduleStates,
    /// Passes of the cleaner over a scheduled log.
    ScheduleCleaner,
    /// The leaders of one partition, and a store that fails.
    RemoteLog,
    /// Reads at a follower whose leader is scripted.
    FollowerReads,
    /// A leader's responses to repeated and delayed transaction markers.
    MarkerFencing,
    /// A lone leader's responses while it hands over to a longer log.
    Handover,
    /// The controller's response to a broker whose disk was reverted.
    RevertedRegistration,
    /// A subscription's commits and releases while it loses a partition.
    Revocation,
}

/// How a harness is run.
pub(super) struct Recipe {
    /// Its name in the table.
    pub(super) name: &'static str,
    /// The last component of the crate's folder.
    pub(super) folder: &'static str,
    /// The target of `cargo test` in the package: a file or folder of `tests/`, or the library.
    pub(super) target: &'static str,
    /// The tests that make up the harness, by their full names.
    pub(super) tests: &'static [&'static str],
    /// The environment variable that limits the number of seeds, and that limit; `None` for an exhaustive
    /// harness.
    pub(super) seeds: Option<(&'static str, u32)>,
    pub(super) timeout: Duration,
}

impl Recipe {
    /// Whether its tests are unit tests of the library.
    pub(super) fn is_unit(&self) -> bool {
        self.target.starts_with("vltava_")
    }

    /// The options that select its package and its target.
    pub(super) fn cargo_options(&self) -> [String; 2] {
        match self.is_unit() {
            true => [format!("--package={}", self.target.replace('_', "-")), "--lib".to_owned()],
            false => [format!("--package=vltava-{}", self.folder), format!("--test={}", self.target)],
        }
    }
}

impl Harness {
    /// Whether it can repeat one seed by itself.
    pub(super) const fn has_single_seeds(self) -> bool {
        matches!(
            self,
            Self::Cluster
                | Self::ClusterWithQueues
                | Self::ClusterWithTiers
                | Self::ClusterWithZones
                | Self::ClusterWithCombinations
                | Self::ClusterWithHealing
                | Self::AgeingCluster
                | Self::ShortClusterRuns
        )
    }

    pub(super) fn recipe(self) -> Recipe {
        match self {
            Self::Partition => Recipe {
                name: "partition simulation",
                folder: "partition",
                target: "simulation",
                tests: &["invariants_hold_and_all_recovers"],
                seeds: Some(("VLTAVA_SIM_SEEDS", 1_000)),
                timeout: Duration::from_secs(600),
            },
            Self::Decisions => Recipe {
                name: "decision simulation",
                folder: "controller",
                target: "vltava_controller",
                tests: &[
                    "decide::tests::simulation::every_entry_leaves_a_legal_state_and_everything_comes_back",
                    "decide::tests::simulation::disks_that_fail_break_no_rule",
                ],
                seeds: Some(("VLTAVA_SEEDS", 1_000)),
                timeout: Duration::from_secs(600),
            },
            Self::Cluster => Recipe {
                name: "cluster simulation",
                folder: "sim",
                target: "integration",
                tests: &["search::seeds_pass"],
                seeds: Some(("VLTAVA_SIM_SEEDS", 100)),
                timeout: Duration::from_secs(900),
            },
            Self::ClusterWithQueues => Recipe {
                name: "cluster simulation with queues",
                tests: &["search::seeds_with_queues_pass"],
                ..Self::Cluster.recipe()
            },
            Self::ClusterWithTiers => Recipe {
                name: "cluster simulation with tiers",
                tests: &["search::long_seeds_with_tiers_pass"],
                ..Self::Cluster.recipe()
            },
            Self::ClusterWithZones => Recipe {
                name: "cluster simulation with zones",
                tests: &["search::seeds_with_zones_pass"],
                ..Self::Cluster.recipe()
            },
            Self::ClusterWithCombinations => Recipe {
                name: "cluster simulation with combined features",
                tests: &["search::seeds_with_combined_features_pass"],
                ..Self::Cluster.recipe()
            },
            Self::ClusterWithHealing => Recipe {
                name: "cluster simulation with self-healing",
                tests: &["search::seeds_without_an_operator_pass"],
                seeds: Some(("VLTAVA_SIM_SEEDS", 500)),
                ..Self::Cluster.recipe()
            },
            Self::AgeingCluster => Recipe {
                name: "cluster simulation of two years",
                tests: &["search::seeds_that_span_two_years_pass"],
                seeds: Some(("VLTAVA_SIM_SEEDS", 3)),
                ..Self::Cluster.recipe()
            },
            Self::ShortClusterRuns => Recipe {
                name: "short cluster simulations",
                tests: &["search::short_seeds_pass"],
                seeds: Some(("VLTAVA_SIM_SEEDS", 2_000)),
                timeout: Duration::from_secs(1_800),
                ..Self::Cluster.recipe()
            },
            Self::DirectoryCrashes => {
                crash_trial("crashes", &["a_log_directory_keeps_all_acknowledged_data_after_any_crash"])
            }
            Self::DirectoryDamage => {
                crash_trial("damage", &["damage_to_a_log_directory_is_detected_or_harmless"])
            }
            Self::RaftLogCrashes => crash_trial(
                "Raft log crashes",
                &["a_write_ahead_log_keeps_all_acknowledged_data_after_any_crash"],
            ),
            Self::Groups => Recipe {
                name: "group simulation",
                folder: "coordinator",
                target: "integration",
                tests: &["simulation::groups_survive_member_and_coordinator_faults"],
                seeds: Some(("VLTAVA_SEEDS", 1_000)),
                timeout: Duration::from_secs(600),
            },
            Self::GroupTranscripts => Recipe {
                name: "transcripts of groups",
                folder: "coordinator",
                target: "integration",
                tests: &["transcripts::transcripts_match"],
                seeds: None,
                timeout: Duration::from_secs(60),
            },
            Self::Transactions => Recipe {
                name: "transaction simulation",
                folder: "coordinator",
                target: "integration",
                tests: &["transactions::simulation::transactions_survive_producer_and_coordinator_faults"],
                seeds: Some(("VLTAVA_SEEDS", 1_000)),
                timeout: Duration::from_secs(600),
            },
            Self::TransactionRules => Recipe {
                name: "rules of transactions",
                folder: "coordinator",
                target: "integration",
                tests: &[
                    "transactions::rules::a_newer_producer_raises_the_epoch_once_for_the_abort_and_once_for_itself",
                    "transactions::rules::after_the_last_epoch_comes_another_producer_id",
                    "transactions::rules::an_abort_of_nothing_leaves_the_producer_usable",
                    "transactions::rules::requests_wait_for_the_last_transaction_to_end",
                ],
                seeds: None,
                timeout: Duration::from_secs(60),
            },
            Self::ShareStates => Recipe {
                name: "states of share groups",
                folder: "coordinator",
                target: "integration",
                tests: &["share_groups::only_the_last_leader_to_load_a_state_stores_it"],
                seeds: None,
                timeout: Duration::from_secs(60),
            },
            Self::SharePartition => Recipe {
                name: "share partition simulation",
                folder: "coordinator",
                target: "integration",
                tests: &["share_partition::simulation::no_record_is_lost_or_delivered_after_its_end"],
                seeds: Some(("VLTAVA_SEEDS", 1_000)),
                timeout: Duration::from_secs(600),
            },
            Self::Schedule => unit_tests(
                ("schedule simulation", "schedule", "vltava_schedule"),
                &[
                    "tests::every_record_is_delivered_once_when_it_is_due",
                    "tests::a_copy_has_the_record_without_the_headers_that_delay_it",
                    "tests::a_refused_record_holds_up_no_other_and_goes_when_the_target_takes_it",
                ],
            ),
            Self::RemoteLog => unit_tests(
                ("remote log simulation", "remote-log", "vltava_remote_log"),
                &["tests::simulation::nothing_saved_is_lost_and_nothing_deleted_comes_back"],
            ),
            Self::FollowerReads => unit_tests(
                ("reads at a follower", "core", "vltava_broker_core"),
                &[
                    "shard::worker::tests::follower_reads::a_follower_serves_only_committed_records",
                    "shard::worker::tests::follower_reads::a_follower_serves_nothing_until_its_log_matches",
                ],
            ),
            Self::MarkerFencing => unit_tests(
                ("fencing of markers", "core", "vltava_broker_core"),
                &["shard::worker::tests::transactions::a_delayed_marker_does_not_end_the_next_transaction"],
            ),
            Self::Handover => unit_tests(
                ("handover", "partition", "vltava_partition"),
                &["tests::handover::a_leader_keeps_its_log_unchanged_until_the_proposal_is_decided"],
            ),
            Self::RevertedRegistration => unit_tests(
                ("registration of a reverted disk", "controller", "vltava_controller"),
                &["decide::tests::machines::a_reverted_directory_is_not_eligible_and_a_current_one_is"],
            ),
            Self::Revocation => unit_tests(
                ("revocation from a subscriber", "gateway", "vltava_broker_gateway"),
                &[
                    "pubsub::subscribe::ledger::tests::a_revoked_partition_is_kept_until_its_last_acknowledgement",
                ],
            ),
            Self::ScheduleStates => unit_tests(
                ("states of schedules", "queues", "vltava_broker_queues"),
                &["schedules::state_host::tests::only_the_last_load_stores_and_only_forwards"],
            ),
            Self::ScheduleCleaner => unit_tests(
                ("cleaning of schedules", "commitlog", "vltava_commitlog"),
                &["log::compaction::tests::a_scheduled_log_loses_only_what_is_delivered_or_replaced"],
            ),
        }
    }
}

/// Tests of a library that take no seeds.
fn unit_tests(
    (name, folder, target): (&'static str, &'static str, &'static str),
    tests: &'static [&'static str],
) -> Recipe {
    Recipe { name, folder, target, tests, seeds: None, timeout: Duration::from_secs(120) }
}

/// Tests of the crate `crash`.
fn crash_trial(name: &'static str, tests: &'static [&'static str]) -> Recipe {
    let seeds = Some(("VLTAVA_CRASH_RUNS", 12));
    Recipe { name, folder: "crash", target: "slice", tests, seeds, timeout: Duration::from_secs(600) }
}

/// The harnesses that should find a bug, the cheapest first.
pub(super) fn harnesses(bug: SeededBug) -> &'static [Harness] {
    match bug {
        SeededBug::TruncatesToWatermark
        | SeededBug::ComparesEndsOnly
        | SeededBug::BelievesZombieLeader
        | SeededBug::CountsFollowersOfOldEpochs
        | SeededBug::BeginsWithoutEpoch
        | SeededBug::KeepsEmptyEpochs
        | SeededBug::JoinsAtOldWatermark
        | SeededBug::ForgetsJoiningMembers
        | SeededBug::ForgetsUnansweredChange
        | SeededBug::JoinsUnderUnseenRegistration
        | SeededBug::CommitsBelowMinIsr
        | SeededBug::GoesOnAfterFailure
        | SeededBug::TakesDataBeforeAgreement
        | SeededBug::CountsDivergingFollowers
        | SeededBug::DeletesUncommitted
        | SeededBug::NeverProposesAgain
        | SeededBug::AcksBeforeSync
        | SeededBug::AcksBeforeReplication
        | SeededBug::TrustsSyncsOfCutRecords => &[Harness::Partition],
        SeededBug::AppendsDuringHandover => &[Harness::Handover],
        SeededBug::AcksJournalBeforeSync => &[Harness::Cluster, Harness::DirectoryCrashes],
        SeededBug::ForgetsNewNames
        | SeededBug::WritesFrameBeforeSegmentSync
        | SeededBug::RecyclesBeforeSync
        | SeededBug::IgnoresJournalFrames
        | SeededBug::ReplaysCutFrames
        | SeededBug::TrustsOldEpochFile
        | SeededBug::ForgetsLogStart
        | SeededBug::KeepsCleanMark
        | SeededBug::TrustsTruncatedDurableEnd
        | SeededBug::BelievesOldClaims => &[Harness::DirectoryCrashes],
        SeededBug::IgnoresSideChecksums | SeededBug::FreesJournalBeforeEvidence => {
            &[Harness::DirectoryDamage]
        }
        SeededBug::AcksRaftWritesBeforeSync => &[Harness::RaftLogCrashes],
        SeededBug::AdmitsFencedMembers
        | SeededBug::AdmitsOldRegistrations
        | SeededBug::KeepsWipedReplicasEligible
        | SeededBug::TrustsUncleanRestart
        | SeededBug::ElectsOutOfSync
        | SeededBug::IgnoresPartitionEpoch
        | SeededBug::RefusesRepeatedChange
        | SeededBug::KeepsLeaderEpoch
        | SeededBug::ArrivesOutOfSync
        | SeededBug::KeepsEpochOfDropped
        | SeededBug::LetsLeadersStop
        | SeededBug::RenewsEpochOfSameProcess => &[Harness::Decisions],
        SeededBug::IgnoresGenerations
        | SeededBug::KeepsReplacedMembers
        | SeededBug::AssignsHeldPartitions
        | SeededBug::TakesCommitsOfFormerOwners
        | SeededBug::RaisesEpochWhileRevoking
        | SeededBug::FencesRepeatedHeartbeats
        | SeededBug::ForgetsOwners
        | SeededBug::RestoresOldCommits => &[Harness::Groups],
        SeededBug::TakesCommitsFromOutside
        | SeededBug::ReturnsWhileLeaderAssigns
        | SeededBug::KeepsIdleMembers
        | SeededBug::WaitsForLostIds
        | SeededBug::ExpiresOffsetsInUse => &[Harness::GroupTranscripts],
        SeededBug::EndsAtFirstMarker | SeededBug::ForgetsMarkers => &[Harness::Transactions],
        SeededBug::RaisesEpochTwice
        | SeededBug::AnswersOldProducerId
        | SeededBug::FencesAfterEmptyAbort
        | SeededBug::RefusesWhileEnding
        | SeededBug::ComparesEpochsFirst => &[Harness::TransactionRules],
        SeededBug::LoadsForOldLeader | SeededBug::StoresForOldLeader | SeededBug::StoresLateWrites => {
            &[Harness::ShareStates]
        }
        SeededBug::ForgetsHeldRecords
        | SeededBug::RepeatsFinishedRecords
        | SeededBug::CountsAttemptAtLoad
        | SeededBug::ForgetsAttempts
        | SeededBug::ForgetsDeadLetters
        | SeededBug::FreesKeyDuringBackoff
        | SeededBug::OversleepsBackoff => &[Harness::SharePartition],
        SeededBug::DeliversEarly
        | SeededBug::RepeatsStepAsNew
        | SeededBug::ForgetsStep
        | SeededBug::KeepsOnePosition
        | SeededBug::ReplacesByKeyAlone
        | SeededBug::IgnoresReplacements
        | SeededBug::CleansWhatWaits
        | SeededBug::ForgetsRefused
        | SeededBug::CopiesScheduleHeaders => &[Harness::Schedule],
        SeededBug::DeletesBeforeUpload
        | SeededBug::TakesLocalStartForLogStart
        | SeededBug::TrustsAnyStore => &[Harness::ClusterWithTiers],
        SeededBug::IgnoresLaterManifest
        | SeededBug::TrustsFreeManifestNumber
        | SeededBug::DeletesBeforeManifest
        | SeededBug::DeletesSuccessorsObjects => &[Harness::RemoteLog],
        SeededBug::FollowerServesUncommitted => &[Harness::FollowerReads, Harness::ClusterWithZones],
        SeededBug::FollowerServesBeforeMatch => &[Harness::FollowerReads],
        SeededBug::StoresScheduleOfOldLeader => &[Harness::ScheduleStates],
        SeededBug::DropsReplacementsAtOnce => &[Harness::ScheduleCleaner],
        SeededBug::ConfirmsBeforeStoring
        | SeededBug::SendsBeforeSaving
        | SeededBug::DeliversAborted
        | SeededBug::RetainsNothingThatWaits => &[Harness::ClusterWithQueues],
        SeededBug::SkipsAddedPartitions | SeededBug::RedrivesOverNewerValues | SeededBug::RedrivesAborted => {
            &[Harness::ClusterWithCombinations]
        }
        SeededBug::AcceptsStaleMarkers => &[Harness::MarkerFencing],
        SeededBug::ReportsGapAfterRefusal
        | SeededBug::ReportsStaleWatermark
        | SeededBug::IgnoresLostFirstSegment => &[Harness::ShortClusterRuns],
        SeededBug::ReleasesUnfinishedPartition => &[Harness::Revocation],
        SeededBug::ReadyWithoutReplicas | SeededBug::BarsReturnedVolume | SeededBug::TruncatesLongerLogs => {
            &[Harness::ClusterWithHealing]
        }
        // A whole cluster loses nothing with this bug alone, because the longer logs take over.
        SeededBug::TrustsRevertedDisk => &[Harness::RevertedRegistration],
        SeededBug::RestartsAgeOnCopy
        | SeededBug::CountsEvacuatedClocks
        | SeededBug::KeepsObsoleteSnapshots
        | SeededBug::NeverRollsIdleLog => &[Harness::AgeingCluster],
        SeededBug::CompactsLastValues
        | SeededBug::DropsTombstonesAtOnce
        | SeededBug::ForgetsGroups
        | SeededBug::AnswersCommitsEarly => &[Harness::Cluster],
    }
}

/// A few bugs that are found within seconds, checked for every change.
pub(super) const SLICE: &[SeededBug] = &[
    SeededBug::TruncatesToWatermark,
    SeededBug::ComparesEndsOnly,
    SeededBug::BeginsWithoutEpoch,
    SeededBug::JoinsAtOldWatermark,
    SeededBug::ForgetsJoiningMembers,
    SeededBug::CommitsBelowMinIsr,
    SeededBug::CountsDivergingFollowers,
];
