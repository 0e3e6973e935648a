//! The registry of metrics behind `/metrics`: one for each node, so that several nodes in one process do not
//! mix their metrics.
//!
//! Knows no metric by name except those of the process. The help of a metric says what it counts, and in
//! which unit. Names begin with `vltava_` and end with the unit, or with `_total` for counters.

mod distribution;
mod process;
mod visibility;

use std::sync::{Arc, Mutex};

pub use distribution::{Distribution, DistributionSnapshot};
pub use visibility::{are_client_labels_visible, visible_series};
use vltava_model::locking::MutexExt;

/// A node's metrics. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    process: Arc<process::ProcessMetrics>,
    sources: Arc<Mutex<Vec<Source>>>,
}

/// The value of a metric that is counted elsewhere.
#[derive(Clone, PartialEq, Debug)]
pub struct Sample {
    pub name: &'static str,
    /// What it counts, and in which unit.
    pub help: &'static str,
    pub value: MetricValue,
}

/// The type and value of a metric.
#[derive(Clone, PartialEq, Debug)]
pub enum MetricValue {
    Counter(f64),
    /// Counters with labels.
    Counters {
        labels: &'static [&'static str],
        /// The labels' values, with the value for each combination.
        values: Vec<(Vec<String>, f64)>,
    },
    Gauge(f64),
    /// Gauges with labels.
    Gauges {
        labels: &'static [&'static str],
        /// The labels' values, with the value for each combination.
        values: Vec<(Vec<String>, f64)>,
    },
    Histogram(DistributionSnapshot),
}

impl MetricValue {
    fn kind(&self) -> &'static str {
        match self {
            Self::Counter(_) | Self::Counters { .. } => "counter",
            Self::Gauge(_) | Self::Gauges { .. } => "gauge",
            Self::Histogram(_) => "histogram",
        }
    }
}

impl Sample {
    pub fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self { name, help, value: MetricValue::Gauge(value) }
    }

    pub fn counter(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, value: MetricValue::Counter(value as f64) }
    }

    fn write(&self, page: &mut String) {
        let Self { name, help, value } = self;
        page.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {}\n", value.kind()));
        match value {
            MetricValue::Counter(value) | MetricValue::Gauge(value) => {
                page.push_str(&format!("{name} {value}\n"))
            }
            MetricValue::Counters { labels, values } | MetricValue::Gauges { labels, values } => {
                for (of, value) in values {
                    let labels: Vec<_> = labels
                        .iter()
                        .zip(of)
                        .map(|(name, of)| format!("{name}=\"{}\"", escaped(of)))
                        .collect();
                    page.push_str(&format!("{name}{{{}}} {value}\n", labels.join(",")));
                }
            }
            MetricValue::Histogram(DistributionSnapshot { within, count, sum }) => {
                for (bound, count) in within {
                    page.push_str(&format!("{name}_bucket{{le=\"{bound}\"}} {count}\n"));
                }
                page.push_str(&format!(
                    "{name}_bucket{{le=\"+Inf\"}} {count}\n{name}_sum {sum}\n{name}_count {count}\n"
                ));
            }
        }
    }
}

/// Escapes a label's value for Prometheus' text format.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Returns metrics when the page is requested.
struct Source(Box<dyn Fn() -> Vec<Sample> + Send + Sync>);

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Source")
    }
}

impl Metrics {
    /// A registry with only the metrics of the process.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds metrics that `source` returns whenever the page is requested. It has to be quick, and must not
    /// block.
    pub fn source(&self, source: impl Fn() -> Vec<Sample> + Send + Sync + 'static) {
        self.sources.locked().push(Source(Box::new(source)));
    }

    /// All metrics in Prometheus' text format.
    pub fn render(&self) -> String {
        let mut page = String::new();
        let of_process = self.process.samples();
        for sample in
            of_process.into_iter().chain(self.sources.locked().iter().flat_map(|source| (source.0)()))
        {
            sample.write(&mut page);
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_the_metrics_of_the_process_and_of_its_own_sources() {
        let metrics = Metrics::new();
        metrics.source(|| vec![Sample::gauge("vltava_queue", "Waiting.", 7.0)]);
        let page = metrics.clone().render();
        assert!(
            page.ends_with("# HELP vltava_queue Waiting.\n# TYPE vltava_queue gauge\nvltava_queue 7\n"),
            "{page}"
        );
        assert!(page.contains("# TYPE process_cpu_seconds_total counter\n"), "{page}");
        assert_eq!(page.lines().filter(|line| line.starts_with("process_")).count(), 7, "{page}");
        assert!(!Metrics::new().render().contains("vltava_"));
    }

    #[test]
    fn label_values_are_escaped() {
        let values = vec![(vec!["a\"b\\c\nd".to_owned(), "7".to_owned()], 3.0)];
        let labels = &["directory", "n"];
        let gauges = MetricValue::Gauges { labels, values: values.clone() };
        for (kind, value) in [("gauge", gauges), ("counter", MetricValue::Counters { labels, values })] {
            let mut page = String::new();
            Sample { name: "vltava_x", help: "X.", value }.write(&mut page);
            let expected = format!(" {kind}\nvltava_x{{directory=\"a\\\"b\\\\c\\nd\",n=\"7\"}} 3\n");
            assert!(page.ends_with(&expected), "{page}");
        }
    }
}
