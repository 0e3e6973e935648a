//! Finds out which nodes this broker can reach. Nothing is probed while the cluster works.
//!
//! | module | contents |
//! |---|---|
//! | [`isolation`] | sends clients away while this broker is cut off from the cluster |
//! | `evidence` | the rules that tell isolation from an outage of the controllers |
//! | [`suspects`] | probes brokers to which replication or a call has failed |
//! | `probe` | the requests |

mod evidence;
pub mod isolation;
mod probe;
pub mod suspects;
