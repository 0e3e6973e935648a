//! The decisions of mirror control, as functions of the metadata and of what the source and the brokers have reported.
//! They make no request and read no clock.
//!
//! | module | decides |
//! |---|---|
//! | [`topics`] | which of the source's topics are created, updated, replaced or reported |
//! | [`pause`] | which topics a pause or a resumption changes |
//! | [`promotion`] | whether a promotion loses nothing, and how a failover opens a topic |
//! | [`demotion`] | which of a primary's topics are stopped for a reversal |
//! | [`resync`] | which topics follow the source again, and which are deleted for that |

pub mod demotion;
pub mod pause;
pub mod promotion;
pub mod resync;
#[cfg(test)]
pub mod testing;
pub mod topics;
