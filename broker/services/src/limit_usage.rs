//! Collects the usage of the [limits](vltava_broker_groups::limits) from the metadata and the coordinators.

use std::collections::BTreeMap;

use vltava_broker_groups::groups::lag::MAX_SERIES;
use vltava_broker_groups::limits::{
    ACLS, DEAD_LETTER_SERIES, MIRROR_DELETED_TOPICS, QUOTAS, SHARE_GROUPS, TRANSACTIONAL_IDS, USERS,
};
use vltava_metadata::{AccessImage, Mirror};
use vltava_proto::v1::LimitUsage;

use crate::services::Services;

/// The usage on this broker. That of transactional ids is missing while it coordinates none.
pub fn collect(services: &Services) -> Vec<LimitUsage> {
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
