//! Authentication and authorisation: who sends a request, and whether it may do what it requests. Brokers and
//! controllers use this for all requests. Knows neither what requests do nor how they are sent, except for
//! the headers of gRPC calls.
//!
//! | module | contents |
//! |---|---|
//! | `caller` | the sender of a request, and the functions that authorise it |
//! | `access` | the rules of one broker or controller, which follow its metadata |
//! | `listener_access` | the login mechanisms and access rules of one listener |
//! | [`grpc`] | the layer that identifies the caller of each gRPC call |
//! | `http` | identifies the caller of an HTTP request by the same rules |
//! | `logins` | logins by SASL and by the header `authorization` |
//! | `configured_users` | the users in a node's config file |
//! | `sessions` | logins that outlast a request: when they end, and when they need fresh credentials |
//! | `password_uses` | the stored passwords that are in use, and how long each stays valid |
//! | `issuer`, `source`, `stored_keys` | the keys that verify tokens, where they are read from, and their copy on disk |
//! | `groups` | the groups of a caller with a token |
//! | `check_turns` | the order in which addresses have their passwords checked |
//! | `quotas` | quota usage and throttle times |
//! | `throttled` | recently throttled clients |
//! | `audit`, `series` | the audit log, and the deduplication of repeated changes |

mod access;
mod audit;
mod caller;
mod check_turns;
mod configured_users;
mod groups;
pub mod grpc;
mod http;
mod issuer;
mod listener_access;
mod logins;
mod password_uses;
mod quotas;
mod series;
mod sessions;
mod source;
mod stored_keys;
#[cfg(test)]
mod testing;
mod throttled;

pub use access::{Access, AccessCounters, AccessSettings, ExplainedDecision};
pub use audit::log_automatic_change;
pub use caller::{Caller, Resource, authorise, authorise_any_topic, may};
pub use check_turns::client_network;
pub use configured_users::ConfiguredUsers;
pub use groups::TokenGroups;
pub use http::HttpLoginError;
pub use issuer::{Issuer, KeyStatus, TokenSettings};
pub use listener_access::ListenerAccess;
pub use logins::AuthenticatedUser;
pub use sessions::{Session, SessionEnd};
pub use source::{InvalidKeySource, KeySource};
pub use throttled::ThrottledClient;
pub use vltava_model::access::AclOperation as Operation;
