//! The cluster's memory for subscribers that wait for records.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;
use vltava_client::Admin;
use vltava_proto::pubsub::PublishRequest;
use vltava_proto::v1::DescribeGroupResponse;

use super::subscribe::Subscriber;
use super::{TOPIC, TopicCluster, run_step};
use crate::cluster::TIMEOUT;
use crate::report::{Row, Target};
use crate::rows::Bench;
use crate::rows::memory::SETTLING_TIME;
use crate::{Fallible, topics};

const GROUP_SIZE: usize = 10;
const PARTITIONS_PER_MEMBER: usize = 3;
const GROUPS_JOINING_MAX: usize = 10;

pub fn memory(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "3 nodes; subscribers at one broker in groups of {GROUP_SIZE}, each with its own connection and \
         {PARTITIONS_PER_MEMBER} partitions, {SETTLING_TIME:?} after their last commit; the anonymous memory of all \
         nodes above that with one group"
    );
    // The usual soft limit of 1,024 open files is too low for the connections.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let nodes = TopicCluster::start(bench, (GROUP_SIZE * PARTITIONS_PER_MEMBER) as u32)?;
    let mut groups = IdleGroups { nodes, names: Vec::new(), members: JoinSet::new() };
    // The first group creates `__consumer_offsets`, which is not a cost of each subscriber.
    let baseline = groups.megabytes_with(bench, GROUP_SIZE)?;
    for count in [100, 1_000] {
        let added = groups.megabytes_with(bench, GROUP_SIZE + count)? - baseline;
        row.record(&format!("each of {count}"), "kB", Target::AtMost(200.0), added * 1e3 / count as f64);
    }
    Ok(())
}

struct IdleGroups {
    nodes: TopicCluster,
    names: Vec<String>,
    members: JoinSet<Fallible<Infallible>>,
}

impl IdleGroups {
    fn megabytes_with(&mut self, bench: &Bench, subscribers: usize) -> Fallible<f64> {
        let grown = self.grow_to(bench, subscribers);
        std::thread::sleep(SETTLING_TIME);
        // A member's error explains more than the timeout that it causes.
        if let Some(ended) = self.members.try_join_next() {
            ended??;
        }
        grown?;
        Ok(self.nodes.cluster.usage()?.iter().map(|usage| usage.anonymous_mb).sum())
    }

    /// Adds groups, and proves with a record in each partition that all members read.
    fn grow_to(&mut self, bench: &Bench, subscribers: usize) -> Fallible<()> {
        let _entered = bench.runtime.enter();
        while self.members.len() < subscribers {
            let name = format!("idle-{}", self.names.len());
            for _ in 0..GROUP_SIZE {
                let pubsub = self.nodes.connect_pubsub()?;
                let name = name.clone();
                self.members.spawn(async move {
                    let mut subscriber = Subscriber::join(pubsub, &name).await?;
                    loop {
                        subscriber.acknowledge_next().await?;
                    }
                });
            }
            self.names.push(name);
            // A thousand connections at once could overflow the listener's backlog.
            if self.names.len().is_multiple_of(GROUPS_JOINING_MAX) {
                self.wait_for(
                    bench,
                    &self.names[self.names.len() - GROUPS_JOINING_MAX..],
                    "balanced",
                    is_balanced,
                )?;
            }
        }
        self.wait_for(bench, &self.names, "balanced", is_balanced)?;
        let records = run_step(bench, async {
            let before: u64 = topics::end_offsets(&self.nodes.client, TOPIC).await?.values().sum();
            self.nodes.connect_pubsub()?.publish(PublishRequest::new(TOPIC, self.nodes.records())).await?;
            Ok(before + u64::from(self.nodes.partitions))
        })?;
        self.wait_for(bench, &self.names, "caught up", |group| {
            group.partitions.iter().filter_map(|partition| partition.committed_offset).sum::<u64>() == records
        })
    }

    fn wait_for(
        &self,
        bench: &Bench,
        groups: &[String],
        state: &str,
        is_ready: impl Fn(&DescribeGroupResponse) -> bool,
    ) -> Fallible<()> {
        let admin = Admin::new(self.nodes.client.clone());
        for name in groups {
            let deadline = Instant::now() + TIMEOUT;
            loop {
                match bench.runtime.block_on(admin.describe_group(name)) {
                    Ok(group) if is_ready(&group) => break,
                    last if Instant::now() > deadline => {
                        return Err(format!("{name} is not {state} after {TIMEOUT:?}: {last:?}").into());
                    }
                    // The group does not exist until its first member has joined.
                    _ => std::thread::sleep(Duration::from_millis(50)),
                }
            }
        }
        Ok(())
    }
}

fn is_balanced(group: &DescribeGroupResponse) -> bool {
    group.members.iter().map(|member| member.partitions.len()).eq([PARTITIONS_PER_MEMBER; GROUP_SIZE])
}
