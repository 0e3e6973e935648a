//! `vltava groups list`.

use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::{Admin, ClientError};
use vltava_model::ErrorCode;
use vltava_proto::v1::{DescribeGroupResponse, ListedGroup};

use super::describe::{CONCURRENCY, Group, lag_seconds};
use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows, or_dash};

/// The list is printed after this time, or half of `--timeout`, with the members and lags that are known by then.
const LAG_TIMEOUT: Duration = Duration::from_secs(10);

/// List consumer groups, with members and lag
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava groups list
  vltava groups list --output json | jq -r '.groups[] | select(.state == \"Empty\") | .group'

A group without members is Empty. The coordinator is the broker that manages the group. LAG is the number \
of uncommitted records and SECONDS is the age of the oldest; `-` means unknown. If a coordinator is \
unreachable, the list is incomplete and the exit code is 5.")]
pub struct ListArgs {}

#[derive(Serialize)]
struct Groups {
    groups: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    group: Group,
    member_count: Option<usize>,
    lag: Option<u64>,
    lag_seconds: Option<f64>,
}

impl From<ListedGroup> for Row {
    fn from(listed: ListedGroup) -> Self {
        Self { group: listed.into(), member_count: None, lag: None, lag_seconds: None }
    }
}

impl Row {
    async fn describe(&mut self, admin: &Admin) -> Result<(), ClientError> {
        let described = admin.describe_group(&self.group.group).await?;
        self.fill(&described);
        Ok(())
    }

    fn fill(&mut self, described: &DescribeGroupResponse) {
        self.member_count = Some(described.members.len());
        let committed = || described.partitions.iter().filter(|it| it.committed_offset.is_some());
        // A sum without the partitions that have no leader would look better than it is.
        self.lag = committed().map(|it| it.lag).sum();
        self.lag_seconds = self.lag.and(lag_seconds(&described.partitions));
    }
}

pub async fn run(context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let deadline =
        Instant::now() + context.timeout.map_or(LAG_TIMEOUT, |timeout| LAG_TIMEOUT.min(timeout / 2));
    let listed = admin.list_groups().await?;
    let mut groups: Vec<Row> = listed.groups.into_iter().map(Row::from).collect();
    if let Err(why) = describe_all(&admin, &mut groups, deadline).await {
        eprintln!("vltava: members and lag of some groups are not known: {why}");
    }
    output::print(context.format, &Groups { groups }, table)?;
    listed.error.map_or(Ok(()), |missing| Err(client::resource_error(&missing)))
}

/// Fills in as many rows as it can. The error is the first reason why one stays empty.
async fn describe_all(admin: &Admin, rows: &mut [Row], deadline: Instant) -> Result<(), String> {
    let mut results = stream::iter(rows).map(|row| row.describe(admin)).buffer_unordered(CONCURRENCY);
    let mut result = Ok(());
    let late = |_| "that takes too long; `vltava groups describe` waits for all".to_owned();
    while let Some(described) = tokio::time::timeout_at(deadline, results.next()).await.map_err(late)? {
        // The group was deleted meanwhile, or the user may only list it.
        let is_expected =
            |code| matches!(code, ErrorCode::GroupIdNotFound | ErrorCode::GroupAuthorizationFailed);
        if let Err(error) = described
            && !is_expected(error.code())
        {
            result = result.and(Err(error.to_string()));
        }
    }
    result
}

fn table(view: &Groups) -> String {
    let mut rows =
        Rows::new(&["group", "type", "state", "protocol", "coordinator", "members", "lag", "seconds"]);
    for Row { group, member_count, lag, lag_seconds } in &view.groups {
        rows.add([
            &group.group,
            &group.r#type,
            &group.state,
            &or_dash(Some(&group.protocol_type).filter(|protocol| !protocol.is_empty())),
            &group.coordinator.to_string(),
            &or_dash(*member_count),
            &or_dash(*lag),
            &or_dash(*lag_seconds),
        ]);
    }
    rows.render()
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{GroupMember, GroupPartition};

    use super::*;

    #[test]
    fn a_row_has_members_and_lag_where_they_are_known() {
        let row = |name: &str| {
            Row::from(ListedGroup {
                group_id: name.into(),
                r#type: "classic".into(),
                state: "Stable".into(),
                protocol_type: String::new(),
                coordinator_id: 2,
            })
        };
        let partition = |lag, lag_ms| GroupPartition {
            committed_offset: Some(1),
            lag,
            lag_ms,
            ..GroupPartition::default()
        };
        let described = |partitions| DescribeGroupResponse {
            members: vec![GroupMember::default()],
            partitions,
            ..DescribeGroupResponse::default()
        };
        let mut groups = vec![row("a"), row("b"), row("c")];
        groups[0].fill(&described(vec![partition(Some(30), Some(2_500)), partition(Some(5), Some(10))]));
        groups[1].fill(&described(vec![partition(Some(0), Some(0)), partition(None, None)]));
        let expected = "\
GROUP  TYPE     STATE   PROTOCOL  COORDINATOR  MEMBERS  LAG  SECONDS
a      classic  Stable  -         2            1        35   2.5
b      classic  Stable  -         2            1        -    -
c      classic  Stable  -         2            -        -    -
";
        assert_eq!(table(&Groups { groups }), expected);
    }
}
