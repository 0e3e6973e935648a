//! A subscriber is a member of a consumer group that this broker runs for a client.
//!
//! | module | contents |
//! |---|---|
//! | [`subscriber`] | one stream: connects the client, the coordinator and the readers |
//! | [`ledger`] | decides what may be delivered, committed and released, without I/O |
//! | [`window`] | how much is sent ahead, also when acknowledgements stop |
//! | [`pace`] | the size of the window, from the latency of deliveries |
//! | [`notices`] | what a subscriber is told about its partitions |
//! | [`skips`] | records that are not delivered: their warning, notice or error |
//! | [`delivery`] | the size and the memory of a response |
//! | [`membership`] | the stream to the group's coordinator |
//! | [`prefetch`] | the records that are read but not yet delivered |
//! | [`reader`] | reads one partition through leader changes |
//! | [`settings`] | the options of a join, and the broker's limits |

mod delivery;
mod ledger;
mod membership;
mod notices;
mod pace;
mod prefetch;
mod reader;
mod settings;
mod skips;
mod subscriber;
mod window;

pub use delivery::Delivery;
pub use settings::SubscriberLimits;
pub use subscriber::Subscriber;
