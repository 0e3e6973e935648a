//! Converts between the types of metadata, configs and logs and those of a partition's state machine. Decides
//! nothing.

use std::time::Duration;

use vltava_commitlog::log::{Log, LogConfig, SegmentAge};
use vltava_metadata::PartitionImage;
use vltava_model::batch::Batch;
use vltava_model::configs::{ClusterConfig, Tiering, TopicConfig};
use vltava_model::{Level, Offset};
use vltava_partition::{
    Assignment, Durability, LeaderRecovery, LocalLog, PartitionSettings, PartitionState, UncleanElection,
};

use super::command::Assign;

/// Whether each batch begins where the one before ends.
pub(super) fn are_contiguous(batches: &[Batch]) -> bool {
    batches.windows(2).all(|pair| pair[0].header().end_offset() == pair[1].header().base_offset)
}

/// A log that was just opened, and synced to its end.
pub(super) fn local_log(log: &Log, high_watermark: Offset) -> LocalLog {
    LocalLog {
        log_start: log.log_start(),
        high_watermark: high_watermark.max(log.log_start()),
        durable_end: log.log_end(),
        log_end: log.log_end(),
        epochs: log.epochs().clone(),
    }
}

/// The log's part of a topic's config.
pub(super) fn log_config(assign: &Assign) -> LogConfig {
    // Exhaustive, so that a new config does not compile until it is handled.
    let &TopicConfig {
        retention_ms,
        retention_bytes,
        segment_bytes,
        segment_ms,
        segment_index_bytes,
        index_interval_bytes,
        file_delete_delay_ms,
        preallocate,
        cleanup,
        max_compaction_lag_ms,
        // Read by retention: `replica/maintenance.rs`.
        retention_until_consumed: _,
        retention_until_consumed_max_bytes: _,
        // Read when a client's batch is checked: `requests/append.rs`.
        compression: _,
        max_message_bytes: _,
        timestamp_type: _,
        timestamp_before_max_ms: _,
        timestamp_after_max_ms: _,
        schema_validation: _,
        allows_unsafe_leader_acks: _,
        // Read by the partition's state machine: `settings`.
        min_insync_replicas: _,
        min_insync_racks: _,
        unclean_leader_election: _,
        // Read when relaxed logs are synced: `replica/flush.rs`.
        flush_messages: _,
        flush_ms: _,
        // Read by `schema_registry/`.
        schema_registry_owner: _,
        // Read by `compaction.rs`.
        delete_retention_ms: _,
        min_cleanable_dirty_ppm: _,
        min_compaction_lag_ms: _,
        // Read by the controller in elections.
        leader_preferred_racks: _,
        // Read by the controller when the topic is to be deleted.
        is_delete_protected: _,
        // Read by `queues/dead_letters.rs`.
        takes_dead_letters: _,
        allows_unsafe_growth: _,
        allows_unsafe_redrive: _,
        // Read by `schedules/`, by retention, and when a client's batch is checked.
        delivery: _,
        is_restoring,
        ref restore_source,
        mirror,
        tiering,
    } = &*assign.config;
    // The limits of the whole log apply in `tiering/`.
    let (retention_ms, retention_bytes) = match tiering {
        Tiering::Copying(copy) => (copy.local_retention_ms, copy.local_retention_bytes),
        Tiering::Off | Tiering::ReadOnly | Tiering::Deleting => (retention_ms, retention_bytes),
    };
    let segment_age = match tiering {
        Tiering::Copying(_) if is_restoring => SegmentAge::SinceTimestampOrExpired,
        Tiering::Copying(_) if restore_source.is_some() || mirror.is_some() => SegmentAge::SinceTimestamp,
        _ => SegmentAge::SinceAppend,
    };
    // No client reads during a restore, which can write many segments within the delay.
    let file_delete_delay_ms = if is_restoring { 0 } else { file_delete_delay_ms };
    // The active segment is never compacted.
    let segment_ms = if cleanup.compact { segment_ms.min(max_compaction_lag_ms) } else { segment_ms };
    LogConfig {
        segment_bytes: saturating_u32(segment_bytes),
        segment_ms: Duration::from_millis(segment_ms),
        index_interval_bytes: saturating_u32(index_interval_bytes),
        segment_index_bytes: saturating_u32(segment_index_bytes),
        preallocate,
        file_delete_delay: Duration::from_millis(file_delete_delay_ms),
        retention_ms: retention_ms.filter(|_| cleanup.delete).map(Duration::from_millis),
        segment_age,
        retention_bytes: retention_bytes.filter(|_| cleanup.delete),
        is_state_marked: assign.level >= Level::RECOVERY_EVIDENCE,
        ..LogConfig::default()
    }
}

/// The state machine's part of the topic's and the cluster's configs.
pub(super) fn settings(assign: &Assign) -> PartitionSettings {
    let durability = if assign.config.is_synced() { Durability::Synced } else { Durability::Relaxed };
    let unclean_election = match assign.config.unclean_leader_election {
        true => UncleanElection::Allowed,
        false => UncleanElection::Forbidden,
    };
    // Exhaustive, so that a new config does not compile until it is handled.
    let ClusterConfig {
        replica_lag_time_max_ms,
        replica_stall_time_max_ms,
        // Read when topics are created: `kafka/metadata.rs`, and the controller.
        auto_create_topics: _,
        num_partitions: _,
        default_replication_factor: _,
        // Read by `quorum/deleted_topics.rs`, and the controller.
        deleted_topic_retention_ms: _,
        reserved_schema_ids: _,
        // Read by `queues/dead_letters.rs`.
        auto_create_dead_letter_topics: _,
        // Read by the controller.
        auto_leader_rebalance: _,
        leader_imbalance_check_interval_ms: _,
        broker_session_timeout_ms: _,
        broker_heartbeat_interval_ms: _,
    } = assign.cluster;
    let lag_max = Duration::from_millis(replica_lag_time_max_ms);
    let stall_max = Duration::from_millis(replica_stall_time_max_ms);
    PartitionSettings {
        unclean_election,
        is_handover_enabled: assign.level >= Level::LEADER_HANDOVER,
        min_insync_racks: assign.config.min_insync_racks,
        racks: assign.racks.clone(),
        leaving: assign.leaving.clone(),
        is_reassigning: !assign.image.adding.is_empty() || !assign.image.removing.is_empty(),
        stall_time_max: stall_max.min(lag_max),
        ..PartitionSettings::new(assign.config.min_insync_replicas, lag_max, durability)
    }
}

/// A partition's state and its eligible replicas, from metadata.
pub(super) fn assignment(assign: &Assign) -> Assignment {
    Assignment { state: partition_state(&assign.image), eligible: assign.eligible.clone() }
}

/// Converts a partition's metadata for its state machine.
pub fn partition_state(image: &PartitionImage) -> PartitionState {
    PartitionState {
        leader: image.leader,
        leader_epoch: image.leader_epoch,
        partition_epoch: image.partition_epoch,
        replicas: image.replicas.clone(),
        adding: image.replicas.len() - image.effective_replica_count(),
        isr: image.isr.clone(),
        elr: image.elr.clone(),
        recovery: match image.leader_recovery {
            vltava_metadata::LeaderRecovery::Recovered => LeaderRecovery::Recovered,
            vltava_metadata::LeaderRecovery::Recovering => LeaderRecovery::Recovering,
        },
        unclean_epoch: image.unclean_epoch,
    }
}

fn saturating_u32(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
