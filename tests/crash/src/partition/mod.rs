//! A broker's log directory on an in-memory disk: partition logs, their journal and all checkpoints.
//!
//! | module | contents |
//! |---|---|
//! | `process` | the storage side of a broker |
//! | `workload` | random calls on a process |
//! | `history` | the legal states after a crash |
//! | `checks` | a log's derived state against its batches |
//! | `disk` | preemption at disk operations |
//! | `trials`, `damage` | crash trials and corruption trials |

mod checks;
mod damage;
mod disk;
mod history;
mod process;
mod trials;
mod workload;

pub use damage::{Corruption, LastShutdown, damage, every_bit};
pub use trials::{crashes, crashes_at_start, explain, repeated_crashes};
