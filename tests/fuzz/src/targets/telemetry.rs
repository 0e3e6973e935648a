//! The metrics that a client pushes. The `batch` target covers their codecs.
//!
//! Input: OTLP `MetricsData`.

use vltava_telemetry::otlp;

pub(super) fn run(input: &[u8]) {
    if let Ok(series) = otlp::decode(0, input, 1 << 20, &|_| true) {
        assert!(series.iter().all(|it| it.value.is_finite()));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![otlp::encode_gauge("lag", &[("topic", "orders"), ("partition", "0")], 1.5).repeat(2)]
}
