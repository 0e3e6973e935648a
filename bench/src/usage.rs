//! Resource usage of processes and of the machine, from `/proc`.

use std::fs;

use crate::Fallible;

/// The unit of times in `/proc/PID/stat`: `USER_HZ` is 100 on Linux.
const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// User and system time of all its threads, in seconds.
    pub cpu_seconds: f64,
    /// Resident memory now, in MB (10^6 bytes).
    pub rss_mb: f64,
    /// The most that it has been.
    pub peak_rss_mb: f64,
    /// The part of `rss_mb` that no file backs.
    pub anonymous_mb: f64,
}

/// Fails if the process is not running.
pub fn of(pid: u32) -> Fallible<Usage> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name, in parentheses, may contain anything: count fields from after it.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| -> Fallible<f64> {
        Ok(fields.get(index).ok_or("a field of stat is missing")?.parse::<f64>()?)
    };
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let megabytes = |name: &str| -> Fallible<f64> {
        let value = status.lines().find_map(|line| line.strip_prefix(name)).ok_or(format!("no {name}"))?;
        Ok(value.trim().trim_end_matches("kB").trim().parse::<f64>()? * 1024.0 / 1e6)
    };
    let cpu_seconds = (ticks(11)? + ticks(12)?) / TICKS_PER_SECOND;
    Ok(Usage {
        cpu_seconds,
        rss_mb: megabytes("VmRSS:")?,
        peak_rss_mb: megabytes("VmHWM:")?,
        anonymous_mb: megabytes("RssAnon:")?,
    })
}

/// The machine's load averages.
pub fn load_average() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().take(3).collect::<Vec<_>>().join(" ")
}
