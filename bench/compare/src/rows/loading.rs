//! How long groups wait for a coordinator that first has to load a million commits.
//!
//! The coordinator is paused until another broker has taken over, and is elected again once it is back in
//! sync. The time counts from that election, so it includes neither a process start nor first-time costs.

use std::time::Instant;

use vltava_kafka::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequest;

use super::Load;
use super::groups::{COMMIT_VERSION, CONNECTIONS, OFFSETS_TOPIC, check, commit, coordinator, retry};
use crate::Fallible;
use crate::connection::Connection;
use crate::systems::Cluster;
use crate::topics::Topic;

const GROUPS: usize = 10_000;
/// Each group has a committed offset for each partition.
const PARTITIONS: usize = 100;

fn group(at: usize) -> String {
    format!("loaded-{at}")
}

/// Commits all offsets, with one request per group.
fn commit_all(address: &str, topic: &Topic) -> Fallible<()> {
    let commit_some = |connection: usize| -> Fallible<()> {
        let mut groups = (connection..GROUPS).step_by(CONNECTIONS);
        let mut connection = Connection::open(address)?;
        groups.try_for_each(|at| {
            check(&connection.call(COMMIT_VERSION, &commit(&group(at), &topic.name, PARTITIONS, 1))?)
        })
    };
    std::thread::scope(|scope| {
        let committing: Vec<_> =
            (0..CONNECTIONS).map(|connection| scope.spawn(move || commit_some(connection))).collect();
        committing
            .into_iter()
            .try_for_each(|committing| committing.join().expect("the thread does not panic"))
    })
}

/// The number of offsets that the last group has committed. Fails if the broker is not its coordinator, or is
/// still loading.
fn committed(address: &str) -> Fallible<usize> {
    let request =
        OffsetFetchRequest { group_id: group(GROUPS - 1), topics: None, ..OffsetFetchRequest::default() };
    let response = Connection::open(address)?.call(7, &request)?;
    match response.error_code {
        0 => Ok(response.topics.iter().map(|topic| topic.partitions.len()).sum()),
        code => Err(format!("{address} does not say what is committed: error {code}").into()),
    }
}

fn expect_all(address: &str) -> Fallible<()> {
    match committed(address)? {
        PARTITIONS => Ok(()),
        count => Err(format!("{address} has {count} of {PARTITIONS} offsets").into()),
    }
}

/// Elects the preferred leader of the offsets partition.
fn elect_preferred(cluster: &Cluster) -> Fallible<()> {
    let partition = TopicPartitions { topic: OFFSETS_TOPIC.to_owned(), partitions: vec![0] };
    let request = ElectLeadersRequest {
        election_type: 0,
        topic_partitions: Some(vec![partition]),
        ..ElectLeadersRequest::default()
    };
    let response = Connection::open(cluster.address())?.call(2, &request)?;
    match response.replica_election_results.iter().flat_map(|topic| &topic.partition_result).next() {
        Some(elected) if elected.error_code == 0 => Ok(()),
        other => Err(format!("not elected: error {} {other:?}", response.error_code).into()),
    }
}

/// Seconds from the election of a coordinator to its first response.
pub fn load(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let cluster = &mut *load.cluster;
    let first = coordinator(cluster, &group(0))?;
    // The commits are kept for the next repetition.
    if retry(|| committed(&first))? == 0 {
        let topic = Topic::create(cluster, "consumed", PARTITIONS, load.is_synced)?;
        commit_all(&first, &topic)?;
    }
    let node = cluster.node_at(&first).ok_or_else(|| format!("{first} is no node's"))?;
    cluster.pause(node, true)?;
    retry(|| match coordinator(cluster, &group(0))? {
        same if same == first => Err("no other broker takes over".into()),
        other => expect_all(&other),
    })?;
    cluster.pause(node, false)?;
    // Otherwise it would respond from its old state.
    retry(|| match committed(&first) {
        Err(_) => Ok(()),
        Ok(_) => Err("a coordinator does not notice that it is none any more".into()),
    })?;
    let began = retry(|| {
        let began = Instant::now();
        elect_preferred(cluster).map(|()| began)
    })?;
    retry(|| expect_all(&first))?;
    Ok(vec![began.elapsed().as_secs_f64()])
}
