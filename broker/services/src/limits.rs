//! The limits that a cluster's history can fill, and that then refuse or omit new entries. They share one pair
//! of gauges, one alert and one health warning. `docs/reference/limits.md` lists them.

use std::collections::BTreeMap;

use vltava_metadata::{AccessImage, Mirror};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::LimitUsage;

use crate::groups::lag::MAX_SERIES;
use crate::services::Services;

const LABELS: &[&str] = &["limit"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    pub used: usize,
    pub max: usize,
}

/// The texts of a [`LimitUsage`].
pub(crate) struct Limit {
    name: &'static str,
    entries: &'static str,
    pub remedy: &'static str,
}

pub(crate) const TRANSACTIONAL_IDS: Limit = Limit {
    name: "transactional-ids",
    entries: "transactional ids in one partition of __transaction_state",
    remedy: "raise `transactional.id.max.count` or lower `transactional.id.expiration.ms`, and restart the \
             brokers one at a time",
};

const SHARE_GROUPS: Limit = Limit {
    name: "share-groups",
    entries: "share groups in one partition of __consumer_offsets",
    remedy: "delete those that are not needed: `vltava groups delete GROUP`",
};

const DEAD_LETTER_SERIES: Limit = Limit {
    name: "dead-letter-series",
    entries: "monitored partitions of dead-letter topics",
    remedy: "remove the dead-letter topic from the configs of groups that have ended, with `vltava configs alter`",
};

const MIRROR_DELETED_TOPICS: Limit = Limit {
    name: "mirror-deleted-topics",
    entries: "deleted topics that one mirror excludes",
    remedy: "exclude them by a pattern with `vltava mirror alter`, or delete them at the source",
};

const ACLS: Limit = Limit {
    name: "acls",
    entries: "ACLs",
    remedy: "delete those that are not needed: see `vltava acls --help`",
};

const USERS: Limit = Limit {
    name: "users",
    entries: "users",
    remedy: "delete those that are not needed: see `vltava users --help`",
};

const QUOTAS: Limit = Limit {
    name: "quotas",
    entries: "quotas",
    remedy: "delete those that are not needed: `vltava quotas remove`",
};

impl Limit {
    fn with(&self, used: usize, max: usize) -> LimitUsage {
        LimitUsage {
            name: self.name.to_owned(),
            used: used as u64,
            max: max as u64,
            entries: self.entries.to_owned(),
            remedy: self.remedy.to_owned(),
        }
    }
}

/// The usage on this broker. That of transactional ids is missing while it coordinates none.
pub fn usage(services: &Services) -> Vec<LimitUsage> {
    let image = services.state.image();
    let access = image.access();
    let ids = services.transactions.open.load().ids;
    let share_groups = services.groups.lags.load().share_groups;
    let dead_letter_series: usize =
        services.groups.open_dead_letters.load().0.values().map(BTreeMap::len).sum();
    let deleted_topics = image.mirrors().iter().map(|mirror| mirror.deleted_topics.len()).max().unwrap_or(0);
    let mut limits = vec![
        TRANSACTIONAL_IDS.with(ids.used, ids.max),
        SHARE_GROUPS.with(share_groups, services.state.options.groups.settings.share.groups_max),
        DEAD_LETTER_SERIES.with(dead_letter_series, MAX_SERIES),
        MIRROR_DELETED_TOPICS.with(deleted_topics, Mirror::DELETED_TOPICS_MAX),
        ACLS.with(access.acl_count(), AccessImage::ENTRIES_MAX),
        USERS.with(access.user_count(), AccessImage::ENTRIES_MAX),
        QUOTAS.with(access.quota_count(), AccessImage::ENTRIES_MAX),
    ];
    limits.retain(|limit| limit.max > 0);
    limits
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
