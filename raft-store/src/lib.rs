//! Vltava's Raft storage: openraft's log, vote and snapshots on disk. It knows no topics; commands and
//! snapshots are bytes.
//!
//! Start at [`open`]: it returns the log storage and the state machine for `openraft::Raft::new`, and handles
//! for failure and shutdown.
//!
//! | module | contents |
//! |---|---|
//! | `types` | openraft's type parameters; voters as (node, directory); our own positions and votes |
//! | `codec` | the encoding of an entry |
//! | `meta_log` | [`MetaLog`]: the trait of a durable log, independent of openraft and of disks |
//! | `wal_log` | [`WalLog`]: a `MetaLog` in our own files, behind `Storage` |
//! | `sled_log` | [`SledLog`]: a `MetaLog` on sled, with real syncs, a checksum chain and a witness file |
//! | `record` | the state of either log in one small record |
//! | `engine` | [`LogEngine`]: which of the two a directory uses |
//! | `memory_log` | [`MemoryLog`]: a `MetaLog` in memory, for tests and simulations |
//! | `store` | [`LogStore`]: openraft's log storage |
//! | `log_thread`, `tail` | the one thread that owns the log; the newest entries in memory |
//! | `state_machine` | [`StateMachine`]: what a user implements; [`MachineStore`]: its openraft adapter |
//! | `snapshot_store` | snapshot files |
//! | `failure` | [`FailureWatch`]: how the process learns that it must stop |
//! | `space_wait` | waits for space on a full disk |
//! | `config` | [`raft_config`]: openraft's settings |
//! | `inspect` | a description of a stopped node's directory |
//!
//! A Raft directory holds `wal/` and `wal.origin`, or `log/` (sled) and `witness`; and `snapshots/` and
//! `lock`.
//!
//! # Guarantees
//! - A vote or an entry is acknowledged once it is on stable storage; twice where that is needed to
//!   distinguish a lost write from one that never happened.
//! - Writes are executed in the order in which openraft issued them.
//! - Nothing is purged unless a durable snapshot covers it.
//! - Everything acknowledged is present on open, or open fails with instructions for the operator.
//! - On a full disk, a write that needs a new file waits for free space, and so does everything that openraft
//!   issues after it; entries and snapshots remain readable. On sled every change waits once less than 8 MiB
//!   are free.

mod codec;
mod config;
mod engine;
mod error;
mod failure;
mod files;
mod inspect;
mod log_thread;
mod memory_log;
mod meta_log;
mod open;
mod record;
mod set_aside;
mod sled_log;
mod snapshot_store;
mod space_wait;
mod state_machine;
mod store;
mod tail;
#[cfg(test)]
mod testing;
mod types;
mod wal_log;
mod write_time;

pub use codec::{CodecError, decode_entry, encode_entry};
pub use config::{RaftOptions, RaftOptionsError, raft_config};
pub use engine::{LogEngine, LogEngineError};
pub use error::OpenError;
pub use failure::FailureWatch;
pub use inspect::{Inspection, inspect};
pub use memory_log::MemoryLog;
pub use meta_log::{LogBounds, LogEntry, LogError, MAX_ENTRY_BYTES, MetaLog};
pub use open::{OpenedStore, StoreOptions, open, open_with_log};
pub use set_aside::{FORMER_STATE, finish_setting_aside, set_aside};
pub use sled_log::{SledLog, SledRepair};
pub use snapshot_store::{SnapshotFile, SnapshotStore, StoredSnapshot};
pub use state_machine::{
    ApplyError, EncodeSnapshot, MachineStore, RestoreError, SnapshotBuilder, StateMachine,
};
pub use store::{LogCloser, LogStore, LogStoreOptions};
pub use types::{
    ApplyResult, Command, Position, RaftEntry, RaftLogId, RaftMembership, RaftSnapshot, RaftSnapshotMeta,
    RaftVote, SnapshotMetaRecord, TypeConfig, VoteRecord, VoterId, VoterIdError, VoterNode,
};
pub use wal_log::{WalLog, WalOptions};
pub use write_time::WriteTime;
