//! A consumer that reads all partitions of a random topic for a while, mostly from their start.

use std::time::Duration;

use rand::RngExt;
use vltava_history::event::{ClientRef, Reading, Role};
use vltava_model::ErrorCode;

use super::{FETCH_WAIT, assign};
use crate::consumer::{Consumer, Start};
use crate::workload::pause;
use crate::{RequestError, Run, Topic};

/// Reads one topic after the other until the run is stopped.
pub async fn follow(run: Run, name: String) {
    let mut random = run.random(&name);
    while !run.is_stopped() {
        pause(&mut random, Duration::from_secs(1)).await;
        let Some(topic) = run.pick_topic(&mut random) else { continue };
        let client = run.recorder().client(&name, Role::Consumer);
        let mut consumer = Consumer::new(run.kafka_cluster(&name));
        let start = if random.random_bool(0.8) { Start::Earliest } else { Start::Latest };
        for index in 0..topic.partitions.len() {
            // A partition that is unavailable now is skipped.
            let _ = assign(&run, client, &mut consumer, &topic, index, start).await;
        }
        for _ in 0..random.random_range(20..200) {
            if run.is_stopped() || consumer.positions().next().is_none() {
                break;
            }
            if poll(&run, client, &mut consumer, &topic).await.is_err() {
                pause(&mut random, FETCH_WAIT).await;
            }
        }
    }
}

/// Polls once and records the response. Fails with the error of any partition.
async fn poll(
    run: &Run,
    client: ClientRef,
    consumer: &mut Consumer,
    topic: &Topic,
) -> Result<(), RequestError> {
    let invoked = run.now();
    let mut result = Ok(());
    for fetched in consumer.poll(FETCH_WAIT).await? {
        fetched.record(run, client, Reading::DuringLoad, invoked);
        let Err(error) = fetched.records else { continue };
        if let RequestError::InvalidResponse(reason) = &error {
            run.report(format!("partition {}: {reason}", fetched.partition));
        }
        if error == RequestError::Refused(ErrorCode::OffsetOutOfRange) {
            // The next records were deleted.
            let index = topic.partitions.iter().position(|known| *known == fetched.partition);
            let index = index.expect("only partitions of this topic are assigned");
            result = assign(run, client, consumer, topic, index, Start::Earliest).await.and(result);
        } else {
            result = Err(error);
        }
    }
    result
}
