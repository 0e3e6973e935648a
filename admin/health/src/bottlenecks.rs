//! What makes requests wait although nothing has failed: a slow disk, an exhausted memory pool, more load than a broker can
//! take, or a controller that cannot commit.

use vltava_model::DiskLatency;
use vltava_proto::v1::{BrokerCondition, DescribeQuorumResponse, SlowDirectory};

use crate::{ClusterSnapshot, Problem};

const SLOW_DISK: &str = "slow-disk";
const EXHAUSTED_POOL: &str = "exhausted-pool";
const OVERLOAD: &str = "overload";
const SLOW_WRITES: &str = "slow-writes";
const SLOW_COMMIT: &str = "slow-commit";

/// A wait of this length is a problem.
const PROBLEM_MS: u64 = 2_000;

/// A disk whose commits all take this long gets a warning.
const WARNING_MS: u64 = DiskLatency::SLOW.as_millis() as u64;

pub(crate) fn is_bottleneck(problem: &Problem) -> bool {
    [SLOW_DISK, EXHAUSTED_POOL, OVERLOAD, SLOW_WRITES, SLOW_COMMIT].contains(&problem.kind)
}

pub(crate) fn is_lastingly_slow(directory: &SlowDirectory) -> bool {
    directory.commit_ms >= WARNING_MS
}

pub(crate) struct Bottlenecks {
    /// Causes come before their consequences.
    pub problems: Vec<Problem>,
    pub warnings: Vec<Problem>,
}

impl Bottlenecks {
    pub(crate) fn of(snapshot: &ClusterSnapshot) -> Self {
        let brokers = snapshot.conditions();
        let waiting: Vec<_> = brokers.iter().flat_map(waiting_requests).collect();
        let mut problems = Vec::new();
        let mut warnings = Vec::new();
        for broker in brokers {
            for directory in &broker.slow_directories {
                let is_slow = is_lastingly_slow(directory);
                if directory.commit_ms.max(directory.wait_ms) >= PROBLEM_MS
                    || (is_slow && !waiting.is_empty())
                {
                    problems.push(slow_disk(broker.broker_id, directory));
                } else if is_slow {
                    warnings.push(slow_disk(broker.broker_id, directory));
                }
            }
        }
        problems.extend(snapshot.quorum.iter().flat_map(slow_commit));
        problems.extend(waiting);
        Self { problems, warnings }
    }
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1000.0)
}

fn slow_disk(broker: u32, directory: &SlowDirectory) -> Problem {
    let symptom = match is_lastingly_slow(directory) {
        true => format!("each commit takes {} or more", seconds(directory.commit_ms)),
        false => format!("records have been waiting for it for {}", seconds(directory.wait_ms)),
    };
    Problem::new(
        SLOW_DISK,
        format!("log directory {} of broker {broker} is slow: {symptom}", directory.path),
        "check the disk with `iostat -x 1`, and its limits on throughput and IOPS",
    )
}

fn slow_commit(quorum: &DescribeQuorumResponse) -> Option<Problem> {
    let conditions = || quorum.voters.iter().filter_map(|voter| Some((voter.id, voter.condition.as_ref()?)));
    let (active, condition) = conditions().find(|(_, it)| it.commit_wait_ms >= PROBLEM_MS)?;
    let mut what = format!(
        "controller {active} has been unable to commit a change for {}",
        seconds(condition.commit_wait_ms)
    );
    for (id, slow) in conditions().filter(|(_, it)| it.log_write_ms >= WARNING_MS) {
        what += &format!(
            "; a write to {} of controller {id} takes {}",
            slow.metadata_dir,
            seconds(slow.log_write_ms)
        );
    }
    Some(Problem::new(
        SLOW_COMMIT,
        what,
        "check the speed and the free space of the controllers' disks, and their network",
    ))
}

fn waiting_requests(broker: &BrokerCondition) -> Vec<Problem> {
    let id = broker.broker_id;
    let mut problems = Vec::new();
    if broker.acknowledgement_wait_ms >= PROBLEM_MS {
        problems.push(Problem::new(
            SLOW_WRITES,
            format!(
                "writes to broker {id} wait {} for their acknowledgement",
                seconds(broker.acknowledgement_wait_ms)
            ),
            "check the disks, the network and the CPU of that broker and of its followers",
        ));
    }
    if broker.admission_wait_ms >= PROBLEM_MS {
        problems.push(Problem::new(
            OVERLOAD,
            format!(
                "producers send more than broker {id} can store, and wait {} for their turn",
                seconds(broker.admission_wait_ms)
            ),
            "find the busiest ones with `vltava top` and give them a quota, or add disks or brokers",
        ));
    }
    for pool in broker.exhausted_pools.iter().filter(|pool| pool.wait_ms >= PROBLEM_MS) {
        problems.push(Problem::new(
            EXHAUSTED_POOL,
            format!(
                "the memory pool {} of broker {id} is exhausted: requests wait {} for it",
                pool.name,
                seconds(pool.wait_ms)
            ),
            "raise queued.max.request.bytes, or spread the clients over more brokers",
        ));
    }
    problems
}
