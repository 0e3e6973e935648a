//! Consumer groups with their lag, and the partitions and members of one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::Serialize;
use tokio::task::JoinSet;
use vltava_client::{Admin, ClientError};
use vltava_health::overview::{Rates, Trend, reason_text};
use vltava_health::permissions::{Decision, Resource};
use vltava_model::access::AclOperation;
use vltava_model::access::acl::ANY;
use vltava_proto::v1::{DescribeGroupResponse, GroupMember, GroupPartition, LagReason, ListedGroup};

use crate::list::{Cell, Columns, Page, count, page};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// Requests to coordinators at the same time.
const CONCURRENCY: usize = 16;

/// Groups whose lag is requested: each takes a request.
const DESCRIBED_MAX: usize = 5_000;

#[derive(Debug)]
pub struct Groups {
    groups: Vec<Group>,
    incomplete: Option<String>,
}

#[derive(Serialize, Clone, PartialEq, Debug)]
pub struct Group {
    group: String,
    r#type: String,
    state: String,
    coordinator: u32,
    /// `None` while the coordinator does not respond.
    members: Option<usize>,
    #[serde(flatten)]
    lag: Lag,
    /// The reason for the lag in the partition with the oldest uncommitted record.
    lag_reason: Option<&'static str>,
    /// Where its lag goes, such as `caught up in 4 minutes`; `None` if it keeps up, or that is not known.
    trend: Option<String>,
    #[serde(skip)]
    lag_by_topic: BTreeMap<String, Lag>,
}

/// The records that the group has not committed, and the age of the oldest one.
#[derive(Serialize, Clone, Copy, Default, PartialEq, Debug)]
struct Lag {
    lag: Option<u64>,
    lag_ms: Option<u64>,
}

const GROUPS: Columns<Group> = &[
    ("group", |group| Cell::Text(&group.group)),
    ("state", |group| Cell::Text(&group.state)),
    ("type", |group| Cell::Text(&group.r#type)),
    ("coordinator", |group| Cell::Number(Some(group.coordinator.into()))),
    ("members", |group| Cell::Number(group.members.map(|members| members as u64))),
    ("lag", |group| Cell::Number(group.lag.lag)),
    ("lag_ms", |group| Cell::Number(group.lag.lag_ms)),
    ("lag_reason", |group| Cell::Text(group.lag_reason.unwrap_or_default())),
];

#[derive(Serialize, PartialEq, Debug)]
pub struct GroupDetails {
    #[serde(flatten)]
    group: Group,
    /// The assignment strategy, such as `range`.
    protocol: String,
    /// Of a share group, while members fetch.
    queue: Option<QueueTotals>,
}

/// Over all partitions of a share group.
#[derive(Serialize, Default, PartialEq, Debug)]
struct QueueTotals {
    in_progress: u64,
    delayed: u64,
    given_up: u64,
    attempts: u64,
    rejections: u64,
    expiries: u64,
    /// The first partition that waits for a key, with the record that has it.
    blocked: Option<String>,
}

impl QueueTotals {
    fn of(partitions: &[GroupPartition]) -> Option<Self> {
        let mut totals = None;
        for (at, status) in partitions.iter().filter_map(|at| Some((at, at.queue.as_ref()?))) {
            let totals: &mut Self = totals.get_or_insert_default();
            totals.in_progress += status.in_progress;
            totals.delayed += status.delayed;
            totals.given_up += status.given_up;
            totals.attempts += status.attempts;
            totals.rejections += status.rejections;
            totals.expiries += status.expiries;
            if let (None, Some(offset)) = (&totals.blocked, status.blocking_offset) {
                let key =
                    status.blocking_key.as_ref().map(|key| format!(", key {}", String::from_utf8_lossy(key)));
                totals.blocked = Some(format!(
                    "offset {offset} of {}-{}{}",
                    at.topic,
                    at.partition,
                    key.unwrap_or_default()
                ));
            }
        }
        totals
    }
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Partition {
    topic: String,
    partition: u32,
    committed_offset: Option<u64>,
    log_end_offset: Option<u64>,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    lag_reason: Option<&'static str>,
    /// The member that the partition is assigned to.
    member: Option<String>,
}

const PARTITIONS: Columns<Partition> = &[
    ("topic", |at| Cell::Topic(&at.topic)),
    ("partition", |at| Cell::Number(Some(at.partition.into()))),
    ("committed_offset", |at| Cell::Number(at.committed_offset)),
    ("log_end_offset", |at| Cell::Number(at.log_end_offset)),
    ("lag", |at| Cell::Number(at.lag)),
    ("lag_ms", |at| Cell::Number(at.lag_ms)),
    ("lag_reason", |at| Cell::Text(at.lag_reason.unwrap_or_default())),
    ("member", |at| Cell::Text(at.member.as_deref().unwrap_or_default())),
];

#[derive(Serialize, PartialEq, Debug)]
pub struct Member {
    member: String,
    instance: Option<String>,
    client: String,
    host: String,
    partition_count: usize,
}

const MEMBERS: Columns<Member> = &[
    ("client", |member| Cell::Text(&member.client)),
    ("host", |member| Cell::Text(&member.host)),
    ("member", |member| Cell::Text(&member.member)),
    ("instance", |member| Cell::Text(member.instance.as_deref().unwrap_or_default())),
    ("partition_count", |member| count(member.partition_count)),
];

/// `/api/groups`; with `topic=`, the groups of that topic with their lag there.
pub async fn list(ApiRequest { session, query }: ApiRequest) -> Result<Json<Page<Group>>, ApiError> {
    let (found, rates) = tokio::join!(session.groups(), session.rates());
    let found = found?;
    let reads = |group: &Group| match query.get("topic") {
        Some(topic) => Some(Group { lag: *group.lag_by_topic.get(topic)?, ..group.clone() }),
        None => Some(group.clone()),
    };
    let groups = found.groups.iter().filter_map(reads).collect();
    let mut page = page(groups, GROUPS, &query)?.with_incomplete(found.incomplete.clone());
    page.rows.iter_mut().for_each(|group| group.add_trend(rates.as_deref()));
    Ok(Json(page.with_hidden(&session, Resource::Group(ANY)).await?))
}

/// `/api/group?name=`.
pub async fn partitions(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Partition, GroupDetails>>, ApiError> {
    let found = find(&session, query.required("name")?).await?;
    let partitions = partition_rows(&found);
    Ok(Json(page(partitions, PARTITIONS, &query)?.with_about(details(&session, found).await)))
}

/// `/api/members?name=`.
pub async fn members(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Member, GroupDetails>>, ApiError> {
    let found = find(&session, query.required("name")?).await?;
    let members = found.members.iter().cloned().map(Member::from).collect();
    Ok(Json(page(members, MEMBERS, &query)?.with_about(details(&session, found).await)))
}

async fn find(session: &BrowserSession, group: &str) -> Result<DescribeGroupResponse, ApiError> {
    session.require(AclOperation::Describe, Resource::Group(group)).await?;
    Ok(session.admin.describe_group(group).await?)
}

async fn details(session: &Arc<BrowserSession>, found: DescribeGroupResponse) -> GroupDetails {
    let mut details = GroupDetails::from(found);
    details.group.add_trend(session.rates().await.as_deref());
    details
}

impl Group {
    fn add_trend(&mut self, rates: Option<&Rates>) {
        let progress = rates.and_then(|rates| rates.groups.get(&self.group));
        let behind = progress.filter(|progress| !matches!(progress.trend, Trend::KeepsUp | Trend::Unknown));
        self.trend = behind.map(|progress| progress.trend_text.clone());
    }
}

impl Groups {
    /// The groups that read a topic, or have committed offsets of it.
    pub fn of_topic(&self, topic: &str) -> BTreeSet<String> {
        let readers = self.groups.iter().filter(|group| group.lag_by_topic.contains_key(topic));
        readers.map(|group| group.group.clone()).collect()
    }

    pub fn is_share_group(&self, name: &str) -> bool {
        let place = self.groups.binary_search_by(|group| group.group.as_str().cmp(name));
        place.is_ok_and(|place| self.groups[place].r#type == "share")
    }

    /// Lists all groups, and asks each one's coordinator for its lag.
    pub async fn ask(admin: &Admin) -> Result<Self, ClientError> {
        let listed = admin.list_groups().await?;
        let mut groups: BTreeMap<String, Group> =
            listed.groups.into_iter().map(|listed| (listed.group_id.clone(), Group::from(listed))).collect();
        let mut names: VecDeque<String> = groups.keys().take(DESCRIBED_MAX).cloned().collect();
        let mut requests = JoinSet::new();
        loop {
            while requests.len() < CONCURRENCY
                && let Some(name) = names.pop_front()
            {
                let admin = admin.clone();
                requests.spawn(async move {
                    // Who may alter the cluster gets all groups listed, but not described.
                    match Decision::ask(&admin, AclOperation::Describe, Resource::Group(&name))
                        .await?
                        .is_allowed
                    {
                        true => admin.describe_group(&name).await.map(Ok),
                        false => Ok(Err(name)),
                    }
                });
            }
            match requests.join_next().await {
                Some(Ok(Ok(Err(hidden)))) => _ = groups.remove(&hidden),
                Some(Ok(Ok(Ok(described)))) => {
                    let described = Group::from(described);
                    groups.insert(described.group.clone(), described);
                }
                // The group was deleted, or its coordinator is unavailable: it stays in the list without its
                // lag.
                Some(Ok(Err(error))) => tracing::debug!(%error, "the lag of a group is unknown"),
                Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
                None => break,
            }
        }
        let many = (groups.len() > DESCRIBED_MAX).then(|| {
            format!("There are {} groups. Lag is shown only for the first {DESCRIBED_MAX}.", groups.len())
        });
        let missing = listed.error.map(|error| format!("Some groups are missing: {}", error.message));
        Ok(Self { groups: groups.into_values().collect(), incomplete: missing.or(many) })
    }
}

impl From<ListedGroup> for Group {
    fn from(listed: ListedGroup) -> Self {
        Self {
            group: listed.group_id,
            r#type: listed.r#type,
            state: listed.state,
            coordinator: listed.coordinator_id,
            members: None,
            lag: Lag::default(),
            lag_reason: None,
            trend: None,
            lag_by_topic: BTreeMap::new(),
        }
    }
}

impl From<DescribeGroupResponse> for Group {
    fn from(found: DescribeGroupResponse) -> Self {
        let mut by_topic: BTreeMap<String, Vec<&GroupPartition>> = BTreeMap::new();
        for at in &found.partitions {
            by_topic.entry(at.topic.clone()).or_default().push(at);
        }
        let lag_by_topic =
            by_topic.into_iter().map(|(topic, all)| (topic, Lag::default().plus(all))).collect();
        let lag = Lag { lag: Some(0), lag_ms: Some(0) }.plus(&found.partitions);
        let has_reason = |at: &&GroupPartition| at.lag_reason() != LagReason::None;
        let oldest = found.partitions.iter().filter(has_reason).max_by_key(|at| at.lag_ms);
        let lag_reason = oldest.and_then(|at| reason_text(at.lag_reason()));
        let members = Some(found.members.len());
        Self { members, lag, lag_reason, lag_by_topic, ..found.group.unwrap_or_default().into() }
    }
}

impl Lag {
    /// The age is the largest known one, but unknown rather than 0 if some records are of unknown age.
    fn plus<'a>(mut self, partitions: impl IntoIterator<Item = &'a GroupPartition>) -> Self {
        let mut has_unknown_age = false;
        for at in partitions {
            // A sum without the partitions that have no leader would look better than it is.
            if at.committed_offset.is_some() && at.lag.is_none() {
                return Self::default();
            }
            self.lag = at.lag.map(|lag| lag + self.lag.unwrap_or(0)).or(self.lag);
            self.lag_ms = self.lag_ms.max(at.lag_ms);
            has_unknown_age |= at.lag > Some(0) && at.lag_ms.is_none();
        }
        Self { lag_ms: self.lag_ms.filter(|age_ms| *age_ms > 0 || !has_unknown_age), ..self }
    }
}

impl From<DescribeGroupResponse> for GroupDetails {
    fn from(found: DescribeGroupResponse) -> Self {
        Self {
            protocol: found.protocol.clone(),
            queue: QueueTotals::of(&found.partitions),
            group: found.into(),
        }
    }
}

impl From<GroupMember> for Member {
    fn from(member: GroupMember) -> Self {
        Self {
            member: member.member_id,
            instance: member.instance_id,
            client: member.client_id,
            host: member.client_host,
            partition_count: member.partitions.len(),
        }
    }
}

fn partition_rows(found: &DescribeGroupResponse) -> Vec<Partition> {
    let mut owners = BTreeMap::new();
    for member in &found.members {
        owners.extend(member.partitions.iter().map(|at| ((&*at.topic, at.partition), &member.member_id)));
    }
    let partition = |at: &GroupPartition| Partition {
        topic: at.topic.clone(),
        partition: at.partition,
        committed_offset: at.committed_offset,
        log_end_offset: at.log_end_offset,
        lag: at.lag,
        lag_ms: at.lag_ms,
        lag_reason: reason_text(at.lag_reason()),
        member: owners.get(&(&*at.topic, at.partition)).map(|member| (*member).clone()),
    };
    found.partitions.iter().map(partition).collect()
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::NamedPartition;

    use super::*;

    fn found() -> DescribeGroupResponse {
        let partition = |topic: &str, partition, lag, lag_ms| GroupPartition {
            topic: topic.into(),
            partition,
            lag,
            lag_ms,
            ..GroupPartition::default()
        };
        let owned = NamedPartition { topic: "orders".into(), partition: 1 };
        DescribeGroupResponse {
            group: Some(ListedGroup { group_id: "billing".into(), ..ListedGroup::default() }),
            protocol: "range".into(),
            not_ready_reason: None,
            members: vec![GroupMember {
                member_id: "app-1".into(),
                partitions: vec![owned],
                ..GroupMember::default()
            }],
            partitions: vec![
                partition("audit", 0, Some(3), Some(9_000)),
                GroupPartition {
                    lag_reason: LagReason::Throttled.into(),
                    ..partition("orders", 0, Some(30), Some(2_500))
                },
                partition("orders", 1, Some(5), None),
                partition("silent", 0, None, None),
            ],
        }
    }

    #[test]
    fn an_unknown_lag_time_is_not_zero() {
        let mut found = found();
        found.partitions[0].lag_ms = Some(0);
        found.partitions[1].lag_ms = Some(0);
        let group = Group::from(found);
        assert_eq!(group.lag.lag_ms, None);
        assert_eq!(group.lag_by_topic["orders"].lag_ms, None);
        assert_eq!(group.lag_by_topic["audit"].lag_ms, Some(0));
    }

    #[test]
    fn the_lag_is_unknown_while_a_partition_with_a_commit_has_no_leader() {
        let mut found = found();
        found.partitions[2].committed_offset = Some(4);
        found.partitions[2].lag = None;
        let group = Group::from(found);
        assert_eq!([group.lag, group.lag_by_topic["orders"]], [Lag::default(); 2]);
        assert_eq!(group.lag_by_topic["audit"].lag, Some(3));
    }

    #[test]
    fn a_groups_lag_is_that_of_all_its_partitions() {
        let group = Group::from(found());
        let lag = |lag, lag_ms| Lag { lag, lag_ms };
        assert_eq!((group.members, group.lag), (Some(1), lag(Some(38), Some(9_000))));
        assert_eq!(group.lag_by_topic["orders"], lag(Some(35), Some(2_500)));
        assert_eq!(group.lag_by_topic["silent"], lag(None, None));
        assert_eq!(group.lag_reason, Some("throttled"));
        assert_eq!(serde_json::to_value(&group).unwrap()["lag_ms"], 9_000);
    }

    #[test]
    fn partitions_name_the_member_that_reads_them() {
        let members: Vec<_> = partition_rows(&found()).into_iter().map(|at| at.member).collect();
        assert_eq!(members, [None, None, Some("app-1".to_owned()), None]);
    }
}
