//! Scenarios: clusters of real processes of the real binary, to which things happen.
//!
//! | module | what happens |
//! |---|---|
//! | `walk` | what the README promises a newcomer |
//! | `kills` | `kill -9` of leaders, followers, controllers and all at once, in a loop, under load |
//! | `pauses` | SIGSTOP of leaders, followers and the active controller |
//! | `isolation` | a leader that is cut off from everybody, and lives |
//! | `restarts` | rolling and whole restarts, replaced disks, controllers and brokers apart |
//! | `quorum` | controllers lost, wiped, added and removed; many changes of metadata |
//! | `replicas` | too few replicas, and replicas that have much to catch up with |
//! | `moves` | replicas that move to other brokers, while nodes are killed |
//! | `move_commands` | moves of replicas as administrators begin, interrupt and cancel them |
//! | `topics` | topics deleted and made anew, records deleted, retention, leaders moved |
//! | `compaction` | a topic that keeps the last record of each key |
//! | `clocks` | wall clocks that are wrong by a month; retention by time |
//! | `configs` | configs that are changed while the cluster runs, and what a node says that it is set to |
//! | `disks` | log directories that fail, disks that are full |
//! | `descriptors` | fewer file descriptors than partitions have files, and more connections than there is room for |
//! | `damage` | flipped bits on disks |
//! | `upgrades` | feature levels, and internal topics |
//! | `health` | what `vltava cluster health` says of nodes that come and go; drained brokers |
//! | `commands` | what the command line says while a cluster is not well, and what it says of that |
//! | `inputs` | bad input from the command line, config files and requests |
//! | `streams` | records that are large when unpacked, streams that are read slowly or written without waiting |
//! | `limits` | limits that a config file sets, and that others have to follow |
//! | `inspect` | `vltava inspect` on every file that a node leaves |
//! | `knowledge` | brokers that have no current metadata, and what clients make of that |
//! | `serving` | brokers that are no part of a cluster yet, or no more; clients of one without controllers |
//! | `addresses` | nodes that are reached by IPv6 addresses |
//! | `kafka` | clients of Apache Kafka, at their listeners |
//! | `kafka_clients` | requests as Kafka's clients of all kinds and ages send them |
//! | `watermarks` | a new leader that has yet to learn how far its log is committed |
//! | `members` | members of consumer groups whose partitions the coordinator assigns |
//! | `subscribers` | members of one group, by gRPC and by Kafka's protocol, and what becomes of records when some die |
//! | `groups` | consumer groups as administrators see and change them |
//! | `lag` | the lag of groups in topics with transactions |
//! | `transactions` | open, committed and aborted transactions, and who reads what of them |
//! | `transaction_commands` | transactions as administrators see and abort them |
//! | `transactional` | transactional producers, whose coordinators are killed |
//! | `transactional_offsets` | groups whose offsets are committed in transactions, and whose coordinators are killed |
//! | `grpc_transactions` | transactions by gRPC, whose coordinators and leaders are killed |
//! | `fronts` | records that are written by one front and read by the other |
//! | `security` | encryption, logins, rights and quotas, and a running cluster that is given them |
//! | `console` | the console for browsers, of a cluster with users |
//! | `affected_clients` | commands that name the clients whom they affect; the audit log |
//! | `machine_warnings` | wrong clocks and expiring certificates in `cluster health` |
//! | `null_lists` | requests of Kafka's protocol with null where a list may be, and with an empty one |
//! | `noise` | random bytes and bent messages on every listener |
//! | `pipes` | records in pipes and files of all kinds, commands that signals end, partitions that can't be read |
//!
//! Every scenario under load ends with all acknowledged records read back and counted. Environment: `VLTAVA_BIN` runs
//! another binary, `VLTAVA_ROUNDS` makes loops longer, `VLTAVA_SEED` repeats one, `VLTAVA_KEEP` keeps the nodes' files of a
//! scenario that failed.

mod addresses;
mod affected_clients;
mod api;
mod clocks;
mod commands;
mod compaction;
mod configs;
mod console;
mod damage;
mod descriptors;
mod disks;
mod fronts;
mod groups;
mod grpc_transactions;
mod health;
mod inputs;
mod inspect;
mod isolation;
mod kafka;
mod kafka_clients;
mod kafka_member;
mod kills;
mod knowledge;
mod lag;
mod limits;
mod machine_warnings;
mod members;
mod move_commands;
mod moves;
mod noise;
mod null_lists;
mod pauses;
mod pipes;
mod quorum;
mod replicas;
mod requests;
mod restarts;
mod security;
mod serving;
mod streams;
mod subscribers;
mod support;
mod topics;
mod transaction_commands;
mod transactional;
mod transactional_offsets;
mod transactional_producer;
mod transactions;
mod upgrades;
mod walk;
mod watermarks;
