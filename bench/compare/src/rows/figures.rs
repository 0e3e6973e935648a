//! The figures that several rows of the catalog share.

use super::{Figure, Target};

pub const fn figure(what: &'static str, unit: &'static str, target: Target) -> Figure {
    Figure { what, unit, target, is_published: true }
}

pub const fn unpublished(what: &'static str, unit: &'static str, target: Target) -> Figure {
    Figure { what, unit, target, is_published: false }
}

pub const BACKLOG_FIGURES: &[Figure] = &[
    figure("throughput", "MB/s", Target::RatioAtLeast(0.9)),
    figure("CPU", "CPU-s/GB", Target::RatioAtMost(1.5)),
];

pub const CACHE_FIGURES: &[Figure] = &[
    figure("lag that is served from the cache", "MB", Target::Unset),
    figure("part of it left during a move and scrubbing", "", Target::AtLeast(0.9)),
    figure("CPU", "CPU-s/GB", Target::Unset),
    figure("throughput", "MB/s", Target::Unset),
];

/// The figures of a client with TLS, compared with the same client without.
pub const TLS_FIGURES: &[Figure] = &[
    figure("throughput relative to plaintext", "", Target::AtLeast(0.5)),
    figure("throughput", "MB/s", Target::RatioAtLeast(1.0)),
    unpublished("throughput with plaintext", "MB/s", Target::Unset),
    figure("CPU", "CPU-s/GB", Target::Unset),
];

pub const SHARE_RATE_FIGURES: &[Figure] = &[
    figure("throughput", "records/s", Target::RatioAtLeast(2.0)),
    figure("CPU", "CPU-s/million", Target::RatioAtMost(0.5)),
];

pub const SHARE_WORK_FIGURES: &[Figure] = &[
    figure("utilization with batches of 1", "", Target::AtLeast(0.9)),
    figure("utilization with batches of 500", "", Target::AtLeast(0.9)),
];

pub const fn background_figures(p99_ratio: f64) -> [Figure; 5] {
    [
        figure("p99 relative to idle", "", Target::Unset),
        figure("p99 when idle", "ms", Target::Unset),
        figure("p99", "ms", Target::RatioAtMost(p99_ratio)),
        figure("p90 relative to idle", "", Target::Unset),
        figure("duration", "s", Target::RatioAtMost(2.0)),
    ]
}

pub const MIX_FIGURES: &[Figure] = &[
    figure("CPU", "CPU-s/GB", Target::RatioAtMost(0.5)),
    unpublished("end-to-end p50", "ms", Target::Unset),
    unpublished("end-to-end p99", "ms", Target::Unset),
    figure("memory per broker", "MB", Target::RatioAtMost(0.25)),
    // The reader is paced, so this only shows whether a system keeps up.
    unpublished("time to catch up", "s", Target::Unset),
];

pub const GRPC_FIGURES: &[Figure] = &[
    figure("throughput relative to the Kafka listener", "", Target::AtLeast(0.9)),
    figure("throughput", "MB/s", Target::Unset),
    unpublished("throughput of the Kafka listener", "MB/s", Target::Unset),
    figure("CPU", "CPU-s/GB", Target::Unset),
    figure("CPU with the Kafka listener", "CPU-s/GB", Target::Unset),
];

pub const fn mirror_backlog_figures(speedup: f64) -> [Figure; 5] {
    [
        figure("throughput", "MB/s", Target::RatioAtLeast(speedup)),
        figure("CPU", "CPU-s/GB", Target::RatioAtMost(0.5)),
        figure("throughput relative to direct producers", "", Target::AtLeast(0.8)),
        figure("CPU relative to direct producers", "", Target::AtMost(1.2)),
        figure("MirrorMaker's memory", "MB", Target::Unset),
    ]
}

pub const LIGHT_FIGURES: &[Figure] = &[
    figure("p50", "ms", Target::Unset),
    figure("p99", "ms", Target::RatioAtMost(1.0)),
    figure("CPU", "% of a core", Target::Unset),
];

pub const fn gap_figures(seconds: f64) -> [Figure; 1] {
    [figure("longest time without an acknowledgement", "s", Target::AtMost(seconds))]
}

/// A ratio with a target, followed by its numerator and its denominator.
pub const fn ratio_figures(
    measured: &'static str,
    reference: &'static str,
    unit: &'static str,
    target: Target,
) -> [Figure; 3] {
    [
        figure("ratio of the next two", "", target),
        figure(measured, unit, Target::Unset),
        figure(reference, unit, Target::Unset),
    ]
}

pub const fn overload_figures(quiet_p99: Target, quiet_p99_seconds: Target) -> [Figure; 8] {
    [
        figure("offered load relative to the peak throughput", "", Target::AtLeast(2.0)),
        figure("throughput", "MB/s", Target::Unset),
        figure("throughput relative to the peak", "", Target::AtLeast(0.9)),
        figure("p99 of a quiet producer", "ms", quiet_p99),
        unpublished("p99 relative to 1 s", "", quiet_p99_seconds),
        figure("ISR changes", "", Target::AtMost(0.0)),
        figure("elections", "", Target::AtMost(0.0)),
        figure("duplicates", "records", Target::AtMost(0.0)),
    ]
}

pub const CONTROLLER_GAP_FIGURES: &[Figure] = &[
    figure("if its own disk is slow", "s", Target::AtMost(10.0)),
    figure("if all disks are", "s", Target::AtMost(10.0)),
];
