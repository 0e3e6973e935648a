//! The daemons' logs: printed if `VLTAVA_SIM_LOG` is set, and otherwise not even formatted.

use std::fmt;

use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber, span};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::{clock, host};

/// Holds a `tracing` filter.
const VARIABLE: &str = "VLTAVA_SIM_LOG";

pub fn init() {
    match std::env::var(VARIABLE) {
        Ok(filter) => {
            let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
            subscriber.with_timer(SimTime).with_writer(std::io::stderr).init();
        }
        // Without a subscriber, every span of every library would be formatted for the crate `log`.
        Err(_) => tracing::subscriber::set_global_default(NullSubscriber).expect("no subscriber is set yet"),
    }
}

/// Prefixes lines with the simulated time and the machine.
struct SimTime;

impl FormatTime for SimTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:>9} {}", clock::now(), host::current())
    }
}

/// Disables every call site.
struct NullSubscriber;

impl Subscriber for NullSubscriber {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, _: &Metadata<'_>) -> bool {
        false
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
