//! Decides whether a system has levelled off under a load.

use crate::load::CpuTime;
use crate::report::spread;
use crate::rows::Figure;

/// The share of its CPU time that a warm JVM may spend compiling. It never stops entirely.
const JIT_SHARE_MAX: f64 = 0.05;
/// CPU time is counted in ticks of 10 ms, so the share of a few ticks means nothing.
const JIT_SECONDS_IGNORED: f64 = 0.03;
/// A steady improvement by more than this factor is a trend rather than noise.
const IMPROVEMENT_MAX: f64 = 1.1;

/// One run of a load.
#[derive(Clone, Debug)]
pub struct Round {
    pub figures: Vec<f64>,
    pub cpu: CpuTime,
}

/// The median share of the CPU time that went to JIT compilation.
pub fn jit_share(rounds: &[Round]) -> f64 {
    let share = |cpu: CpuTime| if cpu.jit <= JIT_SECONDS_IGNORED { 0.0 } else { cpu.jit / cpu.total };
    spread(rounds.iter().map(|round| share(round.cpu))).map_or(0.0, |(median, ..)| median)
}

pub fn is_compiling(rounds: &[Round]) -> bool {
    jit_share(rounds) > JIT_SHARE_MAX
}

/// The last `count` rounds, or all if there are fewer.
pub fn last(rounds: &[Round], count: usize) -> &[Round] {
    &rounds[rounds.len().saturating_sub(count)..]
}

/// Why the last `counted` rounds are not those of a warm system, or `None` if they are.
pub fn objection(figures: &[Figure], rounds: &[Round], counted: usize) -> Option<String> {
    if is_compiling(last(rounds, counted)) {
        let percent = 100.0 * jit_share(last(rounds, counted));
        return Some(format!("JIT compilation took {percent:.0}% of its CPU time"));
    }
    // A row without a throughput is judged by its first absolute figure, which is a latency or a cost.
    let at = figures.iter().position(Figure::is_rate);
    let at = at.or_else(|| figures.iter().position(|figure| !figure.unit.is_empty()))?;
    let speed =
        |round: &Round| if figures[at].is_rate() { round.figures[at] } else { round.figures[at].recip() };
    let speeds: Vec<f64> = last(rounds, counted.max(2)).iter().map(speed).collect();
    let gain = speeds.last()? / speeds.first()?;
    (speeds.is_sorted() && gain > IMPROVEMENT_MAX)
        .then(|| format!("'{}' was still improving, by {:.0}%", figures[at].what, 100.0 * (gain - 1.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::Target;

    fn judge(unit: &'static str, values: &[f64], jit: f64, counted: usize) -> Option<String> {
        let round = |value: &f64| Round { figures: vec![*value], cpu: CpuTime { total: 10.0, jit } };
        let rounds: Vec<_> = values.iter().map(round).collect();
        objection(&[Figure { what: "x", unit, target: Target::Unset, is_published: true }], &rounds, counted)
    }

    #[test]
    fn a_busy_compiler_is_not_warm_even_at_a_constant_rate() {
        assert_eq!(judge("MB/s", &[7.0; 4], 3.0, 3).unwrap(), "JIT compilation took 30% of its CPU time");
        assert_eq!(judge("MB/s", &[7.0; 4], 0.4, 3), None);
    }

    #[test]
    fn a_rising_rate_or_a_falling_latency_is_not_warm() {
        assert!(judge("MB/s", &[100.0, 107.0, 114.0], 0.0, 3).is_some());
        assert!(judge("ms", &[3.0, 2.0, 1.0], 0.0, 3).is_some());
        assert!(judge("MB/s", &[50.0, 100.0], 0.0, 1).is_some());
    }

    #[test]
    fn noise_and_uncounted_rounds_are_no_trend() {
        assert_eq!(judge("MB/s", &[100.0, 130.0, 115.0], 0.0, 3), None);
        assert_eq!(judge("MB/s", &[10.0, 100.0, 101.0, 102.0], 0.0, 3), None);
    }
}
