//! Streams of random numbers from one seed, one for each purpose: drawing more from one does not change the
//! others.

use rand::RngExt;
use rand::rngs::StdRng;
pub use vltava_load::random_stream as stream;

pub type Random = StdRng;

pub fn pick<T: Copy>(random: &mut Random, values: &[T]) -> T {
    values[random.random_range(0..values.len())]
}
