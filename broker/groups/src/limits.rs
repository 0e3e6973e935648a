//! The limits that a cluster's history can fill, and that then refuse or omit new entries. They share one pair
//! of gauges, one alert and one health warning. `docs/reference/limits.md` lists them.

use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::LimitUsage;

const LABELS: &[&str] = &["limit"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    pub used: usize,
    pub max: usize,
}

/// The texts of a [`LimitUsage`].
pub struct Limit {
    name: &'static str,
    entries: &'static str,
    pub remedy: &'static str,
}

pub const TRANSACTIONAL_IDS: Limit = Limit {
    name: "transactional-ids",
    entries: "transactional ids in one partition of __transaction_state",
    remedy: "raise `transactional.id.max.count` or lower `transactional.id.expiration.ms`, and restart the \
             brokers one at a time",
};

pub const SHARE_GROUPS: Limit = Limit {
    name: "share-groups",
    entries: "share groups in one partition of __consumer_offsets",
    remedy: "delete those that are not needed: `vltava groups delete GROUP`",
};

pub const DEAD_LETTER_SERIES: Limit = Limit {
    name: "dead-letter-series",
    entries: "monitored partitions of dead-letter topics",
    remedy: "remove the dead-letter topic from the configs of groups that have ended, with `vltava configs alter`",
};

pub const MIRROR_DELETED_TOPICS: Limit = Limit {
    name: "mirror-deleted-topics",
    entries: "deleted topics that one mirror excludes",
    remedy: "exclude them by a pattern with `vltava mirror alter`, or delete them at the source",
};

pub const ACLS: Limit = Limit {
    name: "acls",
    entries: "ACLs",
    remedy: "delete those that are not needed: see `vltava acls --help`",
};

pub const USERS: Limit = Limit {
    name: "users",
    entries: "users",
    remedy: "delete those that are not needed: see `vltava users --help`",
};

pub const QUOTAS: Limit = Limit {
    name: "quotas",
    entries: "quotas",
    remedy: "delete those that are not needed: `vltava quotas remove`",
};

impl Limit {
    pub fn with(&self, used: usize, max: usize) -> LimitUsage {
        LimitUsage {
            name: self.name.to_owned(),
            used: used as u64,
            max: max as u64,
            entries: self.entries.to_owned(),
            remedy: self.remedy.to_owned(),
        }
    }
}

pub fn samples(limits: &[LimitUsage]) -> [Sample; 2] {
    let gauges = |value: fn(&LimitUsage) -> u64| MetricValue::Gauges {
        labels: LABELS,
        values: limits.iter().map(|limit| (vec![limit.name.clone()], value(limit) as f64)).collect(),
    };
    [
        Sample {
            name: "vltava_limit_used_entries",
            help: "Entries that count towards a limit.",
            value: gauges(|limit| limit.used),
        },
        Sample {
            name: "vltava_limit_max_entries",
            help: "The number of entries at which new ones are refused or omitted.",
            value: gauges(|limit| limit.max),
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_has_a_series_in_both_gauges() {
        let series = |value: f64| MetricValue::Gauges {
            labels: LABELS,
            values: vec![(vec!["acls".to_owned()], value)],
        };
        assert_eq!(samples(&[ACLS.with(3, 10)]).map(|sample| sample.value), [series(3.0), series(10.0)]);
    }
}
