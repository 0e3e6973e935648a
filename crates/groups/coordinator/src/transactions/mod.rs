//! Transactions as a pure state machine: each transactional id's producer, the partitions that it writes to,
//! and how its transactions end.
//!
//! [`Transactions`] has all transactional ids of one partition of `__transaction_state`. It takes requests,
//! outcomes of markers and the time, and returns responses, the records to store and the markers to write. It
//! does no I/O, reads no clock and draws no random number.
//!
//! ```text
//!              a partition is added             EndTxn                    every partition has its marker
//!   Empty ─────────────────────────► Ongoing ──────────► PrepareCommit ─────────────────────────────────► CompleteCommit
//!     ▲                                ▲  └────────────► PrepareAbort ──────────────────────────────────► CompleteAbort
//!     │ InitProducerId                 │     or it times out,                                               │
//!     └────────────────────────────────┴──── or a newer producer begins ────────────────────────────────────┘
//! ```
//!
//! A decision is stored before its first marker is written, and is final: the next coordinator writes the
//! same markers.
//!
//! # Versions of the protocol
//! With [`Version::V2`] a client gets a new epoch whenever a transaction ends, which fences its delayed
//! messages. With [`Version::V1`] it keeps its epoch, so a delayed message can't be told from a new one. When
//! the coordinator ends a transaction on its own, the epoch is bumped in both.
//!
//! | module | contents |
//! |---|---|
//! | `coordinator` | [`Transactions`]: finds a request's transactional id, runs timers, replays records |
//! | `transaction` | one transactional id: its producer and its current or last transaction |
//! | `markers` | the markers that are still to be written |
//! | `record` | what is stored, and descriptions for administrators |
//! | [`holds`] | which transactions may proceed while a mirror's reversal stops their topics |
//! | `request` | input and output |
//!
//! # Duties of the caller
//! - It acts on an [`Output`] only when all records returned up to then are durable on every in-sync replica:
//!   then it sends the responses and writes the markers.
//! - [`Transactions::clone`] is cheap. When an append fails and the log has none of its records, the caller
//!   rolls back to the clone from before them. When the outcome is unknown, or it loses leadership, it drops
//!   the state machine, and loads a new one if it leads again.
//! - It reports each marker's outcome to the state machine that requested it, and to no later one. A marker
//!   without an outcome is retried.
//! - To load, it replays each record in the order of the log, then calls [`Transactions::begin`]. Of each
//!   key, the last record is enough.
//! - It calls [`Transactions::tick`] at [`Transactions::next_tick`] or a little later.

mod coordinator;
pub mod holds;
mod markers;
mod record;
mod request;
mod transaction;

pub use coordinator::Transactions;
pub use record::{RetryState, TransactionRecord, TransactionState};
pub use request::{
    Add, Context, End, Init, Marker, Outcome, Output, Producer, Reply, Request, Settings, Version,
};
