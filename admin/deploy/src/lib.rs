//! The implementation of `deploy/cluster` and `deploy/kubernetes/rollout`.
//!
//! It runs on the operator's machine, which may not reach the cluster's ports. It therefore asks the cluster
//! through the `vltava` command on a node, and relies only on output that the last release has too.
//!
//! | module | holds |
//! |---|---|
//! | `rollout` | the rolling restart of any fleet of nodes |
//! | [`hosts`] | machines with systemd: their inventory, checks, files and certificates |
//! | [`kubernetes`] | the pods of a StatefulSet |
//! | `reports` | the JSON output of `vltava` |
//! | `program`, `progress` | running other programs; reporting and waiting |

mod error;
pub mod hosts;
pub mod kubernetes;
mod program;
mod progress;
mod reports;
mod rollout;

pub use error::{DeployError, DeployResult};
pub use progress::Progress;
