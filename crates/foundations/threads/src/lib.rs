//! All blocking calls of our threads, so that a simulator can replace the operating system's scheduler.
//!
//! Without a simulator, each function is the plain call after one relaxed atomic load. With one, exactly one
//! thread runs at a time: a call that would block passes a condition and a time limit to the simulator, and
//! waits until that resumes it. Knows nothing of what the threads do, nor of how a simulator decides.
//!
//! | instead of | use |
//! |---|---|
//! | `thread::spawn`, `JoinHandle::join` | [`spawn`], [`JoinHandle::join`] |
//! | `thread::scope` | [`try_for_each_concurrently`], [`map_concurrently`] |
//! | a channel's `recv`, `recv_timeout` | those of a [`queue`] |
//! | `select!` over several channels | one [`Notifier`] for their [`queue`]s |
//! | `Condvar` | [`ChangeSignal`] |
//! | `Mutex::lock` where the holder may wait for the disk | [`lock`]; [`read`] and [`write`] of a `RwLock` |
//! | `spawn_blocking` | [`offload`], or [`offload_waiting`] |
//! | `sleep` in a task that polls even on an idle node | [`next_tick`] |
//!
//! A lock needs no care if none of these calls is made while it is held.

mod change_signal;
mod concurrent;
mod idle_hook;
mod lock;
mod notifier;
#[cfg(feature = "runtime")]
mod offload;
#[cfg(feature = "runtime")]
mod pauses;
#[cfg_attr(not(target_os = "linux"), path = "preemptible_fallback.rs")]
mod preemptible;
pub mod queue;
#[cfg(feature = "runtime")]
mod side_runtime;
mod simulator;
mod thread;
#[cfg(feature = "runtime")]
mod tick;

pub use change_signal::ChangeSignal;
pub use concurrent::{map_concurrently, try_for_each_concurrently};
pub use idle_hook::{run_idle_hook, set_idle_hook};
pub use lock::{lock, read, write};
pub use notifier::Notifier;
#[cfg(feature = "runtime")]
pub use offload::{OffloadHandle, joined, offload, offload_waiting};
#[cfg(feature = "runtime")]
pub use pauses::Pauses;
pub use preemptible::{make_thread_preemptible, run_preemptible};
#[cfg(feature = "runtime")]
pub use side_runtime::{SideRuntime, join_next};
pub use simulator::{Simulator, WakeReason, install, simulator};
pub use thread::{JoinError, JoinHandle, spawn};
#[cfg(feature = "runtime")]
pub use tick::next_tick;
