//! Streams of random numbers from one seed, one for each purpose: drawing more from one does not change the
//! others.

use rand::rngs::StdRng;
pub use vltava_load::random_stream as stream;

pub type Random = StdRng;
