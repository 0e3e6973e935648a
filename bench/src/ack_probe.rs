//! A steady load that runs while nodes are killed, and measures the longest time without an ack.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use vltava_client::{Client, ClientError, Producer, ProducerOptions, Record};

use crate::Fallible;
use crate::load::{lock, value};

/// The interval between records.
const SEND_INTERVAL: Duration = Duration::from_millis(1);

struct AckTimes {
    last: Instant,
    longest: Duration,
}

struct ProbeState {
    acks: Mutex<AckTimes>,
    failure: Mutex<Option<ClientError>>,
    acked: AtomicU64,
    stop: AtomicBool,
}

pub struct AckProbe {
    state: Arc<ProbeState>,
    sender: JoinHandle<Fallible<()>>,
}

impl AckProbe {
    /// Sends a record each millisecond to partition 0 with a default producer, until [`Self::finish`].
    pub fn start(runtime: &Handle, servers: &str, topic: &str) -> Fallible<Self> {
        let state = Arc::new(ProbeState {
            acks: Mutex::new(AckTimes { last: Instant::now(), longest: Duration::ZERO }),
            failure: Mutex::default(),
            acked: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        });
        let _entered = runtime.enter();
        let producer = Producer::new(Client::connect(servers)?, ProducerOptions::default());
        let sender_state = state.clone();
        let runtime = runtime.clone();
        let topic = topic.to_owned();
        let sender = std::thread::spawn(move || send(&runtime, &producer, &topic, &sender_state));
        Ok(Self { state, sender })
    }

    /// Restarts the measurement of the longest gap.
    pub fn reset(&self) {
        lock(&self.state.acks).longest = Duration::ZERO;
    }

    /// The longest time between two acks since the reset, including the current gap.
    pub fn longest_gap(&self) -> Duration {
        let acks = lock(&self.state.acks);
        acks.longest.max(acks.last.elapsed())
    }

    /// Waits at least `least`, then until acks arrive again. Fails if none arrives within `most`.
    pub fn settle(&self, least: Duration, most: Duration) -> Fallible<()> {
        let began = Instant::now();
        std::thread::sleep(least);
        while lock(&self.state.acks).last.elapsed() > Duration::from_millis(100) {
            if began.elapsed() > most {
                return Err(format!("no ack within {most:?}").into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Stops, waits for all acks and returns their number. Fails if a record failed.
    pub fn finish(self) -> Fallible<u64> {
        self.state.stop.store(true, Ordering::Relaxed);
        self.sender.join().map_err(|_| "the sender failed")??;
        match lock(&self.state.failure).take() {
            Some(error) => Err(error.into()),
            None => Ok(self.state.acked.load(Ordering::Relaxed)),
        }
    }
}

fn send(runtime: &Handle, producer: &Producer, topic: &str, state: &Arc<ProbeState>) -> Fallible<()> {
    let value = value();
    while !state.stop.load(Ordering::Relaxed) {
        let callback_state = state.clone();
        let callback = move |outcome: Result<_, ClientError>| match outcome {
            Ok(_) => callback_state.acked(),
            Err(error) => *lock(&callback_state.failure) = Some(error),
        };
        let record = Record::new(topic).value(value.clone()).partition(0);
        runtime.block_on(producer.send_with(record, Box::new(callback)))?;
        std::thread::sleep(SEND_INTERVAL);
    }
    runtime.block_on(producer.flush());
    Ok(())
}

impl ProbeState {
    fn acked(&self) {
        self.acked.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        let mut acks = lock(&self.acks);
        acks.longest = acks.longest.max(now - acks.last);
        acks.last = now;
    }
}
