//! The member of the pairs with streams groups. It must get a task for each partition, and commits the log ends.

use std::sync::{Arc, Mutex};

use serde_json::Value;
use tokio::time::sleep;
use vltava_history::combined::{Feature, Pair};
use vltava_load::Run;
use vltava_load::workload::combined::CombinedTopic;
use vltava_tests::fixtures::streams_member::StreamsMember;
use vltava_tests::{Cluster, cli, wait};

use super::{POLL_INTERVAL, TIMEOUT, topic_name};

pub struct PairStreamsGroup {
    servers: String,
    member: Arc<Mutex<StreamsMember>>,
}

impl PairStreamsGroup {
    pub fn for_pair(cluster: &Cluster, pair: Pair) -> Option<Self> {
        [pair.first, pair.second].contains(&Feature::StreamsGroup).then(|| {
            let topic = topic_name(pair);
            let member = StreamsMember::new(cluster, &format!("{topic}.streams"), "thread", &topic);
            Self { servers: cluster.servers(), member: Arc::new(Mutex::new(member)) }
        })
    }

    /// Works until the run is stopped, catches up once more, and leaves.
    pub async fn work(&self, run: &Run, topic: &CombinedTopic) {
        loop {
            let is_last = run.is_stopped();
            match self.retry(catch_up).await {
                Ok(()) => topic.note_streams_commit(),
                Err(problem) => return run.report(problem),
            }
            if is_last {
                return self
                    .retry(|member, _| member.leave())
                    .await
                    .unwrap_or_else(|problem| run.report(problem));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn check_standby(&self, standby: String) -> Result<(), String> {
        self.retry(move |member, primary| {
            let original = offsets(primary, &member.group, "committed_offset")?;
            let copy = offsets(&standby, &member.group, "committed_offset")?;
            if copy == original { Ok(()) } else { Err(format!("the standby has {copy:?}, not {original:?}")) }
        })
        .await
    }

    async fn retry(
        &self,
        action: impl Fn(&mut StreamsMember, &str) -> Result<(), String> + Send + 'static,
    ) -> Result<(), String> {
        let member = self.member.clone();
        let servers = self.servers.clone();
        let attempts = tokio::task::spawn_blocking(move || {
            let mut member = member.lock().expect("no attempt has panicked");
            wait::until(&member.group.clone(), TIMEOUT, || action(&mut member, &servers))
                .map_err(|it| it.to_string())
        });
        attempts.await.expect("the member does not panic")
    }
}

fn catch_up(member: &mut StreamsMember, servers: &str) -> Result<(), String> {
    member.heartbeat()?;
    let topic = describe(servers, "topics", &member.subtopology.source_topics[0])?;
    member.expect_tasks(topic["partitions"].as_array().ok_or("the topic has no partitions")?.len(), 0)?;
    let ends = offsets(servers, &member.group, "log_end_offset")?;
    ends.iter().zip(0..).try_for_each(|(end, partition)| member.commit(partition, *end))?;
    let committed = offsets(servers, &member.group, "committed_offset")?;
    let is_complete = committed == ends && ends.len() == member.active.len();
    if is_complete { Ok(()) } else { Err(format!("{committed:?} is committed, not {ends:?}")) }
}

fn describe(servers: &str, kind: &str, name: &str) -> Result<Value, String> {
    let output = cli::run(servers, &[kind, "describe", name, "--output", "json"], b"");
    if output.code == Some(0) { Ok(output.json()[kind][0].take()) } else { Err(output.err) }
}

fn offsets(servers: &str, group: &str, field: &str) -> Result<Vec<i64>, String> {
    let group = describe(servers, "groups", group)?;
    let partitions = group["partitions"].as_array().into_iter().flatten();
    partitions.map(|it| it[field].as_i64().ok_or_else(|| format!("{it} has no {field}"))).collect()
}
