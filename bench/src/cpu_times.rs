//! The machine's CPU times during a row. A figure says little if the hypervisor stole a third of the time.

use std::fmt;
use std::fs;

/// CPU times since boot, in ticks, from the first line of `/proc/stat` (see `proc_stat(5)`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CpuTimes {
    busy: u64,
    idle: u64,
    iowait: u64,
    steal: u64,
}

impl CpuTimes {
    /// All zero if `/proc/stat` can't be read.
    pub fn now() -> Self {
        Self::parse(&fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    fn parse(stat: &str) -> Self {
        let line = stat.lines().next().unwrap_or_default();
        let ticks: Vec<u64> = line.split_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
        match ticks[..] {
            [user, nice, system, idle, iowait, interrupts, soft, steal, ..] => {
                Self { busy: user + nice + system + interrupts + soft, idle, iowait, steal }
            }
            _ => Self::default(),
        }
    }

    pub fn since(self, then: Self) -> Self {
        Self {
            busy: self.busy.saturating_sub(then.busy),
            idle: self.idle.saturating_sub(then.idle),
            iowait: self.iowait.saturating_sub(then.iowait),
            steal: self.steal.saturating_sub(then.steal),
        }
    }
}

impl fmt::Display for CpuTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = (self.busy + self.idle + self.iowait + self.steal).max(1);
        let share = |part: u64| 100 * part / all;
        write!(
            f,
            "the processors worked {} % of the time, waited for a disk {} %, and were kept from it by the machine's host {} %",
            share(self.busy),
            share(self.iowait),
            share(self.steal)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_cover_the_interval_between_two_samples() {
        let then = CpuTimes::parse("cpu  1000 0 500 9000 300 5 5 70 0 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n");
        let now = CpuTimes::parse("cpu  1020 1 517 9010 320 6 6 100 0 0\n");
        let text = now.since(then).to_string();
        assert!(
            text.contains("worked 40 %") && text.contains("disk 20 %") && text.contains("host 30 %"),
            "{text}"
        );
    }

    #[test]
    fn missing_statistics_count_as_zero() {
        assert_eq!(CpuTimes::parse(""), CpuTimes::default());
        assert_eq!(CpuTimes::parse("cpu what"), CpuTimes::default());
        assert!(CpuTimes::default().to_string().contains("worked 0 %"));
    }
}
