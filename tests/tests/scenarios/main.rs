//! Scenarios: clusters of real `vltava` processes under faults and administrative changes.
//!
//! `cargo test --workspace` does not compile this program, and runs those in `../smoke/` instead. `.ci/test-tiers` assigns
//! each scenario here to a tier.
//!
//! | module | covers |
//! |---|---|
//! | `kills` | `kill -9` of leaders, followers, controllers and all at once, in a loop, under load |
//! | `pauses` | SIGSTOP of leaders, followers and the active controller |
//! | `isolation` | a running leader that is cut off from the network |
//! | `network_failures` | brokers that clients reach, but that are isolated, half reachable or slow |
//! | `restarts` | rolling and full restarts, replaced disks, separate controllers and brokers |
//! | `quorum` | controllers lost, wiped, added and removed; many changes of metadata |
//! | `replicas` | too few replicas, and replicas with a large backlog |
//! | `pubsub` | quotas, schema id validation and partial failures of forwarded records |
//! | `pubsub_pacing` | slow and batching subscribers, rebalances, skipped records and overdue deliveries |
//! | `rebuilds` | the throttle for replicas that catch up outside the ISR |
//! | `moves` | reassignments while nodes are killed |
//! | `directory_moves` | replicas that move or are rebuilt in another log directory of their broker |
//! | `self_healing` | outages that need an approval, returning brokers, and full disks |
//! | `machines` | replaced, remounted, cloned and reverted machines, and the remedies that health prints |
//! | `command_failover` | long commands that lose their server |
//! | `client_metrics` | invalid telemetry, its limits and permissions, and subscriptions in backups |
//! | `compatibility` | behaviour and names of earlier releases |
//! | `kafka_setups` | Kafka's data directories, variables and cluster ids |
//! | `tiered_groups` | lag and share fetches of groups that read from the remote store |
//! | `move_commands` | reassignments as administrators start, interrupt and cancel them |
//! | `topics` | topics deleted and recreated, records deleted, retention, leaders moved |
//! | `deleted_topics` | deleted topics that are restored, expire, or make way on a full disk |
//! | `backups` | backups and restores under load and kills; a cluster that is rebuilt from its remote store |
//! | `backup_consistency` | backups during open transactions and deletions, after a rollback, and with other defaults |
//! | `backup_omissions` | partial and interrupted backups and restores; stores that refuse requests |
//! | `mirror_drills` | failovers, resyncs and reversals in a seeded order, under load |
//! | `mirror_records` | mirrors of a model source: log shapes, log starts, faults of the source, kills, tiering |
//! | `mirror_sources` | mirrors of a source whose leaders move, and of secured sources |
//! | `point_in_time` | `vltava backup restore --until` |
//! | `disaster_recovery` | restores from tiered storage that is shared, incomplete, or combined with a backup |
//! | `compaction` | a topic that keeps the last record of each key |
//! | `ageing` | retention and compaction over weeks, with replaced disks |
//! | `clocks` | wall clocks that are wrong by a month; retention by time |
//! | `configs` | dynamic configs, and the configs that a node reports |
//! | `disks` | log directories that fail, disks that are full |
//! | `slow_disks` | fsyncs that take seconds, on one node or on all |
//! | `descriptors` | too few file descriptors for all files and connections |
//! | `damage` | flipped bits on disks |
//! | `upgrades` | feature levels, and internal topics |
//! | `health` | `vltava cluster health` while nodes come and go; drained brokers |
//! | `commands` | the command line's output while a cluster is unhealthy |
//! | `inputs` | bad input from the command line, config files and requests |
//! | `streams` | records that are large when decompressed; backpressure on streams |
//! | `limits` | a large `message.max.bytes` |
//! | `inspect` | `vltava inspect` on every file that a node leaves |
//! | `stale_metadata` | brokers without current metadata, and how clients react |
//! | `serving` | brokers before they join and after they leave; clusters without controllers |
//! | `addresses` | IPv6 addresses, and unreachable advertised ones |
//! | `kafka` | the listeners for clients of Apache Kafka |
//! | `kafka_clients` | requests as different Kafka clients and their older versions send them |
//! | `acknowledgements` | `acks=1` on topics with and without strict durability |
//! | `watermarks` | a new leader that does not know its high watermark yet |
//! | `members` | members of consumer groups whose partitions the coordinator assigns |
//! | `subscribers` | members of one group by gRPC and by Kafka's protocol, some of which die |
//! | `groups` | consumer groups as administrators see and change them |
//! | `share_groups` | share groups: locks, retries and dead letters, while leaders and coordinators are killed |
//! | `share_consumers` | members of share groups by gRPC, the Rust client and `vltava consume` |
//! | `dead_letters` | dead letters that are listed, redriven and discarded |
//! | `dead_letter_topics`, `redrive_safety` | retention, metrics and loops of dead letters; what a redrive refuses |
//! | `schedule_keys` | key placement and cancellation with added partitions and open transactions |
//! | `share_races` | share groups while sessions, leaders, logs and feature levels change; their memory |
//! | `workers` | `vltava work` and the service `Queue`; records that expire |
//! | `scheduled_delivery` | topics with `deliver.to`, while targets, permissions and nodes come and go |
//! | `feature_pairs` | every pair of features on one topic, and the manual's table of them |
//! | `search`, `search_figures` | `find` and `query` against a plain loop; their speed |
//! | `schedule_figures` | ten million scheduled records; their speed |
//! | `forgotten_producers` | producers that a new leader does not know |
//! | `transaction_commands` | transactions as administrators see and abort them |
//! | `transactional` | transactional producers, whose coordinators are killed |
//! | `transactional_offsets` | offsets committed in transactions, while group coordinators are killed |
//! | `grpc_transactions` | transactions by gRPC, whose coordinators and leaders are killed |
//! | `affected_clients` | commands that name the clients whom they affect; the audit log |
//! | `machine_warnings` | wrong clocks and expiring certificates in `cluster health` |
//! | `security` | encryption, logins, ACLs and quotas; securing a running cluster |
//! | `acls_from_kafka` | the script that turns the ACLs of a Kafka cluster into commands |
//! | `registry_cluster` | the schema registry under faults, its topic and copies of it; schema id validation |
//! | `null_lists` | null and empty lists in requests of Kafka's protocol |
//! | `malformed_messages` | random bytes and mutated messages on every listener |
//! | `pipes` | records in pipes and files, commands ended by signals, unreadable partitions |
//!
//! Every scenario under load ends by reading back and counting all acknowledged records. Environment:
//! `VLTAVA_BIN` runs another binary, `VLTAVA_ROUNDS` makes loops longer, `VLTAVA_SEED` repeats a run,
//! `VLTAVA_KEEP` keeps the nodes' files of a scenario that failed.

mod acknowledgements;
mod acls_from_kafka;
mod activity;
mod addresses;
mod affected_clients;
mod ageing;
mod backup_consistency;
mod backup_omissions;
mod backups;
mod client_metrics;
mod clocks;
mod command_failover;
mod commands;
mod compaction;
mod compatibility;
mod configs;
mod console_figures;
mod damage;
mod dead_letter_topics;
mod dead_letters;
mod deleted_topics;
mod descriptors;
mod directory_moves;
mod disaster_recovery;
mod discovery;
mod disks;
mod ephemeral;
mod feature_pairs;
mod follower_reads;
mod forgotten_producers;
mod full_store;
mod groups;
mod grpc_transactions;
mod health;
mod hidden_names;
mod inputs;
mod inspect;
mod isolation;
mod kafka;
mod kafka_clients;
mod kafka_member;
mod kafka_setups;
mod kills;
mod limits;
mod long_links;
mod machine_warnings;
mod machines;
mod malformed_messages;
mod members;
mod migration_commands;
mod mirror_cutover;
mod mirror_drills;
mod mirror_records;
mod mirror_sources;
mod move_commands;
mod moves;
mod network_failures;
mod null_lists;
mod object_stores;
mod open_listeners;
mod own_bucket;
mod page_cache;
mod paused_consumers;
mod pauses;
mod pipes;
mod point_in_time;
mod pubsub;
mod pubsub_pacing;
mod quorum;
mod rack_aware_clients;
mod racks;
mod rebuilds;
mod record_formats;
mod redrive_safety;
mod registry_cluster;
mod replicas;
mod restarts;
mod rotations;
mod schedule_figures;
mod schedule_keys;
mod scheduled_delivery;
mod schema_tools;
mod search;
mod search_figures;
mod security;
mod self_healing;
mod serving;
mod share_consumers;
mod share_figures;
mod share_groups;
mod share_races;
mod sign_on;
mod slow_disks;
mod stale_metadata;
mod store_benchmarks;
mod store_faults;
mod store_identity;
mod stream_memory;
mod streams;
mod streams_groups;
mod subnets;
mod subscribers;
mod supervisors;
mod tier_figures;
mod tiered_groups;
mod tiered_restores;
mod tiered_storage;
mod topics;
mod transaction_commands;
mod transactional;
mod transactional_offsets;
mod upgrades;
mod warnings;
mod watermarks;
mod worker_failures;
mod workers;
