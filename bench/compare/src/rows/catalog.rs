//! The list of all rows, with their systems and figures. Records have 1 KiB unless a row says otherwise.

use std::time::Duration;

use super::faults::FaultTarget;
use super::figures::{
    BACKLOG_FIGURES, CACHE_FIGURES, CONTROLLER_GAP_FIGURES, GRPC_FIGURES, LIGHT_FIGURES, MIX_FIGURES,
    SHARE_RATE_FIGURES, SHARE_WORK_FIGURES, TLS_FIGURES, background_figures, figure, gap_figures,
    mirror_backlog_figures, overload_figures, ratio_figures, unpublished,
};
use super::templates::{
    AS_RELEASED, BOTH_SYNCED, COPIERS, SYNCED_OR_NOT, SYNCED_TOO, VLTAVA_ALONE, new_nodes, one_node,
    three_nodes,
};
use super::{
    Column, Row, Target, WarmUp, backlog, bare, clients, compaction, faults, groups, grpc, healing,
    idle_clients, large_cluster, latency, loading, memory, mirror, mix, moves, overload, page_cache, pubsub,
    rebalance, share, tail, telemetry, tls, transactions, wide,
};
use crate::systems::{CLOUD_DISK, CONTROLLERS_ONLY};

pub const MIRROR_SETTINGS: &[&str] = &["mirror.sources.dir = \"{dir}\"", "auto.create.topics.enable = false"];

/// Rows that keep their topic between loads share a cluster only with each other.
const KEPT_TOPIC_SETTINGS: &[&str] = &["auto.create.topics.enable=false"];

/// The rows of `--headline`.
pub const HEADLINE: &[&str] = &[
    "batches",
    "backlog-many",
    "perf-test-transactional",
    "tls-produce",
    "fetch-session",
    "wide-consumer",
    "replicated",
    "replicated-large",
    "one-in-flight",
    "open-light",
    "mix",
    "mix-light",
];

/// All rows. Those that can share a cluster are adjacent.
pub const ALL: &[Row] = &[
    Row {
        id: "batches",
        about: "16 KiB batches with acks=1 over 6 raw sockets",
        figures: &[
            figure("CPU", "CPU-s/GB", Target::RatioAtMost(1.0 / 3.0)),
            figure("throughput", "MB/s", Target::RatioAtLeast(2.0)),
        ],
        ..one_node(bare::batches)
    },
    Row {
        id: "batches-librdkafka",
        about: "16 KiB batches with acks=1 from one librdkafka producer",
        figures: &[
            figure("CPU", "CPU-s/GB", Target::RatioAtMost(1.0 / 3.0)),
            figure("throughput", "MB/s", Target::RatioAtLeast(1.5)),
        ],
        ..one_node(clients::batches)
    },
    Row {
        id: "single-records",
        about: "one record per request with acks=1 over 50 raw sockets",
        figures: &[
            figure("throughput", "requests/s", Target::RatioAtLeast(1.5)),
            figure("CPU", "CPU-s/million", Target::RatioAtMost(0.5)),
        ],
        ..one_node(bare::single_records)
    },
    Row {
        id: "backlog",
        about: "2 consumers read from the page cache, 1 MiB per fetch",
        figures: BACKLOG_FIGURES,
        ..one_node(backlog::cached)
    },
    Row {
        id: "backlog-many",
        about: "50 consumers read from the page cache, 6 MiB per fetch",
        figures: BACKLOG_FIGURES,
        ..one_node(backlog::many_consumers)
    },
    Row {
        id: "backlog-disk",
        about: "2 consumers read 1 GB from the disk",
        figures: &[
            figure("throughput relative to the disk", "", Target::AtLeast(0.9)),
            figure("throughput", "MB/s", Target::RatioAtLeast(1.0)),
            figure("CPU", "CPU-s/GB", Target::RatioAtMost(1.0)),
        ],
        ..one_node(backlog::from_disk)
    },
    Row {
        id: "waiting",
        about: "1,000 idle consumers of 10 partitions fetch every 500 ms",
        figures: &[figure("CPU", "% of a core", Target::RatioAtMost(1.0))],
        ..one_node(tail::waiting)
    },
    Row {
        id: "tail",
        about: "1,000 consumers follow 100 partitions with 5,000 fetches/s",
        figures: &[
            figure("CPU", "CPU-s/million", Target::RatioAtMost(1.0)),
            figure("end-to-end p50", "ms", Target::Unset),
            figure("p99", "ms", Target::Unset),
        ],
        ..one_node(tail::small_fetches)
    },
    Row {
        id: "idle-clients",
        about: "produce latency of 100 KB batches beside clients that do no work",
        figures: &[
            figure("p50 alone", "ms", Target::Unset),
            figure(
                "relative to that, beside 2,000 idle consumers of 1,000 partitions without sessions",
                "",
                Target::AtMost(2.0),
            ),
            figure("beside 6 truncated requests of 90 MB", "", Target::AtMost(2.0)),
        ],
        ..one_node(idle_clients::beside)
    },
    Row {
        id: "small-records",
        about: "100-byte records with acks=1 from one librdkafka producer",
        figures: &[
            figure("throughput", "records/s", Target::RatioAtLeast(1.0)),
            figure("CPU", "CPU-s/GB", Target::RatioAtMost(1.0 / 3.0)),
        ],
        ..one_node(clients::small_records)
    },
    Row {
        id: "perf-test",
        about: "100-byte records with acks=1 from kafka-producer-perf-test",
        figures: &[figure("throughput", "records/s", Target::RatioAtLeast(1.0))],
        ..one_node(clients::perf_test)
    },
    Row {
        id: "perf-test-transactional",
        about: "kafka-producer-perf-test with acks=all and 100 ms transactions",
        figures: &[
            figure("throughput relative to non-transactional", "", Target::RatioAtLeast(1.0)),
            figure("throughput", "records/s", Target::RatioAtLeast(1.0)),
            unpublished("non-transactional throughput", "records/s", Target::Unset),
        ],
        ..one_node(transactions::perf_test)
    },
    Row {
        id: "tls-produce",
        about: "one librdkafka producer with TLS and acks=1",
        figures: TLS_FIGURES,
        ..one_node(tls::produce)
    },
    Row {
        id: "tls-fetch",
        about: "one librdkafka consumer reads 1 GB with TLS",
        figures: TLS_FIGURES,
        ..one_node(tls::fetch)
    },
    Row {
        id: "grpc-produce",
        about: "the Rust producer over gRPC, compared with librdkafka",
        columns: &[Column::VLTAVA_UNSYNCED],
        figures: GRPC_FIGURES,
        ..one_node(grpc::produce)
    },
    Row {
        id: "grpc-consume",
        about: "the Rust consumer over gRPC, compared with librdkafka",
        columns: &[Column::VLTAVA_UNSYNCED],
        figures: GRPC_FIGURES,
        ..one_node(grpc::consume)
    },
    Row {
        id: "share",
        about: "1 Java share consumer drains 100-byte records from 4 partitions",
        columns: SYNCED_TOO,
        figures: SHARE_RATE_FIGURES,
        ..one_node(share::one_member)
    },
    Row {
        id: "share-8",
        about: "8 Java share consumers drain 100-byte records from 4 partitions",
        columns: AS_RELEASED,
        figures: SHARE_RATE_FIGURES,
        ..one_node(share::several_members)
    },
    Row {
        id: "share-latency",
        about: "end-to-end latency of 1,000 records/s to 8 share consumers",
        columns: SYNCED_OR_NOT,
        figures: &[figure("p50", "ms", Target::Unset), figure("p99", "ms", Target::RatioAtMost(0.5))],
        ..one_node(share::latency)
    },
    Row {
        id: "share-work",
        about: "32 share consumers on 4 partitions run 20 ms jobs",
        columns: AS_RELEASED,
        figures: SHARE_WORK_FIGURES,
        warm_up: WarmUp::Cluster,
        ..one_node(share::even_work)
    },
    Row {
        id: "share-work-uneven",
        about: "32 share consumers on 4 partitions run jobs of 1 to 200 ms",
        columns: AS_RELEASED,
        figures: SHARE_WORK_FIGURES,
        warm_up: WarmUp::Cluster,
        ..one_node(share::uneven_work)
    },
    Row {
        id: "share-beside",
        about: "a consumer group reads a backlog that another group also reads",
        columns: AS_RELEASED,
        figures: &[
            unpublished("ratio of the next two", "", Target::AtLeast(0.9)),
            figure("throughput next to a share group", "records/s", Target::Unset),
            figure("throughput next to a consumer group", "records/s", Target::Unset),
            unpublished("throughput of the share group", "records/s", Target::Unset),
        ],
        ..one_node(share::beside)
    },
    Row {
        id: "group-memory",
        about: "10,000 groups with one member each, over 100 connections",
        figures: &[figure("memory per group", "KB", Target::AtMost(10.0))],
        settings: &["group.initial.rebalance.delay.ms=0"],
        warm_up: WarmUp::None,
        ..one_node(groups::memory)
    },
    Row {
        id: "compaction",
        about: "produce latency at 1,000 records/s while 500 MB of another topic is compacted",
        columns: AS_RELEASED,
        figures: &background_figures(1.0),
        // By default both wait up to 15 s before they start compacting.
        settings: &["log.cleaner.backoff.ms=100"],
        ..one_node(compaction::beside)
    },
    Row {
        id: "compaction-steady",
        about: "the size of a compacted topic with 100 MiB segments while 2 GB are written at 40 MB/s",
        columns: AS_RELEASED,
        figures: &[
            figure("peak size", "MB", Target::RatioAtMost(1.2)),
            unpublished("throughput", "MB/s", Target::AtLeast(39.0)),
        ],
        warm_up: WarmUp::Cluster,
        ..one_node(compaction::peak_size)
    },
    Row {
        id: "fetch-session",
        about: "back-to-back incremental fetches without changes",
        figures: &ratio_figures("CPU with 2,000 partitions", "CPU with 20", "µs", Target::AtMost(3.0)),
        settings: KEPT_TOPIC_SETTINGS,
        ..one_node(wide::incremental_fetches)
    },
    Row {
        id: "fetch-sessionless",
        about: "a fetch without a session that finds no records",
        figures: &ratio_figures("CPU with 2,000 partitions", "CPU with 20", "µs", Target::Unset),
        settings: KEPT_TOPIC_SETTINGS,
        ..one_node(wide::full_fetches)
    },
    Row {
        id: "wide-consumer",
        about: "a Java consumer of 5,000 partitions, of which 10 get 100 records/s in total",
        figures: &[figure("CPU", "% of a core", Target::RatioAtMost(0.1))],
        settings: KEPT_TOPIC_SETTINGS,
        ..one_node(wide::java_consumer)
    },
    Row {
        id: "idle",
        about: "idle nodes with 1,000 written, replicated partitions",
        figures: &[
            figure("CPU per node", "% of a core", Target::Unset),
            figure("memory per node", "MB", Target::Unset),
        ],
        columns: VLTAVA_ALONE,
        settings: KEPT_TOPIC_SETTINGS,
        warm_up: WarmUp::None,
        ..three_nodes(wide::idle_nodes)
    },
    Row {
        id: "replicated",
        about: "16 KiB batches with acks=all over 6 raw sockets",
        columns: SYNCED_TOO,
        figures: &[
            figure("CPU", "CPU-s/GB", Target::RatioAtMost(0.22)),
            figure("throughput", "MB/s", Target::RatioAtLeast(2.7)),
        ],
        ..three_nodes(bare::batches)
    },
    Row {
        id: "replicated-large",
        about: "1 MB batches with acks=all over 6 raw sockets",
        columns: SYNCED_TOO,
        figures: &[
            figure("CPU", "CPU-s/GB", Target::RatioAtMost(1.0)),
            figure("throughput", "MB/s", Target::RatioAtLeast(1.0)),
        ],
        ..three_nodes(bare::large_batches)
    },
    Row {
        id: "replicated-disk",
        about: "1 MB batches with acks=all, compared with writing and syncing three files",
        figures: &ratio_figures("throughput", "throughput of the disk", "MB/s", Target::AtLeast(0.9)),
        columns: VLTAVA_ALONE,
        ..three_nodes(bare::large_batches_and_disk)
    },
    Row {
        id: "replicated-wide",
        about: "16 KiB batches with acks=all to 5,000 partitions in turn over 6 raw sockets",
        figures: &[
            figure("CPU", "CPU-s/GB", Target::Unset),
            figure("throughput", "MB/s", Target::RatioAtLeast(1.0)),
        ],
        warm_up: WarmUp::Cluster,
        ..three_nodes(bare::wide_batches)
    },
    Row {
        id: "one-in-flight",
        about: "produce latency with acks=all and one record in flight",
        columns: SYNCED_TOO,
        figures: &[
            figure("p50", "ms", Target::RatioAtMost(1.1)),
            figure("p99", "ms", Target::RatioAtMost(1.5)),
            figure("the disk's median fsync", "ms", Target::Unset),
        ],
        ..three_nodes(latency::one_in_flight)
    },
    Row {
        id: "open-1k",
        about: "produce latency with acks=all at 1,000 records/s to 1 partition",
        columns: SYNCED_OR_NOT,
        figures: &[
            figure("p50", "ms", Target::RatioAtMost(1.1)),
            figure("p99", "ms", Target::RatioAtMost(1.0)),
            figure("p99.9", "ms", Target::Unset),
            unpublished("the disk's slowest fsync", "ms", Target::Unset),
            unpublished("p99.9 relative to that, or to 5 ms if longer", "", Target::AtMost(1.0)),
            unpublished("p99.9 of the client's own late wake-ups", "ms", Target::Unset),
        ],
        ..three_nodes(latency::open_1k)
    },
    Row {
        id: "open-light",
        about: "produce latency with acks=all at 500 records/s to 6 partitions",
        figures: LIGHT_FIGURES,
        columns: SYNCED_TOO,
        ..three_nodes(clients::open_light)
    },
    Row {
        id: "open-5k",
        about: "produce latency with acks=all at 5,000 records/s to 6 partitions",
        // Kafka would saturate two cores.
        columns: VLTAVA_ALONE,
        figures: &[figure("p50", "ms", Target::Unset), figure("p99", "ms", Target::Unset)],
        ..three_nodes(clients::open_5k)
    },
    Row {
        id: "transactions",
        about: "latency of consecutive transactions with 100 records in 3 partitions",
        columns: SYNCED_TOO,
        figures: &[
            figure("p50", "ms", Target::RatiosAtMost { released: 1.5, synced: 1.0 }),
            figure("p99", "ms", Target::RatiosAtMost { released: 1.5, synced: 1.0 }),
        ],
        ..three_nodes(transactions::one_by_one)
    },
    Row {
        id: "commits",
        about: "50 groups commit offsets synchronously",
        columns: BOTH_SYNCED,
        figures: &[
            figure("throughput", "commits/s", Target::RatioAtLeast(3.0)),
            figure("CPU", "CPU-s/million", Target::Unset),
        ],
        ..three_nodes(groups::commits)
    },
    Row {
        id: "moves",
        about: "produce latency at 1,000 records/s while 1 GB of another topic is reassigned",
        figures: &background_figures(0.5),
        ..three_nodes(moves::beside)
    },
    Row {
        id: "mix",
        about: "1,000 partitions, 5,000 LZ4 records/s of 512 bytes, and 3 groups, one of which catches up",
        figures: MIX_FIGURES,
        ..three_nodes(|load| mix::plain(load, mix::FULL_RATE))
    },
    Row {
        id: "mix-tls",
        about: "the mix with TLS between clients and brokers",
        figures: MIX_FIGURES,
        ..three_nodes(|load| mix::secured(load, mix::FULL_RATE))
    },
    Row {
        id: "mix-light",
        about: "end-to-end latency of the mix at 2,000 records/s",
        figures: LIGHT_FIGURES,
        ..three_nodes(|load| mix::plain(load, mix::LIGHT_RATE))
    },
    Row {
        id: "mix-tls-light",
        about: "end-to-end latency of the mix with TLS at 2,000 records/s",
        figures: LIGHT_FIGURES,
        ..three_nodes(|load| mix::secured(load, mix::LIGHT_RATE))
    },
    Row {
        id: "rebalance",
        about: "a member joins and leaves a classic group of 10 with 100 partitions",
        figures: &[
            figure("join", "s", Target::RatioAtMost(1.0)),
            figure("leave", "s", Target::RatioAtMost(1.0)),
        ],
        warm_up: WarmUp::Cluster,
        ..three_nodes(rebalance::classic)
    },
    Row {
        id: "rebalance-consumer",
        about: "a member joins and leaves a KIP-848 group of 10",
        figures: &[figure("join", "s", Target::AtMost(1.0)), figure("leave", "s", Target::AtMost(0.5))],
        warm_up: WarmUp::Cluster,
        ..three_nodes(rebalance::consumer)
    },
    Row {
        id: "rebalance-grpc",
        about: "a member joins and leaves a gRPC group of 10",
        columns: VLTAVA_ALONE,
        figures: &[figure("join", "s", Target::AtMost(0.2)), figure("leave", "s", Target::AtMost(0.2))],
        warm_up: WarmUp::Cluster,
        ..three_nodes(rebalance::grpc)
    },
    Row {
        id: "overload",
        about: "40 librdkafka producers offer five times the capacity, with 2 ms per fsync",
        columns: SYNCED_TOO,
        figures: &overload_figures(Target::RatiosAtMost { released: 0.5, synced: 0.5 }, Target::AtMost(1.0)),
        settings: &[CLOUD_DISK],
        ..three_nodes(|load| overload::flood(load, Duration::ZERO))
    },
    Row {
        id: "overload-slow-disks",
        about: "the same with 0.2 s per fsync",
        columns: VLTAVA_ALONE,
        figures: &overload_figures(Target::Unset, Target::Unset),
        settings: &[CLOUD_DISK],
        warm_up: WarmUp::None,
        ..three_nodes(|load| overload::flood(load, Duration::from_millis(200)))
    },
    Row {
        id: "controller-slow",
        about: "the longest time without an active controller once fsyncs take 1.2 s",
        figures: CONTROLLER_GAP_FIGURES,
        settings: &[CLOUD_DISK],
        ..new_nodes(3, |load| overload::slow_controller(load, Duration::from_millis(1_200)))
    },
    Row {
        id: "controller-slower",
        about: "the same with 3 s",
        figures: CONTROLLER_GAP_FIGURES,
        settings: &[CLOUD_DISK],
        ..new_nodes(3, |load| overload::slow_controller(load, Duration::from_secs(3)))
    },
    Row {
        id: "coordinator-killed",
        about: "from killing a group coordinator to the next acknowledged commit",
        figures: &[figure("gap", "s", Target::AtMost(1.0))],
        warm_up: WarmUp::NewCluster,
        ..three_nodes(|load| groups::coordinator_killed(load, false))
    },
    Row {
        id: "coordinator-controller-killed",
        about: "the same if that node is also the active controller",
        figures: &[figure("gap", "s", Target::AtMost(3.0))],
        warm_up: WarmUp::NewCluster,
        ..three_nodes(|load| groups::coordinator_killed(load, true))
    },
    Row {
        id: "coordinator-loads",
        about: "a new coordinator loads a million commits",
        figures: &[figure("duration", "s", Target::AtMost(1.0))],
        // All commits are in one partition, whose leadership moves only on request.
        settings: &["offsets.topic.num.partitions=1", "auto.leader.rebalance.enable=false"],
        ..three_nodes(loading::load)
    },
    Row {
        id: "mirror-backlog",
        about: "copying 500 MB of uncompressed 1 KiB records from Kafka into 3 replicas",
        columns: COPIERS,
        figures: &mirror_backlog_figures(1.2),
        settings: MIRROR_SETTINGS,
        ..three_nodes(mirror::backlog::uncompressed)
    },
    Row {
        id: "mirror-distant",
        about: "copying 500 MB in 6 partitions from one broker with a round trip of 100 ms",
        columns: COPIERS,
        figures: &[
            figure("throughput", "MB/s", Target::RatioAtLeast(1.0)),
            unpublished("throughput relative to 40 MB/s", "", Target::AtLeast(1.0)),
        ],
        settings: MIRROR_SETTINGS,
        ..three_nodes(mirror::backlog::distant)
    },
    Row {
        id: "mirror-lz4",
        about: "copying 250 MB of 100-byte records, compressed with lz4",
        columns: COPIERS,
        figures: &mirror_backlog_figures(2.0),
        settings: MIRROR_SETTINGS,
        ..three_nodes(mirror::backlog::compressed)
    },
    Row {
        id: "mirror-lag",
        about: "1,000 records/s from a producer of the source to a consumer of the target",
        columns: COPIERS,
        figures: &[
            figure("p50", "ms", Target::Unset),
            figure("p99", "ms", Target::RatioAtMost(1.0)),
            unpublished("p99 relative to 50 ms", "", Target::AtMost(1.0)),
        ],
        settings: MIRROR_SETTINGS,
        ..three_nodes(mirror::lag)
    },
    Row {
        id: "mirror-group",
        about: "from a group's last commit at the source until `mirror status` says ready, or MirrorMaker has copied it",
        columns: COPIERS,
        figures: &[
            figure("wait", "s", Target::AtMost(10.0)),
            figure("repeated", "records", Target::AtMost(0.0)),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        ..three_nodes(mirror::group)
    },
    Row {
        id: "mirror-leader-killed",
        about: "kill -9 of the target's leader at 1,000 records/s: until copying continues",
        columns: COPIERS,
        figures: &[
            figure("gap", "s", Target::AtMost(2.0)),
            figure("duplicates", "records", Target::AtMost(0.0)),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        ..three_nodes(mirror::leader_killed)
    },
    Row {
        id: "mirror-promote",
        about: "promoting 1,000 partitions, with the quiet period: until a write is accepted",
        columns: VLTAVA_ALONE,
        figures: &[figure("duration", "s", Target::AtMost(15.0))],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        ..three_nodes(mirror::promote)
    },
    Row {
        id: "mirror-failover",
        about: "failing over 1,000 partitions of an unresponsive source: until a write is accepted",
        columns: VLTAVA_ALONE,
        figures: &[figure("duration", "s", Target::AtMost(2.0))],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        ..three_nodes(mirror::failover)
    },
    Row {
        id: "mirror-memory",
        about: "following 10,000 nearly idle partitions, compared with the same mirror paused",
        columns: VLTAVA_ALONE,
        figures: &[
            figure("added per broker", "MB", Target::AtMost(100.0)),
            figure("total per broker", "MB", Target::Unset),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        ..three_nodes(mirror::memory)
    },
    Row {
        id: "kill-leader",
        about: "kill -9 of a leader",
        figures: &gap_figures(1.0),
        ..new_nodes(3, |load| faults::kill(load, FaultTarget::Leader))
    },
    Row {
        id: "kill-follower",
        about: "kill -9 of a follower",
        figures: &gap_figures(1.0),
        ..new_nodes(3, |load| faults::kill(load, FaultTarget::Follower))
    },
    Row {
        id: "kill-leader-controller",
        about: "kill -9 of a leader that is the active controller",
        figures: &gap_figures(3.0),
        ..new_nodes(3, |load| faults::kill(load, FaultTarget::LeaderAndController))
    },
    Row {
        id: "stop-leader",
        about: "SIGSTOP of a leader",
        figures: &gap_figures(4.0),
        ..new_nodes(3, |load| faults::stop(load, FaultTarget::Leader))
    },
    Row {
        id: "stop-follower",
        about: "SIGSTOP of a follower",
        figures: &gap_figures(3.0),
        ..new_nodes(3, |load| faults::stop(load, FaultTarget::Follower))
    },
    Row {
        id: "stop-leader-controller",
        about: "SIGSTOP of a leader that is the active controller",
        figures: &gap_figures(6.0),
        ..new_nodes(3, |load| faults::stop(load, FaultTarget::LeaderAndController))
    },
    Row {
        id: "kill-controller",
        about: "from kill -9 of the active controller until a topic is created",
        figures: &[figure("duration", "s", Target::AtMost(2.0))],
        ..new_nodes(3, faults::kill_controller)
    },
    Row {
        id: "rolling-restart",
        about: "each node in turn is stopped with SIGTERM and started again",
        figures: &gap_figures(0.3),
        ..new_nodes(3, faults::rolling_restart)
    },
    Row {
        id: "heal-voter",
        about: "from starting an emptied voter until the quorum tolerates a failure again",
        figures: &[figure("slowest of the three", "s", Target::AtMost(15.0))],
        ..new_nodes(3, healing::voter)
    },
    Row {
        id: "heal-rebuild",
        about: "rebuilding a lost broker's 1 GB, from the approval",
        figures: &ratio_figures("repair", "decommission", "MB/s", Target::AtLeast(0.9)),
        settings: &["self.healing.disk.max.percent = 99"],
        ..new_nodes(4, healing::rebuild)
    },
    Row {
        id: "heal-planning",
        about: "failovers while repairs are planned for 100 stand-in brokers and 100,000 partitions",
        figures: &[
            figure("added to the median", "ms", Target::AtMost(50.0)),
            figure("median without planning", "ms", Target::Unset),
            figure("slowest with planning", "ms", Target::Unset),
            figure("slowest without planning", "ms", Target::Unset),
            figure("a round of planning", "ms", Target::Unset),
        ],
        settings: &[CONTROLLERS_ONLY, "self.healing.broker.delay.ms = 1000"],
        ..new_nodes(3, large_cluster::planning)
    },
    Row {
        id: "heal-idle",
        about: "the CPU time of a healthy idle node with 20,000 replicated partitions",
        figures: &ratio_figures("healing on", "healing off", "% of a core", Target::AtMost(1.1)),
        ..new_nodes(3, healing::idle)
    },
    Row {
        id: "telemetry",
        about: "16 KiB batches with acks=all while 1,000 clients push 200 series every 10 s",
        figures: &[
            figure("ratio of the next two", "", Target::AtLeast(0.95)),
            figure("throughput with pushes", "MB/s", Target::Unset),
            figure("throughput without", "MB/s", Target::Unset),
            figure("CPU per push", "µs", Target::Unset),
            figure("CPU per scrape", "ms", Target::Unset),
            figure("share of accepted pushes", "", Target::AtLeast(0.95)),
        ],
        ..new_nodes(3, telemetry::throughput)
    },
    Row {
        id: "pubsub-publish",
        about: "publishing to 6 partitions through one broker, without tokens",
        figures: &ratio_figures("PubSub", "idempotent Log.Produce", "MB/s", Target::AtLeast(0.6)),
        ..new_nodes(3, pubsub::publish::throughput)
    },
    Row {
        id: "pubsub-subscribe",
        about: "subscribing to 6 partitions through one broker, with 6,000 records in flight",
        figures: &ratio_figures("PubSub", "Log.Consume", "MB/s", Target::AtLeast(0.6)),
        ..new_nodes(3, pubsub::subscribe::throughput)
    },
    Row {
        id: "pubsub-latency",
        about: "the p50 with one record in flight",
        figures: &ratio_figures("PubSub at a follower", "Log.Produce", "ms", Target::AtMost(1.6)),
        ..new_nodes(3, pubsub::publish::latency)
    },
    Row {
        id: "pubsub-idle",
        about: "memory on all nodes per idle subscriber of 3 partitions",
        figures: &[
            figure("with 100", "KB", Target::AtMost(200.0)),
            figure("with 1,000", "KB", Target::AtMost(200.0)),
        ],
        ..new_nodes(3, pubsub::idle::memory)
    },
    Row {
        id: "large-cluster",
        about: "controllers with 100 stand-in brokers and 500,000 partitions",
        figures: &[
            figure("broker failover", "s", Target::Unset),
            figure("a new broker is unfenced", "s", Target::Unset),
            figure("controller failover", "s", Target::Unset),
            figure("all brokers load the metadata", "s", Target::Unset),
            figure("peak memory of a controller", "MB", Target::Unset),
        ],
        settings: &[CONTROLLERS_ONLY],
        ..new_nodes(3, large_cluster::large_cluster)
    },
    Row {
        id: "cache-lag",
        about: "16 KiB batches with acks=all to nodes whose 1.5 GB of memory is full",
        figures: CACHE_FIGURES,
        settings: page_cache::SETTINGS,
        ..new_nodes(3, |load| page_cache::cached_lag(load, bare::RECORDS_PER_BATCH))
    },
    Row {
        id: "cache-lag-large",
        about: "1 MB batches with acks=all to nodes whose 1.5 GB of memory is full",
        figures: CACHE_FIGURES,
        settings: page_cache::SETTINGS,
        ..new_nodes(3, |load| page_cache::cached_lag(load, bare::RECORDS_PER_LARGE_BATCH))
    },
    Row {
        id: "fetch-after-failover",
        about: "consumers catch up at a new leader, 64 KiB per fetch",
        figures: &[
            figure("p99 with a lag of 4 MB per partition", "ms", Target::Unset),
            figure("p99 with 24 MB", "ms", Target::Unset),
        ],
        ..new_nodes(3, page_cache::fetches_after_failover)
    },
    Row {
        id: "reference-broker",
        about: "20,000 written partitions with two segments each, then 2,000 idle gRPC connections",
        figures: &[
            figure("memory per partition", "KB", Target::Unset),
            figure("memory per segment", "KB", Target::Unset),
            figure("memory per connection", "KB", Target::Unset),
            figure("start after kill -9 of the idle node", "s", Target::AtMost(30.0)),
        ],
        ..new_nodes(1, memory::reference_broker)
    },
    Row {
        id: "index-memory",
        about: "indexes outgrow a cache of 1 MiB",
        figures: &[
            figure("memory with 100,000 batches", "MB", Target::Unset),
            figure("memory with a million", "MB", Target::Unset),
            figure("cached indexes", "MB", Target::AtMost(1.1)),
        ],
        settings: &["log.index.cache.bytes = 1048576"],
        ..new_nodes(1, memory::indexes)
    },
    Row {
        id: "producer-ids",
        about: "a million producers write one record each to a node with one shard",
        figures: &[
            figure("memory per producer", "bytes", Target::AtMost(200.0)),
            figure("longest wait of another topic", "s", Target::AtMost(0.2)),
        ],
        settings: &["num.io.threads = 1"],
        ..new_nodes(1, memory::producer_ids)
    },
    Row {
        id: "held-back-streams",
        about: "a leader's added memory with 200 produce streams behind a paused follower",
        figures: &[
            figure("16 kB records on 1 connection", "MB", Target::Unset),
            figure("500 kB records on 1 connection", "MB", Target::Unset),
            figure("16 kB records on 200 connections", "MB", Target::Unset),
        ],
        settings: &[
            "queued.max.request.bytes = 16777216",
            // The paused follower has to stay in the ISR.
            "broker.session.timeout.ms = 60000",
            "replica.lag.time.max.ms = 60000",
            "replica.stall.time.max.ms = 60000",
        ],
        ..new_nodes(3, memory::held_back_streams)
    },
];
