//! Times, and the references by which events name clients, partitions and faults.

use std::fmt;
use std::time::Duration;

/// Nanoseconds since the start of the run, by the recording process's clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct At(u64);

impl At {
    pub const fn nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Saturates at 585 years.
    pub fn new(since_start: Duration) -> Self {
        Self(u64::try_from(since_start.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Nanoseconds since the start.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(Self::new(duration).0))
    }
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.0 / 1_000_000;
        write!(f, "{}.{:03}s", millis / 1000, millis % 1000)
    }
}

/// Defines a number that refers to an earlier declaration in the same history.
macro_rules! reference {
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub struct $name($inner);

        impl $name {
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }

            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

reference! {
    /// Unique for each run, so that records of an earlier run are recognised.
    RunId(u64), "{:016x}"
}
reference! {
    /// A client of this history.
    ClientRef(u32), "{}"
}
reference! {
    /// A partition of a topic (by id) of this history.
    PartitionRef(u32), "{}"
}
reference! {
    /// A fault of this history.
    FaultRef(u32), "{}"
}
