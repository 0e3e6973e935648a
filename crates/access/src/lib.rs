//! Authentication and authorisation: who sends a request, and whether it may do what it requests. Brokers and
//! controllers use this for all requests. Knows neither what requests do nor how they are sent, except for
//! the headers of gRPC calls.
//!
//! | module | contents |
//! |---|---|
//! | `caller` | the sender of a request, and the functions that authorise it |
//! | `access` | the rules of one broker or controller, which follow its metadata |
//! | `listener_access` | what a listener asks of those who connect |
//! | [`grpc`] | the layer that names the caller of each gRPC call |
//! | `logins` | logins by SASL and by the header `authorization` |
//! | `sessions` | logins that outlast a request, and end when their user is deleted |
//! | `keys`, `source` | the keys that tokens are signed with, and where they are read |
//! | `unauthenticated` | a bound on connections that have not logged in |
//! | `quotas` | what clients use, and how long they have to wait |
//! | `throttled` | the clients that had to wait lately |
//! | `audit`, `series` | the audit log, and what it has only once |

mod access;
mod audit;
mod caller;
pub mod grpc;
mod keys;
mod listener_access;
mod logins;
mod quotas;
mod series;
mod sessions;
mod source;
#[cfg(test)]
mod testing;
mod throttled;
mod unauthenticated;

pub use access::{Access, AccessCounters, AccessSettings, ExplainedDecision};
pub use caller::{Caller, Resource, authorise, authorise_any_topic, may};
pub use keys::TokenSettings;
pub use listener_access::ListenerAccess;
pub use logins::AuthenticatedUser;
pub use sessions::Session;
pub use source::{InvalidKeySource, KeySource};
pub use throttled::ThrottledClient;
pub use unauthenticated::UnauthenticatedPermit;
pub use vltava_model::access::AclOperation as Operation;
