//! The latency of a producer beside clients that hold a broker's memory without doing any work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use vltava_kafka::ApiKey;
use vltava_kafka::messages::fetch_request::FetchRequest;

use super::fetches::{self, Position};
use super::{Load, bare};
use crate::Fallible;
use crate::connection::{self, Connection};
use crate::topics::Topic;

const CONSUMERS: usize = 2_000;
const PARTITIONS: usize = 1_000;
/// The default of franz-go.
const FETCH_WAIT: Duration = Duration::from_secs(5);
const TRUNCATED_REQUESTS: usize = 6;
const ANNOUNCED_BYTES: u32 = 90_000_000;
/// Batches of this size need memory from a pool.
const RECORDS_PER_BATCH: usize = 100;
const SEND_INTERVAL: Duration = Duration::from_millis(10);

/// The median latency alone, and relative to that beside each kind of client.
pub fn beside(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let written = Topic::create(load.cluster, "written", 1, load.is_synced)?;
    let idle = Topic::create(load.cluster, "idle", load.span.scale(PARTITIONS), load.is_synced)?;
    let alone = median_ms(&written, load.span.time)?;

    let truncated =
        [&ANNOUNCED_BYTES.to_be_bytes()[..], &ApiKey::Produce.number().to_be_bytes(), &[0; 1_000]].concat();
    let open = |_| -> Fallible<Connection> {
        let mut connection = Connection::open(load.cluster.address())?;
        connection.send(&truncated)?;
        Ok(connection)
    };
    let stalled = (0..TRUNCATED_REQUESTS).map(open).collect::<Fallible<Vec<_>>>()?;
    let beside_truncated = median_ms(&written, load.span.time)?;
    drop(stalled);

    let is_over = AtomicBool::new(false);
    let consumers = load.span.scale(CONSUMERS);
    let beside_consumers = std::thread::scope(|scope| {
        let polling = scope.spawn(|| poll(&idle, consumers, &is_over));
        std::thread::sleep(FETCH_WAIT);
        let median = median_ms(&written, FETCH_WAIT.max(load.span.time));
        is_over.store(true, Ordering::Relaxed);
        polling.join().expect("the thread does not panic").and(median)
    })?;
    Topic::delete_all(&[written, idle], load.cluster)?;
    Ok(vec![alone, beside_consumers / alone, beside_truncated / alone])
}

fn median_ms(topic: &Topic, time: Duration) -> Fallible<f64> {
    let request = bare::request(&topic.name, 0, -1, RECORDS_PER_BATCH, false)?;
    let mut connection = Connection::open(&topic.leaders[0])?;
    let mut latencies = bare::latencies()?;
    let until = Instant::now() + time;
    while Instant::now() < until {
        std::thread::sleep(SEND_INTERVAL);
        let began = Instant::now();
        bare::send(&mut connection, &request)?;
        latencies.saturating_record(began.elapsed().as_micros() as u64);
    }
    Ok(bare::quantiles(&latencies)[0])
}

/// Consumers without fetch sessions, which start one after another and repeat each fetch when it ends.
fn poll(topic: &Topic, consumers: usize, is_over: &AtomicBool) -> Fallible<()> {
    let mut positions =
        Vec::from_iter((0..topic.leaders.len()).map(|partition| Position { partition, offset: 0 }));
    let request = FetchRequest {
        max_wait_ms: FETCH_WAIT.as_millis() as i32,
        ..fetches::unencoded(&topic.name, &positions)
    };
    let request = connection::frame(fetches::VERSION, &request);
    let mut connections = Vec::new();
    let began = Instant::now();
    for at in 0..consumers {
        std::thread::sleep((FETCH_WAIT * at as u32 / consumers as u32).saturating_sub(began.elapsed()));
        let mut connection = Connection::open(&topic.leaders[0])?;
        connection.send(&request)?;
        connections.push(connection);
    }
    for at in (0..consumers).cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
        if at == 0 {
            connections[at]
                .response::<FetchRequest, _>(fetches::VERSION, |it| fetches::advance(&mut positions, &it))?;
        } else {
            // Decoding all of them would take the CPU time of the brokers.
            connections[at].frame()?;
        }
        connections[at].send(&request)?;
    }
    Ok(())
}
