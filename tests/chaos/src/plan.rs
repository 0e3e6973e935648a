//! The schedule of faults. It is drawn from the seed before the run begins, so that a run can be repeated.
//!
//! Times and kinds depend only on the seed; a fault's target also depends on the state of the cluster.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::faults::{FaultKind, KINDS};

#[derive(Clone, Copy)]
pub struct PlannedFault {
    /// Since the start of the load.
    pub at: Duration,
    pub kind: &'static FaultKind,
    pub duration: Duration,
    /// For the fault's own random choices.
    pub seed: u64,
}

#[derive(Clone, Debug)]
pub struct PlanOptions {
    pub seed: u64,
    /// How long faults are injected.
    pub span: Duration,
    /// The mean time from one fault to the next.
    pub every: Duration,
    /// If not empty, only these kinds.
    pub only: Vec<String>,
    /// On-demand kinds to include.
    pub also: Vec<String>,
    /// Whether the disks support faults.
    pub has_lossy_disks: bool,
}

/// Before the first fault.
const INITIAL_DELAY: Duration = Duration::from_secs(3);
/// The ranges for the length of a burst of faults and of the pause after it, in milliseconds.
const BURST_MS: (u64, u64) = (15_000, 50_000);
const PAUSE_MS: (u64, u64) = (3_000, 9_000);

impl PlanOptions {
    fn is_enabled(&self, kind: &FaultKind) -> bool {
        let is_named = |names: &[String]| names.iter().any(|name| name == kind.name);
        let is_possible = self.has_lossy_disks || !kind.needs_lossy_disk;
        let is_requested = if self.only.is_empty() {
            !kind.is_on_demand || is_named(&self.also)
        } else {
            is_named(&self.only)
        };
        is_possible && is_requested
    }

    pub fn kinds(&self) -> Vec<&'static FaultKind> {
        KINDS.iter().filter(|kind| self.is_enabled(kind)).collect()
    }
}

fn random_duration(range: (u64, u64), rng: &mut StdRng) -> Duration {
    Duration::from_millis(rng.random_range(range.0..=range.1))
}

/// Returns the faults in order of time; empty if no kind is enabled.
pub fn draw(options: &PlanOptions) -> Vec<PlannedFault> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    let kinds = options.kinds();
    let weights: u32 = kinds.iter().map(|kind| kind.weight).sum();
    let mut plan = Vec::new();
    if weights == 0 {
        return plan;
    }
    let mut at = INITIAL_DELAY;
    let mut pause_at = at + random_duration(BURST_MS, &mut rng);
    while at < options.span {
        let mut drawn = rng.random_range(0..weights);
        let kind = kinds.iter().find(|kind| match drawn.checked_sub(kind.weight) {
            Some(rest) => {
                drawn = rest;
                false
            }
            None => true,
        });
        if let Some(&kind) = kind {
            plan.push(PlannedFault {
                at,
                kind,
                duration: random_duration(kind.duration_ms, &mut rng),
                seed: rng.next_u64(),
            });
        }
        // Exponentially distributed gaps: some faults overlap, others are far apart.
        let gap = -f64::ln(1.0 - rng.random::<f64>());
        at += options.every.mul_f64(gap.min(4.0));
        if at > pause_at {
            at += random_duration(PAUSE_MS, &mut rng);
            pause_at = at + random_duration(BURST_MS, &mut rng);
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::ZONE_FAULTS;

    fn options(seed: u64) -> PlanOptions {
        PlanOptions {
            seed,
            span: Duration::from_secs(600),
            every: Duration::from_secs(3),
            only: Vec::new(),
            also: Vec::new(),
            has_lossy_disks: true,
        }
    }

    fn drawn_faults(options: &PlanOptions) -> Vec<(Duration, &'static str, Duration, u64)> {
        draw(options).iter().map(|s| (s.at, s.kind.name, s.duration, s.seed)).collect()
    }

    #[test]
    fn the_plan_depends_only_on_the_seed() {
        assert_eq!(drawn_faults(&options(7)), drawn_faults(&options(7)));
        assert_ne!(drawn_faults(&options(7)), drawn_faults(&options(8)));
    }

    #[test]
    fn ten_minutes_have_every_kind_but_those_on_demand() {
        let drawn = drawn_faults(&options(1));
        assert!((120..300).contains(&drawn.len()), "{} faults", drawn.len());
        for kind in KINDS {
            let is_drawn = drawn.iter().any(|(_, name, _, _)| *name == kind.name);
            assert_eq!(is_drawn, !kind.is_on_demand, "{}", kind.name);
        }
    }

    #[test]
    fn options_select_the_kinds() {
        let none_lossy = PlanOptions { has_lossy_disks: false, ..options(1) };
        assert!(draw(&none_lossy).iter().all(|fault| !fault.kind.needs_lossy_disk));
        let only = PlanOptions { only: vec!["kill".to_owned()], ..options(1) };
        assert!(draw(&only).iter().all(|fault| fault.kind.name == "kill"));
        let also = PlanOptions { also: vec!["bit-flip".to_owned()], ..options(1) };
        assert!(draw(&also).iter().any(|fault| fault.kind.name == "bit-flip"));
        let zones = PlanOptions { also: ZONE_FAULTS.map(str::to_owned).into(), ..options(1) };
        for name in ZONE_FAULTS {
            assert!(draw(&zones).iter().any(|fault| fault.kind.name == name), "{name}");
        }
    }
}
