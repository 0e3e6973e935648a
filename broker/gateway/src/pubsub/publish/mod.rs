//! Publishing works in *rounds*. A round takes the requests that have arrived, and appends their records to all their
//! partitions at once. It has a producer epoch of its own, so sequence numbers start at 0 and nothing has to be
//! remembered about earlier rounds. A token names the epoch, so that another broker can repeat the round.
//!
//! | module | contents |
//! |---|---|
//! | [`stream`] | the rounds of a stream |
//! | [`publisher`] | checks requests, and runs a round |
//! | [`appender`] | retries one batch |
//! | [`batching`] | combines the records of several requests for one partition |
//! | [`outcome`] | the response to a request |
//! | [`partitioning`] | divides a request's records among the partitions |
//! | [`screening`] | finds invalid records before anything is stored |
//! | [`token`], [`producers`] | the producer epochs of requests with and without tokens |

mod appender;
mod batching;
mod outcome;
mod partitioning;
mod producers;
mod publisher;
mod screening;
mod stream;
mod token;

pub use producers::ProducerPool;
pub use publisher::Publisher;
pub use stream::serve_stream;
