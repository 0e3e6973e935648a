//! The feature level of a cluster: which records, files and messages its nodes may write.
//!
//! Every node can read a range of levels, and nothing above the cluster's level is written. It is raised on
//! request, when all nodes can read the next one, and never lowered. It has nothing to do with the feature
//! levels that Kafka's clients are shown.

use std::fmt;

/// A feature level, from 1. Each named constant is the first level that has the feature.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u32);

/// The first release that can read each level, from level 1 on.
const RELEASES: &[&str] = &["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0"];

impl Level {
    /// The level of release 0.1.0, and of a node that has no metadata yet.
    pub const FIRST: Self = Self(1);
    /// Internal topics.
    pub const INTERNAL_TOPICS: Self = Self(2);
    /// Every `compression.type`, not only `producer`.
    pub const COMPRESSION: Self = Self(2);
    /// Configs of consumer groups.
    pub const GROUP_CONFIGS: Self = Self(2);
    /// Compaction, which leaves batches with fewer records than offsets.
    pub const COMPACTION: Self = Self(2);
    /// Transactions: release 0.1.0 would show aborted records to every reader.
    pub const TRANSACTIONS: Self = Self(2);
    /// Retention that waits for groups: release 0.1.0 would delete what they have not read.
    pub const RETENTION_UNTIL_CONSUMED: Self = Self(2);
    /// ACLs, users and quotas: release 0.1.0 would allow everything.
    pub const ACCESS_CONTROL: Self = Self(2);
    /// Reassignments: controllers of release 0.1.0 would never complete one.
    pub const REASSIGNMENT: Self = Self(2);
    /// Cordoned brokers: controllers of release 0.1.0 would still give them new replicas.
    pub const CORDONED_BROKERS: Self = Self(2);
    /// `delete.protection`: controllers of earlier releases would still delete the topic.
    pub const DELETE_PROTECTION: Self = Self(3);
    /// Drained brokers: controllers of earlier releases would still give them leaderships.
    pub const DRAINED_BROKERS: Self = Self(3);
    /// `max.message.bytes` above 100 MiB: earlier releases would fall back to the defaults for all configs of
    /// such a topic.
    pub const MESSAGES_OF_ANY_SIZE: Self = Self(3);
    /// Host names in ACL entries: earlier releases could not read such metadata.
    pub const ACL_HOST_NAMES: Self = Self(3);
    /// Deleted topics that can be restored: earlier releases could not read such metadata.
    pub const UNDELETE: Self = Self(3);
    /// Environment variables that shorten retention: earlier releases ignored them, and a rollback could not bring
    /// the records back.
    pub const RETENTION_VARIABLES: Self = Self(3);
    /// Share groups: earlier releases would ignore their records, and let consumer groups take their ids.
    pub const SHARE_GROUPS: Self = Self(3);
    /// `deliver.to`: brokers of earlier releases would deliver nothing, and delete what waits.
    pub const SCHEDULED_DELIVERY: Self = Self(3);
    /// `remote.storage.enable`: brokers of earlier releases would serve none of the records in the store.
    pub const TIERED_STORAGE: Self = Self(3);
    /// Backups: brokers of earlier releases would let clients use a topic that is only partly restored.
    pub const BACKUPS: Self = Self(3);
    /// `share.acquire.policy`: brokers of earlier releases would ignore it.
    pub const ACQUIRE_POLICY: Self = Self(4);
    /// `drained.leave.isr`: leaders of earlier releases would keep the broker in their ISRs.
    pub const STANDBY_REPLICAS: Self = Self(4);
    /// `min.insync.racks` and `leader.preferred.racks`: nodes of earlier releases would ignore them.
    pub const RACK_CONFIGS: Self = Self(4);
    /// The `unsafe.*` configs: earlier releases could not restore a backup of such a topic.
    pub const UNSAFE_CONFIGS: Self = Self(4);
    /// Writes to the built-in schema registry, and schema id validation: earlier releases would do neither.
    pub const SCHEMA_REGISTRY: Self = Self(4);
    /// Fractions and ISO 8601 in `deliver-at` and `deliver-after`: earlier releases would never deliver such records.
    pub const ISO_SCHEDULE_HEADERS: Self = Self(4);
    /// The identity of the remote store and the progress of its manifests: earlier releases could not read such
    /// metadata.
    pub const STORE_IDENTITY: Self = Self(4);
    /// Mirrors: earlier releases could not read such metadata.
    pub const MIRRORS: Self = Self(4);
    /// A journal of more than four files: earlier releases read all of it into memory when they start.
    pub const LARGE_JOURNAL: Self = Self(5);
    /// Dynamic values of the brokers' resource limits: earlier releases would ignore them.
    pub const DYNAMIC_LIMITS: Self = Self(5);
    /// Metadata snapshots in several messages. They are not stored, so they are sent to any broker that can read this
    /// level, whatever the cluster's.
    pub const SNAPSHOT_PARTS: Self = Self(5);
    /// Truncation of a former primary: replicas of earlier releases would keep the removed records.
    pub const LOG_CUTS: Self = Self(5);
    /// The checkpoint of high watermarks, which earlier releases do not maintain.
    pub const STORED_WATERMARKS: Self = Self(5);
    /// The fields of `__transaction_state` that identify retried requests, which earlier releases do not know.
    pub const TRANSACTION_RETRIES: Self = Self(5);
    /// An enforced `validateFields` in `_schemas`, and the configs of `RegistryConfig`: earlier releases ignore them.
    pub const SCHEMA_GOVERNANCE: Self = Self(5);
    /// Streams groups and their configs: earlier releases would ignore their records.
    pub const STREAMS_GROUPS: Self = Self(5);
    /// A leader epoch that rises by more than one.
    pub const EPOCH_JUMPS: Self = Self(5);
    /// `errors.deadletterqueue.max.rounds`: brokers of earlier releases would ignore it.
    pub const DEAD_LETTER_ROUNDS: Self = Self(5);
    /// The source's offset in a group's commits, and mirrors that remove deleted groups: earlier releases would drop
    /// both fields.
    pub const MIRRORED_GROUPS: Self = Self(5);
    /// The record that a mirrored topic may lack tombstones, which earlier releases would drop.
    pub const MIRROR_LOSSES: Self = Self(5);
    /// A topic's empty `cleanup.policy`: earlier releases would fall back to the defaults, and delete its records.
    pub const EMPTY_CLEANUP_POLICY: Self = Self(5);
    /// A mirror's overrides that name topics, and the source ids of its deleted topics, which earlier releases do not
    /// know.
    pub const MIRROR_TOPIC_SETTINGS: Self = Self(5);
    /// Automatic repairs: earlier releases could not read their metadata.
    pub const SELF_HEALING: Self = Self(5);
    /// Moves between log directories: earlier releases could not recover from a crash during one.
    pub const DIRECTORY_MOVES: Self = Self(5);
    /// Subscriptions to client metrics: earlier releases could not read such metadata.
    pub const CLIENT_METRICS: Self = Self(5);
    /// Dynamic values of `sasl.kerberos.*`, which earlier releases do not know.
    pub const KERBEROS_CONFIGS: Self = Self(5);
    /// A dynamic value of `log.journal.max.age.ms`, which earlier releases do not know.
    #[doc(hidden)]
    pub const JOURNAL_AGE: Self = Self(6);
    /// The evidence that reveals a reverted disk: stored broker epochs, the voters' progress, the epochs of unclean
    /// elections, and high watermarks that followers defend. Earlier releases maintain none of it.
    #[doc(hidden)]
    pub const REVERT_DETECTION: Self = Self(6);
    /// A new cluster can record that its topics get three replicas by default.
    #[doc(hidden)]
    pub const REPLICATED_BY_DEFAULT: Self = Self(6);
    /// The former directory of a partition's only copy, which earlier releases would drop.
    #[doc(hidden)]
    pub const MISSING_DIRECTORIES: Self = Self(6);
    /// The ids of removed topics: earlier releases could not read such metadata.
    #[doc(hidden)]
    pub const REMOVED_TOPICS: Self = Self(6);
    /// The repair of lost replicas among the recent ones, a kind that earlier releases do not know.
    #[doc(hidden)]
    pub const LOST_REPLICA_REPAIRS: Self = Self(6);
    /// The offsets of an accepted loss in the remote store, which earlier releases would drop.
    #[doc(hidden)]
    pub const TIER_LOSSES: Self = Self(6);
    /// The time at which a mirror created a topic, which earlier releases would drop.
    #[doc(hidden)]
    pub const COPY_AGES: Self = Self(6);
    /// ACLs for the groups in tokens, which earlier releases would not enforce.
    #[doc(hidden)]
    pub const TOKEN_GROUPS: Self = Self(6);
    /// An identity provider's signing keys in a broker's log directory.
    #[doc(hidden)]
    pub const STORED_SIGNING_KEYS: Self = Self(6);
    /// Kafka's group configs without an effect, which earlier releases could not delete.
    #[doc(hidden)]
    pub const IGNORED_GROUP_CONFIGS: Self = Self(6);
    /// `unsafe.leader.acks.enable`, which earlier releases do not know.
    #[doc(hidden)]
    pub const LEADER_ACKS_CONFIG: Self = Self(7);
    /// A leader hands over to a follower whose log extends its own, which earlier releases would refuse.
    #[doc(hidden)]
    pub const LEADER_HANDOVER: Self = Self(7);
    /// The evidence that a log had a `log-state`, and how far it was durable. Earlier releases do not maintain it.
    #[doc(hidden)]
    pub const RECOVERY_EVIDENCE: Self = Self(7);
    /// Topics that gain replicas as brokers join: earlier releases would drop that mark.
    #[doc(hidden)]
    pub const REPLICA_GROWTH: Self = Self(7);
    /// Leader epochs that continue above those of a deleted topic with the same name: earlier releases would forget
    /// them.
    #[doc(hidden)]
    pub const RECREATED_TOPIC_EPOCHS: Self = Self(7);
    /// Stored corrections of a wrong clock, which earlier releases do not know.
    #[doc(hidden)]
    pub const CLOCK_CORRECTIONS: Self = Self(7);

    /// The highest that this release can read.
    pub const HIGHEST: Self = Self(RELEASES.len() as u32);

    /// Wraps a number; there is no level 0.
    pub const fn new(number: u32) -> Option<Self> {
        if number == 0 { None } else { Some(Self(number)) }
    }

    /// The level as a number, from 1.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The first release that can read it; `None` for a level that is newer than this release.
    pub fn release(self) -> Option<&'static str> {
        RELEASES.get(self.0 as usize - 1).copied()
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Level({})", self.0)
    }
}

/// The levels that a node can read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LevelRange {
    lowest: Level,
    highest: Level,
}

impl LevelRange {
    /// What this release can read.
    pub const SUPPORTED: Self = Self { lowest: Level::FIRST, highest: Level::HIGHEST };
    /// The range of release 0.1.0, which does not report one.
    pub const OF_FIRST_RELEASE: Self = Self { lowest: Level::FIRST, highest: Level::FIRST };

    /// From `lowest` to `highest`, inclusive; `None` if that is empty.
    pub fn new(lowest: Level, highest: Level) -> Option<Self> {
        (lowest <= highest).then_some(Self { lowest, highest })
    }

    /// The lowest supported level.
    pub const fn lowest(self) -> Level {
        self.lowest
    }

    /// The highest supported level.
    pub const fn highest(self) -> Level {
        self.highest
    }

    /// Whether `level` can be read.
    pub fn contains(self, level: Level) -> bool {
        self.lowest <= level && level <= self.highest
    }

    /// Why a node with this range can't be in a cluster of `level`, and what to do about it; `None` when it
    /// can.
    pub fn incompatibility(self, level: Level) -> Option<String> {
        if level > self.highest {
            let release = level
                .release()
                .map_or("a newer release".to_owned(), |name| format!("release {name} or later"));
            return Some(format!(
                "it reads feature levels up to {}, not {level}: install {release} on it",
                self.highest
            ));
        }
        (level < self.lowest).then(|| {
            format!(
                "it reads feature levels from {} on, not {level}: run `vltava upgrade finalize` with the \
                 previous release first",
                self.lowest
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_its_release() {
        assert_eq!(Level::FIRST.release(), Some("0.1.0"));
        assert!(Level::HIGHEST.release().is_some());
        assert_eq!(Level::new(Level::HIGHEST.get() + 1).unwrap().release(), None);
        assert_eq!(Level::new(0), None);
    }

    #[test]
    fn an_incompatible_node_gets_a_remedy() {
        assert_eq!(LevelRange::SUPPORTED.incompatibility(Level::HIGHEST), None);
        let old = LevelRange::OF_FIRST_RELEASE;
        assert_eq!(old.incompatibility(Level::FIRST), None);
        assert!(old.incompatibility(Level::INTERNAL_TOPICS).unwrap().contains("release 0.2.0"));
        let later = LevelRange::new(Level(5), Level(7)).unwrap();
        assert!(later.incompatibility(Level(2)).unwrap().contains("upgrade finalize"));
        assert_eq!(LevelRange::new(Level(2), Level(1)), None);
    }
}
