//! The members of a group in a Java process of their own (`java/Members.java`), since the crate `rdkafka` has
//! no share consumer.

use std::io::{BufRead, BufReader, Write};
use std::ops::RangeInclusive;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Instant;

use crate::Fallible;
use crate::systems::Cluster;
use crate::topics::{Topic, configure_group};

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/java/Members.java");

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    Share,
    /// A consumer group that reads its topic over and over.
    Ordinary,
    /// A consumer group that reads each record once.
    Following,
}

/// What the members of a group do.
pub struct Workload {
    pub group_type: GroupType,
    pub members: u32,
    /// How long a member of a share group sleeps for a record.
    pub work_ms: RangeInclusive<u32>,
    /// Records a second that the same process produces, and times until they are delivered.
    pub produced: u32,
}

impl Workload {
    /// Members that only read.
    pub const fn of(group_type: GroupType, members: u32) -> Self {
        Self { group_type, members, work_ms: 0..=0, produced: 0 }
    }
}

/// What the members have done so far. A record that is delivered again counts once.
#[derive(Clone, Copy)]
pub struct Count {
    pub at: Instant,
    pub records: u64,
    pub work_ms: u64,
    /// The p50 and p99 from producer to member since the last count, in milliseconds.
    pub latencies: [f64; 2],
}

impl Count {
    pub fn seconds_since(&self, earlier: &Self) -> f64 {
        (self.at - earlier.at).as_secs_f64()
    }

    /// Records a second.
    pub fn rate_since(&self, earlier: &Self) -> f64 {
        (self.records - earlier.records) as f64 / self.seconds_since(earlier)
    }
}

/// Running members; killed when dropped.
pub struct Members {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Members {
    /// Starts a new group at the beginning of a topic, and waits until all members have their partitions.
    pub fn start(cluster: &Cluster, topic: &Topic, name: &str, workload: &Workload) -> Fallible<Self> {
        let group = format!("{}-{name}", topic.name);
        let group_type = match workload.group_type {
            GroupType::Share => {
                configure_group(cluster, &group, "share.auto.offset.reset", "earliest")?;
                "share"
            }
            GroupType::Following => "following",
            GroupType::Ordinary => "ordinary",
        };
        let numbers =
            [workload.members, *workload.work_ms.start(), *workload.work_ms.end(), workload.produced];
        let mut command = cluster.site().java(&["-Xms512M", "-Xmx512M"], PROGRAM);
        command
            .args([&cluster.bootstrap(), &topic.name, &group, group_type])
            .args(numbers.map(|number| number.to_string()));
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut members = Self { process, output };
        let [] = members.answer()?;
        Ok(members)
    }

    pub fn count(&mut self) -> Fallible<Count> {
        let [records, work_ms, p50, p99] = self.ask("count")?;
        let latencies = [p50, p99].map(|micros| micros as f64 / 1e3);
        Ok(Count { at: Instant::now(), records, work_ms, latencies })
    }

    /// Ends a share group. Fails unless the broker has all records as finished that were counted.
    pub fn finish(mut self, topic: &Topic) -> Fallible<()> {
        let [counted, lag] = self.ask("finish")?;
        match topic.records()?.saturating_sub(lag) {
            finished if finished >= counted => Ok(()),
            finished => Err(format!("{counted} records were delivered, {finished} are accepted").into()),
        }
    }

    fn ask<const N: usize>(&mut self, question: &str) -> Fallible<[u64; N]> {
        // If the process has ended, its output says why.
        let _ = writeln!(self.process.stdin.as_mut().expect("it is piped"), "{question}");
        self.answer()
    }

    fn answer<const N: usize>(&mut self) -> Fallible<[u64; N]> {
        let mut logged = Vec::new();
        for line in (&mut self.output).lines() {
            let line = line?;
            let Some(numbers) = line.strip_prefix('=') else {
                logged.push(line);
                continue;
            };
            let numbers = numbers.split_whitespace().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
            return numbers.try_into().map_err(|_| format!("'{line}' does not have {N} numbers").into());
        }
        Err(format!("the members have ended: {}", logged.join("\n")).into())
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
