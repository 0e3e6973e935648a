//! Estimates who writes and reads a topic now: by the timestamps of its records, its producers and
//! consumer groups.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::task::JoinSet;
use tokio::time::timeout;
use vltava_client::{Admin, Client, ClientError, Consumer, ConsumerOptions, StartAt};
use vltava_model::ErrorCode;
use vltava_proto::v1::{DescribeGroupResponse, TopicDescription};

use crate::output::grouped;
use crate::producers;
use crate::text::one_line;

/// Records and commits of this time count as use.
const RECENT: Duration = Duration::from_secs(600);

/// The limit for each kind of request, since the user waits for a question.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests for groups at the same time.
const CONCURRENCY: usize = 16;

/// Groups, and producers, that the text names.
const NAMES_MAX: usize = 10;

#[derive(Debug)]
pub struct Usage {
    topic: String,
    partitions: usize,
    /// `None` if a leader did not respond.
    records: Option<u64>,
    /// Records with a timestamp within [`RECENT`]; else the reason why that is unknown.
    recent_records: Result<u64, String>,
    /// Empty if the brokers do not say: the count of recent records still shows that somebody writes.
    producers: BTreeSet<String>,
    /// Groups that read the topic now, with the number of members that have partitions of it.
    readers: Vec<(String, usize)>,
}

pub struct Groups {
    groups: Vec<DescribeGroupResponse>,
    /// Why the list may be incomplete.
    missing: Option<String>,
}

impl Groups {
    pub async fn ask(admin: &Admin) -> Self {
        let mut found = Self { groups: Vec::new(), missing: None };
        let result = timeout(REQUEST_TIMEOUT, found.fill(admin)).await;
        match result {
            Ok(Ok(())) => {}
            Ok(Err(error)) => found.missing = Some(error.message().to_owned()),
            Err(_) => found.missing = Some("there are many groups, and not all were looked at".to_owned()),
        }
        found
    }

    async fn fill(&mut self, admin: &Admin) -> Result<(), ClientError> {
        let listed = admin.list_groups().await?;
        self.missing = listed.error.map(|error| error.message);
        let mut names: VecDeque<String> = listed.groups.into_iter().map(|group| group.group_id).collect();
        let mut requests: JoinSet<Result<DescribeGroupResponse, ClientError>> = JoinSet::new();
        loop {
            while requests.len() < CONCURRENCY
                && let Some(group) = names.pop_front()
            {
                let admin = admin.clone();
                requests.spawn(async move { admin.describe_group(&group).await });
            }
            match requests.join_next().await {
                Some(Ok(Ok(group))) => self.groups.push(group),
                // Deleted after it was listed.
                Some(Ok(Err(error))) if error.code() == ErrorCode::GroupIdNotFound => {}
                Some(Ok(Err(error))) => return Err(error),
                Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
                None => return Ok(()),
            }
        }
    }

    /// The groups that read a topic now or may come back to it, and whether each is a share group.
    pub fn of_topic(&self, topic: &str) -> impl Iterator<Item = (&str, bool)> {
        let reading =
            self.groups.iter().filter(move |group| group.partitions.iter().any(|at| at.topic == topic));
        reading
            .filter_map(|it| it.group.as_ref())
            .map(|group| (group.group_id.as_str(), group.r#type == "share"))
    }

    /// Why there may be more groups.
    pub fn missing(&self) -> Option<&str> {
        self.missing.as_deref()
    }

    /// The groups that read a topic, with the number of their members. A group without members counts if it
    /// has committed offsets since `since_ms`: its consumers assign partitions by hand.
    fn readers(&self, topic: &str, since_ms: i64) -> Vec<(String, usize)> {
        let reader = |group: &DescribeGroupResponse| {
            let reads = group.members.iter().filter(|it| it.partitions.iter().any(|of| of.topic == topic));
            let members = reads.count();
            let commits = group.partitions.iter().filter(|at| at.topic == topic);
            let has_committed =
                commits.filter_map(|at| at.committed_at_ms).any(|committed_ms| committed_ms >= since_ms);
            let name = group.group.as_ref().map(|group| group.group_id.clone()).unwrap_or_default();
            (members > 0 || has_committed).then_some((name, members))
        };
        let mut readers: Vec<_> = self.groups.iter().filter_map(reader).collect();
        readers.sort_unstable();
        readers
    }
}

impl Usage {
    pub async fn ask(client: &Client, admin: &Admin, topic: &TopicDescription, groups: &Groups) -> Self {
        let since_ms = milliseconds(SystemTime::now()).saturating_sub_unsigned(RECENT.as_millis() as u64);
        let size = |it: &vltava_proto::v1::PartitionDescription| {
            Some(it.high_watermark?.saturating_sub(it.log_start_offset?))
        };
        let recent_records = match timeout(REQUEST_TIMEOUT, count_recent(client, topic, since_ms)).await {
            Ok(recent) => recent.map_err(|error| error.message().to_owned()),
            Err(_) => Err("the leaders did not respond in time".to_owned()),
        };
        let producers = timeout(REQUEST_TIMEOUT, producers::names(admin, [&topic.name])).await;
        Self {
            producers: producers.ok().and_then(Result::ok).unwrap_or_default(),
            topic: topic.name.clone(),
            partitions: topic.partitions.len(),
            records: topic.partitions.iter().map(size).sum(),
            recent_records,
            readers: groups.readers(&topic.name, since_ms),
        }
    }

    pub fn text(&self, groups: &Groups) -> String {
        let minutes = RECENT.as_secs() / 60;
        let count = |count: u64, what: &str| {
            format!("{} {what}{}", grouped(count), if count == 1 { "" } else { "s" })
        };
        let records =
            self.records.map_or_else(|| "unknown size".to_owned(), |records| count(records, "record"));
        let mut written = match &self.recent_records {
            Ok(0) => format!("nothing in the last {minutes} minutes"),
            Ok(recent) => format!("{} in the last {minutes} minutes", count(*recent, "record")),
            Err(why) => format!("not known: {}", one_line(why)),
        };
        if !self.producers.is_empty() {
            let names: Vec<&str> = self.producers.iter().take(NAMES_MAX).map(String::as_str).collect();
            let more = if self.producers.len() > NAMES_MAX { " and others" } else { "" };
            written += &format!(", by {}{more}", names.join(", "));
        }
        let reader = |(name, members): &(String, usize)| match members {
            0 => one_line(name),
            members => format!("{} ({})", one_line(name), count(*members as u64, "member")),
        };
        let mut readers: Vec<String> = self.readers.iter().take(NAMES_MAX).map(reader).collect();
        if let Some(more) = self.readers.len().checked_sub(NAMES_MAX).filter(|more| *more > 0) {
            readers.push(format!("{more} groups more"));
        }
        readers.extend(groups.missing.as_ref().map(|why| format!("maybe others ({})", one_line(why))));
        let readers = if readers.is_empty() { "no consumer group".to_owned() } else { readers.join(", ") };
        format!(
            "{}: {}, {records}\n  written now: {written}\n  read now by: {readers}\n",
            one_line(&self.topic),
            count(self.partitions as u64, "partition"),
        )
    }
}

/// The number of records with a timestamp since then.
async fn count_recent(client: &Client, topic: &TopicDescription, since_ms: i64) -> Result<u64, ClientError> {
    let mut consumer = Consumer::new(client.clone(), ConsumerOptions::default());
    consumer.assign_topic(&topic.name, StartAt::Timestamp(since_ms)).await?;
    let recent = |it: &vltava_proto::v1::PartitionDescription| {
        let first = consumer.position(&topic.name, it.metadata.as_ref()?.partition)?;
        Some(it.high_watermark?.saturating_sub(first.get()))
    };
    Ok(topic.partitions.iter().filter_map(recent).sum())
}

fn milliseconds(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{GroupMember, GroupPartition, ListedGroup, NamedPartition};

    use super::*;

    fn group(name: &str, members: &[&str], committed: &[(&str, i64)]) -> DescribeGroupResponse {
        let member = |topic: &&str| GroupMember {
            partitions: vec![NamedPartition { topic: (*topic).to_owned(), partition: 0 }],
            ..GroupMember::default()
        };
        let commit = |(topic, at_ms): &(&str, i64)| GroupPartition {
            topic: (*topic).to_owned(),
            committed_at_ms: Some(*at_ms),
            ..GroupPartition::default()
        };
        DescribeGroupResponse {
            group: Some(ListedGroup { group_id: name.to_owned(), ..ListedGroup::default() }),
            members: members.iter().map(member).collect(),
            partitions: committed.iter().map(commit).collect(),
            ..DescribeGroupResponse::default()
        }
    }

    #[test]
    fn writers_and_readers_are_shown() {
        let groups = vec![
            group("billing", &["orders", "orders", "other"], &[("orders", 5)]),
            group("by-hand", &[], &[("orders", 1000)]),
            group("long-gone", &[], &[("orders", 999)]),
            group("elsewhere", &["other"], &[("other", 1000)]),
        ];
        let mut groups = Groups { groups, missing: None };
        let readers = groups.readers("orders", 1000);
        assert_eq!(readers, [("billing".to_owned(), 2), ("by-hand".to_owned(), 0)]);
        let mut usage = Usage {
            topic: "orders".to_owned(),
            partitions: 12,
            records: Some(48_112),
            recent_records: Ok(1),
            producers: ["client shop at 10.0.0.7".to_owned()].into(),
            readers,
        };
        assert_eq!(
            usage.text(&groups),
            "orders: 12 partitions, 48,112 records\n  written now: 1 record in the last 10 minutes, by client shop at \
             10.0.0.7\n  read now by: billing (2 members), by-hand\n"
        );
        usage =
            Usage { records: None, recent_records: Err("no leader".to_owned()), readers: vec![], ..usage };
        let text = usage.text(&groups);
        assert!(text.contains("unknown size") && text.contains("not known: no leader"), "{text}");
        assert!(text.ends_with("read now by: no consumer group\n"), "{text}");
        groups.missing = Some("not allowed".to_owned());
        assert!(usage.text(&groups).ends_with("read now by: maybe others (not allowed)\n"));
    }
}
