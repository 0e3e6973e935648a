//! How large a partition's batches may grow when records wait for the batches in flight.
//!
//! Brokers deduplicate only the last five batches of a producer, so a long round trip needs larger batches rather
//! than more of them. A slow link or a quota causes a backlog too, and there a large batch would time out. So the
//! size follows what was acknowledged in time. Pure: the latency is an argument.

use std::time::Duration;

use super::options::ProducerOptions;

/// A batch is at most this many times as large as an acknowledged one.
const GROWTH_MAX: f64 = 4.0;

/// Batches shrink when their acknowledgement takes longer.
const TARGET_LATENCY: Duration = Duration::from_secs(2);

pub(super) struct BatchGrowth {
    bytes: usize,
    bytes_max: usize,
    target_latency: Duration,
}

impl BatchGrowth {
    pub(super) fn new(options: &ProducerOptions, max_batch_size: usize) -> Self {
        // The buffer must hold the batches in flight and the next one.
        let share = options.buffer_memory / options.max_in_flight.saturating_add(1);
        Self {
            bytes: 0,
            bytes_max: if max_batch_size > options.batch_size { max_batch_size.min(share) } else { 0 },
            target_latency: TARGET_LATENCY.min(options.request_timeout.min(options.delivery_timeout) / 4),
        }
    }

    /// Waiting batches are merged up to this size before compression.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records the acknowledgement of a batch with this size before compression.
    pub(super) fn record_ack(&mut self, bytes: usize, latency: Duration) {
        let factor = self.target_latency.div_duration_f64(latency).min(GROWTH_MAX);
        let affordable = ((bytes as f64 * factor) as usize).min(self.bytes_max);
        self.bytes = if factor >= 1.0 { self.bytes.max(affordable) } else { self.bytes.min(affordable) };
    }

    /// Starts over, since the next leader may be behind another link.
    pub(super) fn reset(&mut self) {
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;

    /// The batch size after ten rounds of five batches on a link with a round trip of 200 ms.
    fn settle(growth: &mut BatchGrowth, bytes_per_second: f64) -> usize {
        for _ in 0..10 {
            let bytes = growth.bytes().max(16 * KIB);
            growth.record_ack(bytes, Duration::from_secs_f64(0.2 + 5.0 * bytes as f64 / bytes_per_second));
        }
        growth.bytes()
    }

    #[test]
    fn batches_grow_on_a_long_link_and_shrink_on_a_slow_one() {
        let mut growth = BatchGrowth::new(&ProducerOptions::default(), 1024 * KIB);
        assert_eq!(settle(&mut growth, 1e8), 1024 * KIB);
        assert!(settle(&mut growth, 2e4) < 16 * KIB);
        assert!((300 * KIB..400 * KIB).contains(&settle(&mut growth, 1e6)));
    }

    #[test]
    fn batches_grow_within_the_buffer_and_only_if_allowed() {
        let options = ProducerOptions { buffer_memory: 600 * KIB, ..ProducerOptions::default() };
        assert_eq!(settle(&mut BatchGrowth::new(&options, 1024 * KIB), 1e8), 100 * KIB);
        assert_eq!(settle(&mut BatchGrowth::new(&options, options.batch_size), 1e8), 0);
    }
}
