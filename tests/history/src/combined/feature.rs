//! The features that tests combine on one topic, and their pairs.

use std::collections::BTreeSet;
use std::fmt;

macro_rules! features {
    ($($variant:ident $name:literal)*) => {
        /// A config of a topic or its share group, a way to write or read it, or an administrator's operation on it.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Feature {
            $($variant,)*
        }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name in reports and in the manual.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

features! {
    Transactions "transactions"
    Compaction "compaction"
    Retention "retention"
    Tiering "tiered storage"
    ShareGroup "share groups"
    KeyOrder "key order"
    TimeToLive "time to live"
    Schedules "scheduled delivery"
    Redrive "redrive"
    AddedPartitions "added partitions"
    ConfigChanges "config changes"
    OffsetReset "offset reset"
    Undelete "undelete"
    FollowerReads "follower reads"
    SchemaValidation "schema id validation"
    Mirroring "mirroring"
    PubSub "publish and subscribe"
    StreamsGroup "streams groups"
    SelfHealing "self-healing"
}

pub type Features = BTreeSet<Feature>;

impl Feature {
    pub const fn needs_share_group(self) -> bool {
        matches!(self, Self::KeyOrder | Self::TimeToLive | Self::Redrive | Self::OffsetReset)
    }
}

/// Two features, in the order of [`Feature::ALL`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Pair {
    pub first: Feature,
    pub second: Feature,
}

impl Pair {
    pub fn new(one: Feature, other: Feature) -> Self {
        Self { first: one.min(other), second: one.max(other) }
    }

    pub fn all() -> BTreeSet<Self> {
        Self::among(&Feature::ALL.iter().copied().collect())
    }

    pub fn among(features: &Features) -> BTreeSet<Self> {
        let mut pairs = BTreeSet::new();
        for &first in features {
            pairs.extend(features.range(first..).skip(1).map(|&second| Self { first, second }));
        }
        pairs
    }
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} + {}", self.first.name(), self.second.name())
    }
}
