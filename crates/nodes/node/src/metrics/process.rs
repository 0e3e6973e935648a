//! Metrics of the process, by the names that Prometheus' client libraries share. Read from `/proc` on
//! request.

use std::fs;
use std::sync::Mutex;
use std::time::{SystemTime, UNIX_EPOCH};

use vltava_model::locking::MutexExt;

use super::{MetricValue, Sample};

/// Clock ticks per second in `/proc/self/stat`. The kernel's interface fixes it at 100 on all supported
/// platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// Keeps the last readings, because `/proc` cannot be read while the process is out of file descriptors.
#[derive(Debug, Default)]
pub(super) struct ProcessMetrics(Mutex<Readings>);

#[derive(Debug, Default)]
struct Readings {
    stat: Stat,
    open_files: usize,
    /// Computed once, because dashboards take any change for a restart.
    start_time: Option<f64>,
}

impl ProcessMetrics {
    pub(super) fn samples(&self) -> [Sample; 7] {
        let Readings { stat, open_files, start_time: started } = &mut *self.0.locked();
        if let Some(read) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(Stat::parse) {
            *started = started.or_else(|| start_time(read.started_after_boot));
            *stat = read;
        }
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            *open_files = files.count();
        }
        let max_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let max_files = max_files.map_or(f64::INFINITY, |limit| limit as f64);
        let resident_bytes = stat.resident_pages * rustix::param::page_size() as f64;
        [
            Sample {
                name: "process_cpu_seconds_total",
                help: "Seconds of CPU time used, user and system.",
                value: MetricValue::Counter(stat.cpu_seconds),
            },
            Sample::gauge("process_max_fds", "Maximum number of open file descriptors.", max_files),
            Sample::gauge("process_open_fds", "Open file descriptors.", *open_files as f64),
            Sample::gauge("process_resident_memory_bytes", "Bytes of memory in RAM.", resident_bytes),
            Sample::gauge(
                "process_start_time_seconds",
                "When the process started, in seconds since 1970.",
                started.unwrap_or_default(),
            ),
            Sample::gauge("process_threads", "Threads.", stat.threads),
            Sample::gauge("process_virtual_memory_bytes", "Bytes of address space.", stat.virtual_bytes),
        ]
    }
}

#[derive(PartialEq, Debug, Default)]
struct Stat {
    cpu_seconds: f64,
    threads: f64,
    started_after_boot: f64,
    virtual_bytes: f64,
    resident_pages: f64,
}

impl Stat {
    fn parse(line: &str) -> Option<Self> {
        // The second field is the program's name in parentheses, which may contain anything.
        let (_, fields) = line.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
        Some(Self {
            cpu_seconds: (field(14)? + field(15)?) / TICKS_PER_SECOND,
            threads: field(20)?,
            started_after_boot: field(22)? / TICKS_PER_SECOND,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

fn start_time(after_boot: f64) -> Option<f64> {
    let uptime: f64 = fs::read_to_string("/proc/uptime").ok()?.split_whitespace().next()?.parse().ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
    Some((now - uptime + after_boot).round())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_confuse() {
        let line = "42 (a) b (c)) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 7 0 1000 4096 3 99";
        let stat = Stat::parse(line).unwrap();
        let expected = Stat {
            cpu_seconds: 2.0,
            threads: 7.0,
            started_after_boot: 10.0,
            virtual_bytes: 4096.0,
            resident_pages: 3.0,
        };
        assert_eq!(stat, expected);
        assert_eq!(Stat::parse("nonsense"), None);
    }
}
