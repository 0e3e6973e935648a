//! `vltava groups describe`.

use std::collections::{BTreeMap, VecDeque};

use clap::Args;
use serde::Serialize;
use tokio::task::JoinSet;
use vltava_client::ClientError;
use vltava_model::ErrorCode;
use vltava_proto::v1::{
    DescribeGroupResponse, GroupMember, GroupPartition, LagReason, ListedGroup, NamedPartition,
};

use super::queue_view::{self, QueueView};
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows, grouped, or_dash, seconds};
use crate::text::one_line;

/// Requests at the same time.
pub const CONCURRENCY: usize = 16;

/// Show consumer groups: members, committed offsets, lag
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava groups describe                      all groups
  vltava groups describe billing audit
  vltava groups describe billing --output json | jq '.groups[0].lag_seconds'

COMMITTED is the next offset that the group will read. LAG is the number of uncommitted records, and \
SECONDS is the age of the first one by its timestamp. A group's totals are the sum of LAG and the maximum \
of SECONDS. REASON explains the lag if the cause is known: no members, an open transaction that blocks \
read_committed consumers, a quota, or a member that is not fetching because it is paused or busy.

For a share group, COMMITTED is the first unfinished record and LAG is the number of unfinished records. \
While members are fetching, a second table splits them into WAITING (of which DELAYED are in retry \
backoff), IN PROGRESS, and GIVEN UP (waiting to be dead-lettered). ATTEMPTS and REJECTIONS are counted \
since the current leader began serving the group.")]
pub struct DescribeArgs {
    /// Groups to describe [default: all]
    groups: Vec<String>,
}

#[derive(Serialize)]
struct Groups {
    groups: Vec<GroupDescription>,
}

#[derive(Serialize)]
struct GroupDescription {
    #[serde(flatten)]
    group: Group,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_ready_reason: Option<String>,
    /// The assignment strategy; empty before the first assignment.
    protocol: String,
    /// The sum of the known lags.
    lag: u64,
    lag_seconds: Option<f64>,
    partitions: Vec<Partition>,
    members: Vec<Member>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
    committed_offset: Option<u64>,
    log_start_offset: Option<u64>,
    log_end_offset: Option<u64>,
    /// `None` without a committed offset, or if the leader did not respond.
    lag: Option<u64>,
    /// `None` also when the record has no timestamp.
    lag_seconds: Option<f64>,
    /// Why the group does not read on; `None` if no reason is known.
    lag_reason: Option<&'static str>,
    /// The member that the partition is assigned to.
    member: Option<String>,
    /// Of a share group, while members fetch.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<QueueView>,
}

#[derive(Serialize)]
struct Member {
    member: String,
    instance: Option<String>,
    client: String,
    host: String,
    partitions: PartitionsByTopic,
    /// What it must still give up before a rebalance can end.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    revoking: PartitionsByTopic,
}

type PartitionsByTopic = BTreeMap<String, Vec<u32>>;

#[derive(Serialize)]
pub struct Group {
    pub group: String,
    pub r#type: String,
    pub state: String,
    pub protocol_type: String,
    pub coordinator: u32,
}

impl From<ListedGroup> for Group {
    fn from(listed: ListedGroup) -> Self {
        Self {
            group: listed.group_id,
            r#type: listed.r#type,
            state: listed.state,
            protocol_type: listed.protocol_type,
            coordinator: listed.coordinator_id,
        }
    }
}

pub async fn run(args: DescribeArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let mut errors = FirstError::default();
    let mut names = VecDeque::from(args.groups);
    let all = names.is_empty();
    if all {
        let listed = admin.list_groups().await?;
        names.extend(listed.groups.into_iter().map(|group| group.group_id));
        if let Some(missing) = &listed.error {
            errors.add(client::resource_error(missing));
        }
    }
    let mut groups = BTreeMap::new();
    let mut requests: JoinSet<(usize, Result<DescribeGroupResponse, ClientError>)> = JoinSet::new();
    for place in 0.. {
        if requests.len() >= CONCURRENCY || names.is_empty() {
            match requests.join_next().await {
                Some(Ok((place, Ok(described)))) => {
                    _ = groups.insert(place, GroupDescription::from(described))
                }
                // Deleted after it was listed.
                Some(Ok((_, Err(error)))) if all && error.code() == ErrorCode::GroupIdNotFound => {}
                Some(Ok((_, Err(error)))) => errors.add(error.into()),
                Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
                None => break,
            }
        }
        if let Some(group) = names.pop_front() {
            let admin = admin.clone();
            requests.spawn(async move { (place, admin.describe_group(&group).await) });
        }
    }
    output::print(context.format, &Groups { groups: groups.into_values().collect() }, |view| {
        view.groups.iter().map(block).collect::<Vec<_>>().join("\n")
    })?;
    errors.into_result()
}

impl From<DescribeGroupResponse> for GroupDescription {
    fn from(described: DescribeGroupResponse) -> Self {
        let mut owners = BTreeMap::new();
        for member in &described.members {
            let owned = member.partitions.iter();
            owners.extend(owned.map(|owned| ((&*owned.topic, owned.partition), &*member.member_id)));
        }
        let partition = |at: &GroupPartition| Partition {
            topic: at.topic.clone(),
            partition: at.partition,
            committed_offset: at.committed_offset,
            log_start_offset: at.log_start_offset,
            log_end_offset: at.log_end_offset,
            lag: at.lag,
            lag_seconds: at.lag_ms.map(seconds),
            lag_reason: lag_reason(at.lag_reason()),
            member: owners.get(&(&*at.topic, at.partition)).map(|member| (*member).to_owned()),
            queue: QueueView::of(at),
        };
        Self {
            lag: described.partitions.iter().filter_map(|partition| partition.lag).sum(),
            lag_seconds: lag_seconds(&described.partitions),
            partitions: described.partitions.iter().map(partition).collect(),
            members: described.members.into_iter().map(Member::from).collect(),
            protocol: described.protocol,
            not_ready_reason: described.not_ready_reason,
            group: described.group.unwrap_or_default().into(),
        }
    }
}

/// The largest known age of a group's unread records; `None` rather than 0 if it has some of unknown age.
pub fn lag_seconds(partitions: &[GroupPartition]) -> Option<f64> {
    let oldest_ms = partitions.iter().filter_map(|partition| partition.lag_ms).max().unwrap_or(0);
    let has_unknown =
        partitions.iter().any(|partition| partition.lag > Some(0) && partition.lag_ms.is_none());
    (oldest_ms > 0 || !has_unknown).then(|| seconds(oldest_ms))
}

const fn lag_reason(reason: LagReason) -> Option<&'static str> {
    match reason {
        LagReason::None => None,
        LagReason::NoMembers => Some("no-members"),
        LagReason::OpenTransaction => Some("open-transaction"),
        LagReason::Throttled => Some("throttled"),
        LagReason::NotFetched => Some("not-fetched"),
        LagReason::Overdue => Some("overdue-delivery"),
        LagReason::Skipped => Some("skipped-records"),
    }
}

fn by_topic(all: Vec<NamedPartition>) -> PartitionsByTopic {
    let mut partitions = PartitionsByTopic::new();
    for NamedPartition { topic, partition } in all {
        partitions.entry(topic).or_default().push(partition);
    }
    partitions
}

fn partition_list(partitions: &PartitionsByTopic) -> String {
    let topics =
        partitions.iter().map(|(topic, numbers)| format!("{}:{}", one_line(topic), output::numbers(numbers)));
    topics.collect::<Vec<_>>().join(" ")
}

impl From<GroupMember> for Member {
    fn from(member: GroupMember) -> Self {
        Self {
            member: member.member_id,
            instance: member.instance_id,
            client: member.client_id,
            host: member.client_host,
            partitions: by_topic(member.partitions),
            revoking: by_topic(member.revoking),
        }
    }
}

/// The command's table output for one group.
pub fn group_text(described: DescribeGroupResponse) -> String {
    block(&described.into())
}

fn block(group: &GroupDescription) -> String {
    let GroupDescription { group: Group { group: name, r#type, state, protocol_type, coordinator }, .. } =
        group;
    let protocol = match protocol_type.is_empty() {
        true => "-".to_owned(),
        false => one_line(protocol_type),
    };
    let mut text = format!(
        "Group: {}  Type: {type}  State: {state}  Protocol: {protocol}  Assignor: {}  Coordinator: {coordinator}  Members: {}  Lag: {} \
         records, {} s\n",
        one_line(name),
        or_dash(Some(one_line(&group.protocol)).filter(|protocol| !protocol.is_empty())),
        group.members.len(),
        grouped(group.lag),
        or_dash(group.lag_seconds),
    );
    if let Some(reason) = &group.not_ready_reason {
        text.push_str(&format!("  Not ready: {}\n", one_line(reason)));
    }
    for member in group.members.iter().filter(|member| !member.revoking.is_empty()) {
        let (member, partitions) = (one_line(&member.member), partition_list(&member.revoking));
        text.push_str(&format!("  The rebalance waits for member {member} to give up {partitions}\n"));
    }
    if !group.partitions.is_empty() {
        let headings = ["topic", "partition", "committed", "log end", "lag", "seconds", "reason", "member"];
        let mut rows = Rows::new(&headings);
        for at in &group.partitions {
            rows.add([
                at.topic.clone(),
                at.partition.to_string(),
                or_dash(at.committed_offset),
                or_dash(at.log_end_offset),
                or_dash(at.lag),
                or_dash(at.lag_seconds),
                or_dash(at.lag_reason),
                or_dash(at.member.as_deref().map(one_line)),
            ]);
        }
        text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
    }
    let queues =
        group.partitions.iter().filter_map(|at| Some((&*at.topic, at.partition, at.queue.as_ref()?)));
    text.extend(queue_view::text(&queues.collect::<Vec<_>>()).lines().map(|line| format!("  {line}\n")));
    for at in &group.partitions {
        if let (Some(committed), Some(start)) = (at.committed_offset, at.log_start_offset)
            && committed < start
        {
            text.push_str(&format!(
                "  {}-{}: records {committed} to {} were deleted before the group committed them\n",
                at.topic,
                at.partition,
                start - 1
            ));
        }
    }
    if !group.members.is_empty() {
        let mut rows = Rows::new(&["member", "instance", "client", "host", "partitions"]);
        for member in &group.members {
            let owned = partition_list(&member.partitions);
            rows.add([
                one_line(&member.member),
                or_dash(member.instance.as_deref().map(one_line)),
                one_line(&member.client),
                one_line(&member.host),
                or_dash(Some(owned).filter(|owned| !owned.is_empty())),
            ]);
        }
        text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
    }
    text
}

#[cfg(test)]
mod tests {

    use super::*;

    fn described() -> GroupDescription {
        let partition = |partition, committed_offset, lag, lag_ms| GroupPartition {
            topic: "orders".into(),
            partition,
            committed_offset,
            log_start_offset: Some(5),
            log_end_offset: Some(40),
            lag,
            lag_ms,
            ..GroupPartition::default()
        };
        let owned = |partition| NamedPartition { topic: "orders".into(), partition };
        let member = GroupMember {
            member_id: "app-1".into(),
            client_id: "app\n".into(),
            client_host: "/10.0.0.1".into(),
            partitions: vec![owned(0), owned(2)],
            ..GroupMember::default()
        };
        let group = ListedGroup {
            group_id: "billing".into(),
            r#type: "classic".into(),
            state: "Stable".into(),
            protocol_type: "consumer".into(),
            coordinator_id: 2,
        };
        let partitions = vec![
            partition(0, Some(10), Some(30), Some(2_500)),
            GroupPartition {
                lag_reason: LagReason::OpenTransaction.into(),
                ..partition(1, Some(3), Some(35), Some(9_000))
            },
            partition(2, None, None, None),
        ];
        let described = DescribeGroupResponse {
            group: Some(group),
            protocol: "range".into(),
            not_ready_reason: None,
            members: vec![member],
            partitions,
        };
        described.into()
    }

    #[test]
    fn an_unknown_age_is_not_reported_as_zero() {
        let partition = |lag, lag_ms| GroupPartition { lag: Some(lag), lag_ms, ..GroupPartition::default() };
        assert_eq!(lag_seconds(&[partition(0, Some(0))]), Some(0.0));
        assert_eq!(lag_seconds(&[partition(0, Some(0)), partition(5, None)]), None);
        assert_eq!(lag_seconds(&[partition(1, Some(2_000)), partition(5, None)]), Some(2.0));
    }

    #[test]
    fn json_has_the_documented_shape() {
        let json = serde_json::to_value(described()).unwrap();
        assert_eq!((&json["group"], &json["coordinator"]), (&"billing".into(), &2.into()));
        assert_eq!((&json["lag"], &json["lag_seconds"]), (&65.into(), &9.0.into()));
        let first = serde_json::json!({
            "topic": "orders", "partition": 0, "committed_offset": 10, "log_start_offset": 5, "log_end_offset": 40,
            "lag": 30, "lag_seconds": 2.5, "lag_reason": null, "member": "app-1",
        });
        assert_eq!(json["partitions"][0], first);
        let member = serde_json::json!({
            "member": "app-1", "instance": null, "client": "app\n", "host": "/10.0.0.1", "partitions": {"orders": [0, 2]},
        });
        assert_eq!(json["members"][0], member);
    }

    #[test]
    fn a_rebalance_names_the_member_that_it_waits_for() {
        let mut group = described();
        group.members[0].revoking.insert("orders".into(), vec![1]);
        assert!(block(&group).contains("\n  The rebalance waits for member app-1 to give up orders:1\n"));
    }

    #[test]
    fn the_table_has_partitions_and_members() {
        let text = block(&described());
        let expected = "\
Group: billing  Type: classic  State: Stable  Protocol: consumer  Assignor: range  Coordinator: 2  Members: 1  Lag: 65 records, 9 s
  TOPIC   PARTITION  COMMITTED  LOG END  LAG  SECONDS  REASON            MEMBER
  orders  0          10         40       30   2.5      -                 app-1
  orders  1          3          40       35   9        open-transaction  -
  orders  2          -          40       -    -        -                 app-1
  orders-1: records 3 to 4 were deleted before the group committed them
  MEMBER  INSTANCE  CLIENT  HOST       PARTITIONS
  app-1   -         app\\n   /10.0.0.1  orders:0,2
";
        assert_eq!(text, expected);
    }
}
