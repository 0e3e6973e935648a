//! A subscriber is a member of a consumer group that this broker runs for a client.
//!
//! | module | contents |
//! |---|---|
//! | [`subscriber`] | one stream: connects the client, the coordinator and the readers |
//! | [`ledger`] | decides what may be delivered, committed and released, without I/O |
//! | [`delivery`] | the size and the memory of a response |
//! | [`membership`] | the stream to the group's coordinator |
//! | [`prefetch`] | the records that are read but not yet delivered |
//! | [`reader`] | reads one partition through leader changes |
//! | [`settings`] | the options of a join, and the broker's limits |

mod delivery;
mod ledger;
mod membership;
mod prefetch;
mod reader;
mod settings;
mod subscriber;

pub use delivery::Delivery;
pub use settings::SubscriberLimits;
pub use subscriber::Subscriber;
