//! The definitions of all configs that have an effect.
//!
//! A default differs from Kafka's only where a guarantee of this system requires it, and its description then
//! says so.

use super::{ConfigKey, ConfigKind};

const NEVER_MS: &str = "9223372036854775807";
const CENTURY_MS: i64 = 36_500 * 86_400_000;
const INT: i64 = i32::MAX as i64;
/// With -1, the broker derives the value.
const AUTOMATIC: ConfigKind = ConfigKind::Integer { min: -1, max: i64::MAX };

const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
pub(super) const RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
pub(super) const TOPIC_RECORD_NAME_STRATEGY: &str =
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
const SUBJECT_STRATEGIES: ConfigKind =
    ConfigKind::Word(&[TOPIC_NAME_STRATEGY, RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY]);

pub(super) const fn integer(min: i64, max: i64) -> ConfigKind {
    ConfigKind::Integer { min, max }
}

/// A topic config whose default may differ between brokers.
const fn per_broker_default(
    topic_name: &'static str,
    cluster_name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    example: &'static str,
    doc: &'static str,
) -> ConfigKey {
    let topic_name = Some(topic_name);
    ConfigKey {
        topic_name,
        cluster_name,
        per_broker: true,
        has_effect: true,
        kind,
        default,
        instead: None,
        example,
        doc,
    }
}

/// A topic config whose default must be the same on all brokers, since every replica of a partition enforces
/// it.
const fn cluster_wide_default(
    topic_name: &'static str,
    cluster_name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    example: &'static str,
    doc: &'static str,
) -> ConfigKey {
    let topic_name = Some(topic_name);
    ConfigKey {
        topic_name,
        cluster_name,
        per_broker: false,
        has_effect: true,
        kind,
        default,
        instead: None,
        example,
        doc,
    }
}

/// A config of the cluster alone.
pub(super) const fn cluster(
    cluster_name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    example: &'static str,
    doc: &'static str,
) -> ConfigKey {
    ConfigKey {
        topic_name: None,
        cluster_name,
        per_broker: false,
        has_effect: true,
        kind,
        default,
        instead: None,
        example,
        doc,
    }
}

/// A config of brokers, which may differ from one to another.
const fn broker(
    cluster_name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    example: &'static str,
    doc: &'static str,
) -> ConfigKey {
    ConfigKey {
        topic_name: None,
        cluster_name,
        per_broker: true,
        has_effect: true,
        kind,
        default,
        instead: None,
        example,
        doc,
    }
}

/// A topic config that Kafka's tools set and clear, and that has no effect.
const fn ignored(topic_name: &'static str, example: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey {
        has_effect: false,
        ..cluster_wide_default(topic_name, topic_name, ConfigKind::Replicas, "", example, doc)
    }
}

macro_rules! keys {
    ($(#[$about:meta])* $table:ident: $($(#[$attribute:meta])* $name:ident = $key:expr;)*) => {
        $(
            #[doc = concat!("See [`ConfigKey::doc`] of `", stringify!($name), "`.")]
            $(#[$attribute])*
            pub static $name: ConfigKey = $key;
        )*

        $(#[$about])*
        pub static $table: &[&ConfigKey] = &[$(&$name,)*];
    };
}

pub(super) use keys;

keys! {
    /// The configs of topics and of the cluster. A node's config file can give each a default, under its name
    /// on the cluster.
    KEYS:
    RETENTION_MS = per_broker_default("retention.ms", "log.retention.ms", ConfigKind::Limit { min: 0 },
        "604800000", "30d",
        "The minimum time that records are kept, in milliseconds since their append. Older segments are \
         deleted; -1 keeps them forever. Unlike in Kafka, a producer's timestamp can't shorten it.");
    LOCAL_RETENTION_MS = per_broker_default("local.retention.ms", "log.local.retention.ms",
        integer(-2, i64::MAX), "-2", "1d",
        "The time that uploaded records of a tiered topic also stay on local disk, in milliseconds; -2 \
         means the same as retention.ms, and -1 means no limit.");
    LOCAL_RETENTION_BYTES = per_broker_default("local.retention.bytes", "log.local.retention.bytes",
        integer(-2, i64::MAX), "-2", "10GiB",
        "The number of bytes per partition that a tiered topic keeps on local disk after upload; -2 means \
         the same as retention.bytes, and -1 means no limit.");
    RETENTION_BYTES = per_broker_default("retention.bytes", "log.retention.bytes",
        ConfigKind::Limit { min: 0 }, "-1", "100GiB",
        "The minimum number of bytes that a partition keeps. The oldest segments beyond that are deleted; \
         -1 means no limit.");
    RETENTION_UNTIL_CONSUMED = cluster_wide_default("retention.until.consumed",
        "log.retention.until.consumed", ConfigKind::Groups, "", "billing,audit",
        "Consumer groups that must have read a record before retention.ms or retention.bytes delete it. A \
         group without a committed offset in a partition retains all of it, as does a group whose \
         coordinator can't be reached. Kafka has no such config.");
    // The broker name has another prefix: in TOML no key can be a prefix of another one.
    RETENTION_UNTIL_CONSUMED_MAX_BYTES = cluster_wide_default("retention.until.consumed.max.bytes",
        "log.retention.unconsumed.max.bytes",
        ConfigKind::Limit { min: 0 }, "-1", "500GiB",
        "The maximum number of bytes per partition that are retained for the groups of \
         retention.until.consumed. Older records follow retention.ms and retention.bytes, read or not; -1 \
         means no limit.");
    SEGMENT_BYTES = per_broker_default("segment.bytes", "log.segment.bytes", integer(1 << 14, INT),
        "1073741824", "256MiB",
        "The size in bytes at which a new segment is rolled. Retention deletes whole segments. Kafka's \
         minimum is 1 MiB.");
    SEGMENT_MS = per_broker_default("segment.ms", "log.roll.ms", integer(1, i64::MAX), "604800000", "1d",
        "The age in milliseconds at which a new segment is rolled even if the active one is not full. \
         Unlike in Kafka it counts from the first append, not from the first record's timestamp.");
    SEGMENT_INDEX_BYTES = per_broker_default("segment.index.bytes", "log.index.size.max.bytes",
        integer(4, INT), "10485760", "20MiB",
        "The maximum size in bytes of a segment's offset index. A new segment is rolled when it is reached.");
    INDEX_INTERVAL_BYTES = per_broker_default("index.interval.bytes", "log.index.interval.bytes",
        integer(0, INT), "4096", "16KiB",
        "The minimum number of bytes of records between two entries of the offset index.");
    FILE_DELETE_DELAY_MS = per_broker_default("file.delete.delay.ms", "log.segment.delete.delay.ms",
        integer(0, i64::MAX), "60000", "10m",
        "How long the files of a deleted segment stay on disk, in milliseconds, so that reads in progress \
         can finish. They are removed immediately if the disk is full or the topic was deleted.");
    PREALLOCATE = per_broker_default("preallocate", "log.preallocate", ConfigKind::Boolean, "false", "true",
        "Whether a segment allocates all its disk space when it is created, so that a full disk is noticed \
         before records are accepted.");
    MAX_MESSAGE_BYTES = cluster_wide_default("max.message.bytes", "message.max.bytes", integer(0, INT),
        "1048588", "8MiB",
        "The maximum size of a record batch, in bytes after compression. Batches must stay below 64 MiB \
         regardless of this value.");
    MIN_INSYNC_REPLICAS = cluster_wide_default("min.insync.replicas", "min.insync.replicas",
        integer(1, 32_767), "2", "2",
        "The minimum number of in-sync replicas required to accept a write with acks=all or acks=1, capped at \
         the replication factor. Unlike Kafka's 1, the default of 2 lets every such write survive the loss of \
         one node.");
    FLUSH_MESSAGES = cluster_wide_default("flush.messages", "log.flush.interval.messages",
        integer(1, i64::MAX), "1", "1",
        "The number of records after which a log is fsynced. Unlike in Kafka the default is 1, so an \
         acknowledged record is on stable storage. With a higher value, a power failure can lose records \
         written within flush.ms.");
    FLUSH_MS = cluster_wide_default("flush.ms", "log.flush.interval.ms", integer(0, i64::MAX), NEVER_MS, "1s",
        "The maximum time before a record is fsynced when flush.messages is greater than 1, in \
         milliseconds. All logs are fsynced every 5 seconds regardless of this value.");
    MESSAGE_TIMESTAMP_TYPE = cluster_wide_default("message.timestamp.type", "log.message.timestamp.type",
        ConfigKind::Word(&["CreateTime", "LogAppendTime"]), "CreateTime", "LogAppendTime",
        "Whether a record's timestamp is set by the producer (CreateTime) or by the leader (LogAppendTime).");
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS = cluster_wide_default("message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
        integer(0, i64::MAX), NEVER_MS, "7d",
        "The maximum amount by which a record's timestamp can be earlier than the broker's time, in \
         milliseconds.");
    MESSAGE_TIMESTAMP_AFTER_MAX_MS = cluster_wide_default("message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
        integer(0, i64::MAX), "3600000", "10m",
        "The maximum amount by which a record's timestamp can be later than the broker's time, in \
         milliseconds.");
    COMPRESSION_TYPE = cluster_wide_default("compression.type", "compression.type",
        ConfigKind::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]), "producer", "zstd",
        "How batches are compressed on disk: producer keeps the producer's codec. With any other value the \
         leader recompresses batches that have another codec, which costs CPU time.");
    CLEANUP_POLICY = cluster_wide_default("cleanup.policy", "log.cleanup.policy",
        ConfigKind::List(&["delete", "compact"]), "delete", "compact",
        "What happens to old segments: delete removes them by retention.ms and retention.bytes, compact \
         keeps the last record of each key. With both, retention.ms and retention.bytes also apply to what \
         compaction keeps. With compact, a record without a key is refused. A topic's own value can be \
         empty, which keeps all records.");
    DELETE_RETENTION_MS = cluster_wide_default("delete.retention.ms", "log.cleaner.delete.retention.ms",
        integer(0, i64::MAX), "86400000", "7d",
        "How long compaction keeps a tombstone (a record with a key and no value) after it has removed the \
         key's earlier records, in milliseconds. A consumer that reads the topic from its beginning has \
         this long to see deletions.");
    MIN_CLEANABLE_DIRTY_RATIO = cluster_wide_default("min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio", ConfigKind::Ratio, "0.5", "0.1",
        "The fraction of a log's sealed segments that must be new since the last compaction before it is \
         compacted again. A lower value keeps the log shorter, and rewrites it more often.");
    MIN_COMPACTION_LAG_MS = cluster_wide_default("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms",
        integer(0, i64::MAX), "0", "1h",
        "The minimum time that a record stays uncompacted, in milliseconds since its append.");
    MAX_COMPACTION_LAG_MS = cluster_wide_default("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms",
        integer(1, i64::MAX), NEVER_MS, "7d",
        "The maximum time that a record waits for compaction, in milliseconds since its append, regardless \
         of min.cleanable.dirty.ratio. The active segment is sealed after that time, even if the topic is idle.");
    UNCLEAN_LEADER_ELECTION_ENABLE = cluster_wide_default("unclean.leader.election.enable",
        "unclean.leader.election.enable",
        ConfigKind::Boolean, "false", "false",
        "Whether an out-of-sync replica can become leader when no other is available. Acknowledged records \
         that it lacks are lost.");
    UNSAFE_LEADER_ACKS_ENABLE = cluster_wide_default("unsafe.leader.acks.enable", "unsafe.leader.acks.enable",
        ConfigKind::Boolean, "false", "true",
        "Whether the leader alone acknowledges a write with acks=1, as in Kafka. A change of leader can then \
         lose acknowledged records. Otherwise such a write waits like one with acks=all, unless flush.messages \
         is greater than 1. Kafka has no such config.");

    NUM_PARTITIONS = cluster("num.partitions", integer(1, 100_000), "1", "6",
        "The default number of partitions of a new topic.");
    DEFAULT_REPLICATION_FACTOR = cluster("default.replication.factor", integer(1, 32_767), "1", "3",
        "The default replication factor of a new topic. Unless it is set, a topic gets a replica on each of up to three brokers that \
         are registered and not being decommissioned. From feature level 7, a topic that got fewer gains the others when brokers join.");
    AUTO_CREATE_TOPICS_ENABLE = cluster("auto.create.topics.enable", ConfigKind::Boolean, "true", "false",
        "Whether a topic is created when a client of a Kafka listener first requests it. For gRPC clients \
         an unknown name is an error.");
    DEAD_LETTER_AUTO_CREATE = cluster("errors.deadletterqueue.auto.create.topics.enable", ConfigKind::Boolean,
        "false", "true",
        "Whether the dead-letter topic of a share group is created with its first dead letter, if its name \
         begins with `dlq.`.");
    DELETED_TOPIC_RETENTION_MS = cluster("deleted.topic.retention.ms", integer(0, i64::MAX), "86400000", "3d",
        "The time that a deleted topic stays on disk and can be restored, in milliseconds; 0 makes deletion \
         immediate. A change also applies to topics that are already deleted. Kafka has no such config.");
    SCHEMA_REGISTRY_RESERVED_IDS = cluster("schema.registry.reserved.ids", integer(0, i32::MAX as i64), "0", "500000",
        "An upper bound for the ids that the built-in schema registry has assigned. The registry raises it, and \
         continues above it when `_schemas` is new or has had an unclean election. Kafka has no such config.");
    SCHEMA_REGISTRY_REGISTER_REQUIRES_ALTER = cluster("schema.registry.register.requires.alter", ConfigKind::Boolean,
        "false", "true",
        "Whether registering a new schema needs the permission `alter` on the subject's topic instead of `write`, so \
         that producers cannot change schemas. Kafka has no such config.");
    SCHEMA_REGISTRY_WARN_FROM_OFFSET = cluster("schema.registry.warn.from.offset", integer(0, i64::MAX), "0", "1200",
        "The first offset of `_schemas` whose record can cause a health warning. Raise it to acknowledge the warnings \
         that you have reviewed. Kafka has no such config.");
    AUTO_LEADER_REBALANCE_ENABLE = cluster("auto.leader.rebalance.enable", ConfigKind::Boolean, "true",
        "true",
        "Whether leadership returns to the preferred replica automatically once that is in sync again.");
    LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS = cluster("leader.imbalance.check.interval.seconds",
        integer(1, INT), "5", "60",
        "How often the controller checks for partitions that are not led by their preferred replica, in \
         seconds. Kafka's default is 300.");
    REPLICA_LAG_TIME_MAX_MS = cluster("replica.lag.time.max.ms", integer(1, i64::MAX), "30000", "30s",
        "How long a follower may lag behind its leader's log end, in milliseconds, before it leaves the \
         ISR.");
    REPLICA_STALL_TIME_MAX_MS = cluster("replica.stall.time.max.ms", integer(1, i64::MAX), "2000", "5s",
        "How long a replica may make no progress towards the log end while records wait for it, in \
         milliseconds. Then a follower leaves the ISR, and a leader steps down. The limit is at least eight \
         times the recent fsync times of its peers. Kafka has no such limit.");
    BROKER_SESSION_TIMEOUT_MS = cluster("broker.session.timeout.ms", integer(50, 3_600_000), "3000", "9s",
        "How long the controller waits for a broker's heartbeat before it fences the broker, in \
         milliseconds. Kafka's default is 9,000.");
    BROKER_HEARTBEAT_INTERVAL_MS = cluster("broker.heartbeat.interval.ms", integer(10, 60_000), "500", "1s",
        "How often a broker sends a heartbeat to the controller, in milliseconds: at least twice within \
         broker.session.timeout.ms. Kafka's default is 2,000.");
    SELF_HEALING_MODE = cluster("self.healing.mode", ConfigKind::Word(&["off", "advise", "on"]), "advise", "on",
        "Whether the cluster repairs lost voters, brokers and disks by itself (on), only reports the repairs \
         (advise), or does neither (off). The default is on in clusters that were created at feature level 5 or higher. \
         Kafka has no such config.");
    SELF_HEALING_BROKER_DELAY_MS = cluster("self.healing.broker.delay.ms", integer(1000, CENTURY_MS), "1800000",
        "2h",
        "How long a broker must be fenced before its replicas are rebuilt on other brokers, in milliseconds. \
         Rack spread and rebalancing wait as long after the last change of a broker. Kafka has no such config.");
    SELF_HEALING_DIRECTORY_DELAY_MS = cluster("self.healing.directory.delay.ms", integer(1000, CENTURY_MS),
        "60000", "10m",
        "How long a log directory must be offline before its replicas are rebuilt, in milliseconds. Kafka has \
         no such config.");
    SELF_HEALING_DISK_MAX_PERCENT = cluster("self.healing.disk.max.percent", integer(20, 99), "85", "90",
        "The disk usage above which replicas move away, until it is ten points lower. No repair is planned to \
         fill a disk beyond it. Kafka has no such config.");
    SELF_HEALING_MAX_MOVES_PER_BROKER = cluster("self.healing.max.moves.per.broker", integer(1, 10_000), "500",
        "4",
        "The maximum number of replicas that automatic repairs copy to one broker at a time. More than eight \
         are copied only while less than 4 GiB remain. Kafka has no such config.");
    SELF_HEALING_REBALANCE_ENABLE = cluster("self.healing.rebalance.enable", ConfigKind::Boolean, "false", "true",
        "Whether a broker without replicas starts an automatic rebalance. Kafka has no such config.");
}

keys! {
    /// Rack configs of topics and of the cluster. They are not valid in a config file: the controller checks
    /// each change against the assignments, and all nodes must apply it at the same metadata offset.
    RACK_KEYS:
    MIN_INSYNC_RACKS = cluster_wide_default("min.insync.racks", "min.insync.racks", integer(1, 32_767), "1", "2",
        "The minimum number of racks that the in-sync replicas must span to accept a write with acks=all or \
         acks=1. With 2, every such write survives the loss of a whole rack. Kafka has no such config.");
    LEADER_PREFERRED_RACKS = cluster_wide_default("leader.preferred.racks", "leader.preferred.racks",
        ConfigKind::Racks, "", "eu-central-1a,eu-central-1b",
        "The racks in which leaders should be, most preferred first. A replica in another rack leads only \
         if none in these can. Kafka has no such config.");
}

keys! {
    /// Throttles for reassignments. They are dynamic, for all brokers or one, and not valid in a config file:
    /// the sending leader also obeys the receiving broker's limit.
    COPY_KEYS:
    LEADER_REPLICATION_THROTTLED_RATE = broker("leader.replication.throttled.rate",
        ConfigKind::Limit { min: 1 }, "-1", "50MiB",
        "The maximum bytes per second that a broker sends to replicas that a reassignment adds. With -1 \
         they get the disk and network capacity that producers and consumers leave. In Kafka it applies to \
         the replicas in leader.replication.throttled.replicas.");
    FOLLOWER_REPLICATION_THROTTLED_RATE = broker("follower.replication.throttled.rate",
        ConfigKind::Limit { min: 1 }, "-1", "50MiB",
        "The maximum bytes per second that a broker receives for replicas that a reassignment adds to it; \
         -1 means no limit. In Kafka it applies to the replicas in follower.replication.throttled.replicas.");
    FOLLOWER_REBUILD_THROTTLED_RATE = broker("follower.rebuild.throttled.rate",
        ConfigKind::Limit { min: 1 }, "-1", "100MiB",
        "The maximum bytes per second that a broker receives for replicas that are catching up outside the \
         ISR, as after the loss of a disk; -1 means no limit. Kafka has no such config.");
    REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND = broker(
        "replica.alter.log.dirs.io.max.bytes.per.second", ConfigKind::Limit { min: 1 }, "-1", "50000000",
        "The maximum bytes per second that a broker copies between its log directories; -1 means no limit.");
}

keys! {
    /// The resource limits of brokers. They are dynamic, for all brokers or one, and a node's config file can
    /// give each a default.
    LIMIT_KEYS:
    LOG_JOURNAL_MAX_BYTES = broker("log.journal.max.bytes", integer(0, i64::MAX), "17179869184", "4GiB",
        "The size to which the journal of a log directory can grow when many partitions are written. It also \
         stays within a quarter of the free disk space, but can always have four files. A start after a crash \
         reads all of it.");
    LOG_JOURNAL_MAX_AGE_MS = broker("log.journal.max.age.ms", integer(1_000, i64::MAX), "3600000", "6h",
        "How long the journal keeps its copy of a record, in milliseconds, and so how long a deleted record can \
         remain there. When any of its data is this old, the journal is checkpointed and its files are replaced, \
         which costs two fsyncs for each written partition. Kafka has no such config.");
    LOG_CLEANER_BACKOFF_MS = broker("log.cleaner.backoff.ms", integer(100, 86_400_000), "15000", "1m",
        "The interval between checks for logs that are due for compaction, in milliseconds.");
    LOG_CLEANER_IO_MAX_BYTES_PER_SECOND = broker("log.cleaner.io.max.bytes.per.second",
        ConfigKind::Rate { min: 1 << 16 }, "-1", "100MiB",
        "The maximum read and write throughput of compaction on a broker. With -1, it starts at 32 MiB/s and \
         rises with the compaction backlog.");
    LOG_SCRUBBER_IO_MAX_BYTES_PER_SECOND = broker("log.scrubber.io.max.bytes.per.second",
        AUTOMATIC, "-1", "20MiB",
        "The read throughput of the scrubber on a broker. With -1, it is high enough to read all logs within a \
         week or a longer log.scrubber.interval.ms, and at least 4 MiB/s. With 0, corruption is detected only \
         when the data is read.");
    REPLICA_REASSIGNMENT_MIN_BYTES_PER_SECOND = broker("replica.reassignment.min.bytes.per.second",
        integer(0, i64::MAX), "524288", "100MiB",
        "The throughput below which a reassignment stops yielding to other traffic, from this broker to each \
         other one. A replication throttle takes precedence. Kafka has no such config.");
    PRODUCER_ID_EXPIRATION_MS = cluster("producer.id.expiration.ms", integer(1, INT), "86400000", "1h",
        "The idle time after which a partition forgets an idempotent producer that has no open transaction, \
         in milliseconds. Keep it above the producers' delivery.timeout.ms, or a retry can be stored twice.");
    PRODUCER_ID_WARNING_THRESHOLD = broker("producer.id.warning.threshold", integer(1, i64::MAX), "1000000",
        "5000000",
        "The number of producer ids, summed over a broker's partitions, above which `vltava cluster health` \
         warns. No producer is forgotten because of it. Kafka has no such config.");
    MAX_CONNECTIONS = broker("max.connections", integer(0, INT), "2147483647", "10000",
        "The maximum number of connections to a broker's Kafka listeners and to those in `grpc.listener.names`. Further connections are closed, and \
         open ones stay. The limit of open files also applies.");
    MAX_CONNECTIONS_PER_IP = broker("max.connections.per.ip", integer(1, INT), "2147483647", "1000",
        "The maximum number of open connections per IP address. Further connections are closed, and open \
         ones stay. The gRPC listener uses only the value in the config file.");
    MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS = broker("max.incremental.fetch.session.cache.slots",
        AUTOMATIC, "-1", "20000",
        "The maximum number of fetch sessions on a broker. With -1, there is one for every ten connections \
         that the broker can accept, and at least Kafka's default of 1,000.");
    TELEMETRY_MAX_BYTES = broker("telemetry.max.bytes", integer(1, INT), "1048576", "2MiB",
        "The maximum size of one push of client metrics, both before and after decompression.");
    TELEMETRY_MEMORY_MAX_BYTES = broker("telemetry.memory.max.bytes", integer(0, INT), "67108864", "256MiB",
        "The memory for the latest metrics of all clients of a broker. Pushes that do not fit are refused. \
         Kafka has no such config.");
    TELEMETRY_SERIES_MAX = broker("telemetry.series.max", integer(0, 1_000_000), "10000", "50000",
        "The maximum number of series of client metrics on a broker's `/metrics` page. Kafka has no such \
         config.");
}

keys! {
    /// The OAuth configs on which all nodes must agree, so a node's config file cannot set them.
    OAUTH_KEYS:
    GROUPS_CLAIM = cluster("sasl.oauthbearer.groups.claim.name", ConfigKind::Text, "", "realm_access.roles",
        "The token claim that lists a user's groups, with dots between the names of nested claims. Setting it \
         activates the ACLs of Group: principals. Kafka has no such config.");
}

/// Whether a config decides whose ACLs apply to a client. Changing it needs the permission to change ACLs.
pub fn maps_principals(name: &str) -> bool {
    name == KERBEROS_PRINCIPAL_RULES.name() || name == GROUPS_CLAIM.name()
}

keys! {
    /// The Kerberos configs of brokers. They are dynamic, and a node's config file can give each a default.
    KERBEROS_KEYS:
    KERBEROS_PRINCIPAL_RULES = broker("sasl.kerberos.principal.to.local.rules", ConfigKind::Text, "DEFAULT",
        "RULE:[1:$1@$0](.*@EXAMPLE.COM)s/@.*//L,DEFAULT",
        "Rules that map a Kerberos principal to a user name. The first matching rule applies, and a client that \
         matches none is rejected. DEFAULT uses the first component of a principal in the default realm.");
    KERBEROS_SERVICE_NAME = ConfigKey { has_effect: false, ..broker("sasl.kerberos.service.name", ConfigKind::Text,
        "kafka", "kafka",
        "Has no effect: a listener's service name is the first component of its principal.") };
}

keys! {
    /// Dynamic configs of single brokers.
    BROKER_KEYS:
    CORDONED_LOG_DIRS = broker("cordoned.log.dirs", ConfigKind::Word(&["*", ""]), "", "*",
        "Set to * to keep new replicas off a broker without moving its existing ones. Kafka also accepts \
         individual directories.");
    DRAINED = broker("drained", ConfigKind::Boolean, "false", "true",
        "Whether the broker leads a partition only if no other in-sync replica can. `vltava brokers drain` \
         sets this and also moves current leadership away. Kafka has no such config.");
    DRAINED_LEAVE_ISR = broker("drained.leave.isr", ConfigKind::Boolean, "false", "true",
        "Whether a drained broker also leaves each ISR that has enough members without it, so that acks=all \
         does not wait for it. It keeps replicating, and rejoins when it is needed. `vltava brokers drain \
         --leave-isr` sets this. Kafka has no such config.");
}

keys! {
    /// Configs of single topics, without a cluster default.
    TOPIC_KEYS:
    DELETE_PROTECTION = cluster_wide_default("delete.protection", "delete.protection",
        ConfigKind::Boolean, "false", "true",
        "Whether requests to delete the topic are refused, from any user and over any protocol. Records can \
         still be deleted, by retention or on request. Kafka has no such config.");
    DEAD_LETTER_GROUP_ENABLE = cluster_wide_default("errors.deadletterqueue.group.enable",
        "errors.deadletterqueue.group.enable", ConfigKind::Boolean, "false", "true",
        "Whether share groups can use this topic as a dead-letter queue. Anyone who can alter any group's \
         configs can then cause records to be written to it.");
    DELIVER_TO = cluster_wide_default("deliver.to", "deliver.to", ConfigKind::TopicName, "", "orders",
        "The target topic for scheduled delivery. Each record is copied there at the time given by its \
         deliver-at or deliver-after header, or else after deliver.after.ms. It applies to records appended \
         while it is set. Setting it requires Write on the target. Kafka has no such config.");
    DELIVER_AFTER_MS = cluster_wide_default("deliver.after.ms", "deliver.after.ms", integer(0, CENTURY_MS),
        "0", "5m",
        "The delivery delay for records without a deliver-at or deliver-after header, in milliseconds since \
         their append. A change applies only to later records.");
    DELIVER_SET_BY = cluster_wide_default("deliver.set.by", "deliver.set.by", ConfigKind::Text, "",
        "User:alice@10.0.0.7",
        "The principal and address that set deliver.to. Delivery pauses while that principal lacks Write on \
         the target. The cluster maintains this value and ignores requests to change it.");
    REMOTE_STORAGE_ENABLE = cluster_wide_default("remote.storage.enable", "remote.storage.enable",
        ConfigKind::Boolean, "false", "true",
        "Enables tiered storage. Records are uploaded to remote.log.storage.url, and local.retention.ms and \
         local.retention.bytes limit the data on local disk.");
    REMOTE_LOG_COPY_DISABLE = cluster_wide_default("remote.log.copy.disable", "remote.log.copy.disable",
        ConfigKind::Boolean, "false", "true",
        "Stops uploads for a tiered topic. Records already in the store are served until they expire.");
    REMOTE_LOG_DELETE_ON_DISABLE = cluster_wide_default("remote.log.delete.on.disable",
        "remote.log.delete.on.disable", ConfigKind::Boolean, "false", "true",
        "Allows remote.storage.enable to be turned off, which deletes the topic's records in the store.");
    REMOTE_COPY_LAG_MS = cluster_wide_default("remote.copy.lag.ms", "remote.copy.lag.ms",
        AUTOMATIC, "0", "1h",
        "The delay before a sealed segment is uploaded, in milliseconds, unless remote.copy.lag.bytes is \
         reached first; -1 means the same as local.retention.ms.");
    REMOTE_COPY_LAG_BYTES = cluster_wide_default("remote.copy.lag.bytes", "remote.copy.lag.bytes",
        AUTOMATIC, "-1", "1GiB",
        "The number of bytes appended after a sealed segment before it is uploaded, unless \
         remote.copy.lag.ms expires first; -1 means the same as local.retention.bytes.");
    RESTORE_IN_PROGRESS = cluster_wide_default("restore.in.progress", "restore.in.progress",
        ConfigKind::Boolean, "false", "true",
        "Whether `vltava backup restore` is still writing the topic. Until it finishes, clients get a \
         retriable error, and retention, compaction and scheduled delivery are paused. Kafka has no such \
         config.");
    RESTORE_SOURCE = cluster_wide_default("restore.source", "restore.source", ConfigKind::Text, "",
        "backup-7:5b1c0e9ad2f34c7e8a6b3d9f01c2e4a7",
        "The backup that a topic was restored from, and its previous topic IDs. `vltava backup restore` \
         sets this and uses it to resume. Kafka has no such config.");
    KEY_SCHEMA_VALIDATION = cluster_wide_default("confluent.key.schema.validation",
        "confluent.key.schema.validation", ConfigKind::Boolean, "false", "true",
        "Whether a record is refused unless its key is null or has a schema id that is registered for the \
         topic's subject. The payload is not checked. Kafka has no such config.");
    KEY_SUBJECT_NAME_STRATEGY = cluster_wide_default("confluent.key.subject.name.strategy",
        "confluent.key.subject.name.strategy", SUBJECT_STRATEGIES, TOPIC_NAME_STRATEGY, RECORD_NAME_STRATEGY,
        "The subjects whose ids confluent.key.schema.validation accepts: TOPIC-key with TopicNameStrategy, \
         TOPIC-NAME with TopicRecordNameStrategy, and all with RecordNameStrategy. Kafka has no such config.");
    VALUE_SCHEMA_VALIDATION = cluster_wide_default("confluent.value.schema.validation",
        "confluent.value.schema.validation", ConfigKind::Boolean, "false", "true",
        "Whether a record is refused unless its value is null or has a schema id that is registered for the \
         topic's subject. The payload is not checked. Kafka has no such config.");
    VALUE_SUBJECT_NAME_STRATEGY = cluster_wide_default("confluent.value.subject.name.strategy",
        "confluent.value.subject.name.strategy", SUBJECT_STRATEGIES, TOPIC_NAME_STRATEGY, RECORD_NAME_STRATEGY,
        "The subjects whose ids confluent.value.schema.validation accepts: TOPIC-value with TopicNameStrategy, \
         TOPIC-NAME with TopicRecordNameStrategy, and all with RecordNameStrategy. Kafka has no such config.");
    SCHEMA_REGISTRY_OWNER = cluster_wide_default("schema.registry.owner", "schema.registry.owner",
        ConfigKind::Text, "", "5b1c0e9ad2f34c7e8a6b3d9f01c2e4a7",
        "The cluster whose built-in schema registry writes to the topic `_schemas`. The registry sets this \
         before its first write. It has no effect on other topics. Kafka has no such config.");
    UNSAFE_PARTITION_GROWTH_ENABLE = cluster_wide_default("unsafe.partition.growth.enable",
        "unsafe.partition.growth.enable", ConfigKind::Boolean, "false", "true",
        "Whether partitions can be added while scheduled or key-ordered records are unfinished. That is safe \
         only if they have no keys, or their keys do not move. Kafka has no such config.");
    UNSAFE_REDRIVE_ENABLE = cluster_wide_default("unsafe.redrive.enable", "unsafe.redrive.enable",
        ConfigKind::Boolean, "false", "true",
        "Whether dead letters can be redriven into this topic even though compaction or deliver-replace lets \
         them overwrite newer records with the same key. Kafka has no such config.");
    LEADER_REPLICATION_THROTTLED_REPLICAS = ignored("leader.replication.throttled.replicas", "0:1,1:2",
        "Has no effect: leader.replication.throttled.rate applies to all replicas that a reassignment adds, \
         and to no others. Kafka's tools set and clear it.");
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS = ignored("follower.replication.throttled.replicas", "0:3,1:3",
        "Has no effect: follower.replication.throttled.rate applies to all replicas that a reassignment \
         adds, and to no others. Kafka's tools set and clear it.");
}

/// The configs of consumer groups. The default is the node's property of the same name with the prefix
/// `group.`.
pub static GROUP_KEYS: &[&ConfigKey] =
    &[&SESSION_TIMEOUT_MS, &HEARTBEAT_INTERVAL_MS, &ASSIGNMENT_INTERVAL_MS];

/// The session timeout of members whose partitions the broker assigns.
pub static SESSION_TIMEOUT_MS: ConfigKey = cluster(
    "consumer.session.timeout.ms",
    integer(1, INT),
    "45000",
    "45s",
    "The time without a heartbeat after which a member is removed from the group, in milliseconds.",
);
/// The longest heartbeat interval of members whose partitions the broker assigns.
pub static HEARTBEAT_INTERVAL_MS: ConfigKey = cluster(
    "consumer.heartbeat.interval.ms",
    integer(1, INT),
    "5000",
    "5s",
    "The maximum interval between a member's heartbeats, in milliseconds. Brokers with few members \
     request a shorter one.",
);
/// The shortest time between two assignments of a group.
pub static ASSIGNMENT_INTERVAL_MS: ConfigKey = cluster(
    "consumer.assignment.interval.ms",
    integer(0, INT),
    "1000",
    "1s",
    "The minimum interval between two assignments, in milliseconds, so that several changes share one \
     rebalance.",
);
