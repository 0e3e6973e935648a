//! Many consumers at the end of the log: what a fetch costs when there is little or nothing to send.

use std::io::Write;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use vltava_kafka::client::decode_response;
use vltava_kafka::messages::fetch_request::FetchRequest;
use vltava_kafka::messages::produce_request::ProduceRequest;

use super::Load;
use super::bare::{self, RequestLoop};
use super::fetches::{self, Position};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::Meter;
use crate::topics::Topic;

const CONSUMERS: usize = 1_000;
const PARTITIONS: usize = 100;
const RECORDS_PER_SECOND: u32 = 500;

/// Consumers that one thread serves, each with a fetch in flight.
struct Consumers<'a> {
    topic: &'a Topic,
    poll: Poll,
    each: Vec<(RequestLoop, Vec<Position>)>,
}

impl<'a> Consumers<'a> {
    /// Each one reads so many partitions.
    fn start(topic: &'a Topic, partitions: usize) -> Fallible<Self> {
        let poll = Poll::new()?;
        let mut each = Vec::new();
        for consumer in 0..CONSUMERS {
            let position = |at| Position { partition: (consumer * partitions + at) % PARTITIONS, offset: 0 };
            let positions: Vec<_> = (0..partitions).map(position).collect();
            let mut one = RequestLoop::open(&topic.leaders[0], fetches::request(&topic.name, &positions))?;
            poll.registry().register(&mut one.stream, Token(consumer), Interest::READABLE)?;
            one.stream.write_all(&one.request)?;
            each.push((one, positions));
        }
        Ok(Self { topic, poll, each })
    }

    /// Fetches for some time, and calls `received` with each record. Returns the number of responses.
    fn run(&mut self, time: Duration, mut received: impl FnMut(Position)) -> Fallible<u64> {
        let until = Instant::now() + time;
        let mut events = Events::with_capacity(CONSUMERS);
        let mut responses = 0;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            self.poll.poll(&mut events, Some(left))?;
            for event in &events {
                let (one, positions) = &mut self.each[event.token().0];
                let Some(response) = one.response()? else { continue };
                let before = positions.clone();
                fetches::advance(positions, &decode_response::<FetchRequest>(fetches::VERSION, response)?.1)?;
                for (before, after) in before.iter().zip(&*positions) {
                    (before.offset..after.offset).for_each(|offset| received(Position { offset, ..*after }));
                }
                one.stream.write_all(&fetches::request(&self.topic.name, positions))?;
                responses += 1;
            }
        }
        Ok(responses)
    }
}

/// The broker's share of a processor while consumers get nothing.
pub fn waiting(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "waiting", PARTITIONS, load.is_synced)?;
    let mut consumers = Consumers::start(&topic, 10)?;
    consumers.run(Duration::from_secs(1), drop)?;
    let meter = Meter::start(load.cluster)?;
    let responses = consumers.run(load.span.time, drop)?;
    let cost = meter.stop()?;
    if (responses as f64) < cost.seconds * CONSUMERS as f64 {
        return Err(format!("only {responses} responses in {:.1} s", cost.seconds).into());
    }
    drop(consumers);
    topic.delete(load.cluster)?;
    Ok(vec![cost.percent_of_core()])
}

/// The broker's CPU for each record that a consumer gets, and how long a record takes from its producer.
pub fn small_fetches(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "tail", PARTITIONS, load.is_synced)?;
    let mut consumers = Consumers::start(&topic, 1)?;
    consumers.run(Duration::from_secs(1), drop)?;
    // Record `n` goes to partition `n % PARTITIONS`.
    let sent_at: Mutex<Vec<Instant>> = Mutex::default();
    let lock = || sent_at.lock().unwrap_or_else(PoisonError::into_inner);
    let mut histogram = bare::latencies()?;
    let time = load.span.time;
    let meter = Meter::start(load.cluster)?;
    std::thread::scope(|scope| {
        let producer = scope
            .spawn(|| produce(&topic, PARTITIONS, RECORDS_PER_SECOND, time, || lock().push(Instant::now())));
        consumers.run(time + Duration::from_millis(400), |Position { partition, offset }| {
            let took = lock()[offset as usize * PARTITIONS + partition].elapsed();
            histogram.saturating_record(took.as_micros() as u64);
        })?;
        producer.join().expect("the thread does not panic")
    })?;
    let cost = meter.stop()?;
    let expected = (lock().len() * CONSUMERS / PARTITIONS) as u64;
    if histogram.len() != expected {
        return Err(format!("consumers got {} of {expected} records in time", histogram.len()).into());
    }
    drop(consumers);
    topic.delete(load.cluster)?;
    Ok([vec![cost.cpu_seconds / (expected as f64 / 1e6)], bare::quantiles(&histogram)].concat())
}

/// Sends `rate` records a second to the first partitions in turn, and calls `sending` before each.
pub fn produce(
    topic: &Topic,
    partitions: usize,
    rate: u32,
    time: Duration,
    sending: impl Fn(),
) -> Fallible<()> {
    let requests = (0..partitions).map(|partition| bare::request(&topic.name, partition, 1, 1, false));
    let requests = requests.collect::<Fallible<Vec<_>>>()?;
    let mut connection = Connection::open(&topic.leaders[0])?;
    let began = Instant::now();
    for (number, request) in (0..).zip(requests.iter().cycle()).take_while(|_| began.elapsed() < time) {
        let due = began + Duration::from_secs(1) * number / rate;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        sending();
        connection.send(request)?;
        connection.response::<ProduceRequest, _>(bare::VERSION, |response| bare::check(&response))?;
    }
    Ok(())
}
