//! Group coordinators under raw requests: commits, failover, and the memory that groups take.

use std::time::{Duration, Instant};

use vltava_kafka::Versioned;
use vltava_kafka::client::decode_response;
use vltava_kafka::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::offset_commit_response::OffsetCommitResponse;
use vltava_kafka::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};

use super::bare::{RequestLoop, run_request_loops};
use super::{Load, faults};
use crate::Fallible;
use crate::connection::{self, Connection};
use crate::load::Meter;
use crate::systems::Cluster;
use crate::topics::{Topic, sync_internal};

/// Groups that commit at once.
const GROUPS: usize = 50;
/// Groups whose memory is measured.
const MANY_GROUPS: usize = 10_000;
/// The connections over which many groups are spread.
pub const CONNECTIONS: usize = 100;
/// How long a coordinator may be unavailable.
const TIMEOUT: Duration = Duration::from_secs(60);
/// `COORDINATOR_LOAD_IN_PROGRESS`, `COORDINATOR_NOT_AVAILABLE` and `NOT_COORDINATOR`.
const RETRIABLE_ERRORS: [i16; 3] = [14, 15, 16];
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// A version of OffsetCommit that is flexible and uses topic names.
pub const COMMIT_VERSION: i16 = 8;

/// Retries until success, for as long as a coordinator may be unavailable.
pub fn retry<T>(mut attempt: impl FnMut() -> Fallible<T>) -> Fallible<T> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Ok(done) => return Ok(done),
            Err(error) if Instant::now() > until => return Err(error),
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// The address of a group's coordinator; retries until there is one.
pub fn coordinator(cluster: &Cluster, group: &str) -> Fallible<String> {
    let request = FindCoordinatorRequest { key: group.to_owned(), ..FindCoordinatorRequest::default() };
    retry(|| {
        let response = Connection::open(cluster.address())?.call(3, &request)?;
        match response.error_code {
            0 => Ok(format!("{}:{}", response.host, response.port)),
            code => Err(format!("{group} has no coordinator: error {code}").into()),
        }
    })
}

/// A commit of the same offset for the first partitions of a topic.
pub fn commit(group: &str, topic: &str, partitions: usize, offset: i64) -> OffsetCommitRequest {
    let partition = |index: usize| OffsetCommitRequestPartition {
        partition_index: index as i32,
        committed_offset: offset,
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: topic.to_owned(),
        partitions: (0..partitions).map(partition).collect(),
        ..OffsetCommitRequestTopic::default()
    };
    OffsetCommitRequest { group_id: group.to_owned(), topics: vec![topic], ..OffsetCommitRequest::default() }
}

/// Fails unless all was committed.
pub fn check(response: &OffsetCommitResponse) -> Fallible<()> {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions).peekable();
    let is_empty = partitions.peek().is_none();
    match partitions.find(|partition| partition.error_code != 0) {
        None if !is_empty => Ok(()),
        refused => Err(format!("not committed: {refused:?}").into()),
    }
}

/// Commits once, retrying until a coordinator accepts. Returns its address.
fn commit_with_retries(cluster: &Cluster, group: &str, topic: &str) -> Fallible<String> {
    retry(|| {
        let address = coordinator(cluster, group)?;
        check(&Connection::open(&address)?.call(COMMIT_VERSION, &commit(group, topic, 1, 0))?)?;
        Ok(address)
    })
}

/// Rate and CPU of commits of one offset each.
pub fn commits(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "committed", 1, load.is_synced)?;
    let one = |at: usize| {
        let group = format!("committing-{at}");
        let request = connection::frame(COMMIT_VERSION, &commit(&group, &topic.name, 1, 1));
        RequestLoop::open(&commit_with_retries(load.cluster, &group, &topic.name)?, request)
    };
    let mut loops = (0..GROUPS).map(one).collect::<Fallible<Vec<_>>>()?;
    sync_internal(load.cluster, OFFSETS_TOPIC, load.is_synced)?;
    let meter = Meter::start(load.cluster)?;
    let response_count = run_request_loops(&mut loops, load.span.time, |response| {
        check(&decode_response::<OffsetCommitRequest>(COMMIT_VERSION, response)?.1)
    })?;
    let cost = meter.stop()?;
    // The next rows on this cluster use Kafka's defaults.
    sync_internal(load.cluster, OFFSETS_TOPIC, false)?;
    topic.delete(load.cluster)?;
    Ok(vec![response_count as f64 / cost.seconds, cost.cpu_seconds / (response_count as f64 / 1e6)])
}

/// How long a group can't commit when its coordinator is killed, in seconds. The gap also includes an election of
/// the quorum if that node is the active controller, so the row chooses the node instead of leaving it to chance.
pub fn coordinator_killed(load: &mut Load<'_, '_>, is_controller: bool) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "kept", 1, load.is_synced)?;
    let nodes = faults::controller_first(load.cluster)?;
    let node = if is_controller { nodes[0] } else { nodes[1] };
    let mut number = 0;
    let group = retry(|| {
        number += 1;
        let group = format!("bereaved-{number}");
        let address = commit_with_retries(load.cluster, &group, &topic.name)?;
        let is_on_node = load.cluster.node_at(&address) == Some(node);
        Ok(is_on_node.then_some(group).ok_or_else(|| format!("node {node} coordinates no group"))?)
    })?;
    faults::wait_before_fault(load);
    let began = Instant::now();
    load.cluster.kill(node);
    commit_with_retries(load.cluster, &group, &topic.name)?;
    Ok(vec![began.elapsed().as_secs_f64()])
}

/// Forms a group of one member.
fn form(connection: &mut Connection, group: &str) -> Fallible<()> {
    let subscription = ConsumerProtocolSubscription { topics: vec!["any".to_owned()], ..Default::default() };
    let protocol = JoinGroupRequestProtocol { name: "range".to_owned(), metadata: subscription.to_bytes(1) };
    let join = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    };
    // From version 4 on, a new member has to send JoinGroup twice.
    let mut joined = connection.call(3, &join)?;
    let until = Instant::now() + TIMEOUT;
    while RETRIABLE_ERRORS.contains(&joined.error_code) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
        joined = connection.call(3, &join)?;
    }
    if joined.error_code != 0 {
        return Err(format!("{group} can't be joined: error {}", joined.error_code).into());
    }
    let assignment = SyncGroupRequestAssignment { member_id: joined.member_id.clone(), ..Default::default() };
    let sync = SyncGroupRequest {
        group_id: group.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        assignments: vec![assignment],
        ..SyncGroupRequest::default()
    };
    match connection.call(2, &sync)?.error_code {
        0 => Ok(()),
        code => Err(format!("{group} gets no assignment: error {code}").into()),
    }
}

/// Memory above that of the idle broker, for each group of one member.
pub fn memory(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let began = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis();
    let address = coordinator(load.cluster, "first")?;
    // Let the newly created offsets topic settle.
    std::thread::sleep(Duration::from_secs(2));
    let before = load.cluster.resident_kb()?;
    let mut connections =
        (0..CONNECTIONS).map(|_| Connection::open(&address)).collect::<Fallible<Vec<_>>>()?;
    std::thread::scope(|scope| {
        let forming: Vec<_> = connections
            .iter_mut()
            .enumerate()
            .map(|(at, connection)| {
                scope.spawn(move || {
                    let mut names =
                        (0..MANY_GROUPS / CONNECTIONS).map(|group| format!("{began}-{at}-{group}"));
                    names.try_for_each(|name| form(connection, &name))
                })
            })
            .collect();
        forming.into_iter().try_for_each(|forming| forming.join().expect("the thread does not panic"))
    })?;
    // Freed memory is returned to the system with a delay.
    std::thread::sleep(Duration::from_secs(12));
    Ok(vec![(load.cluster.resident_kb()? - before) / MANY_GROUPS as f64])
}
