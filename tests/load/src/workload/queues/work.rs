//! A member of a share group that does all that members do: it accepts, releases and rejects records, renews
//! their locks or lets them expire, and after a while dies holding some, to come back as a new member.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_history::queue::AcknowledgeType;

use super::worker::Worker;
use super::{JOBS, LOCK_DURATION, Queues, ShareGroup};
use crate::Run;
use crate::share_consumer::{AcquiredRecord, Target};
use crate::workload::pause;

/// The longest pause between two incarnations.
const DOWNTIME_MAX: Duration = Duration::from_secs(2);
/// The longest that the records of a fetch usually take.
const WORK_TIME_MAX: Duration = Duration::from_millis(200);
/// The most records of a fetch. Few, since a lost fetch excuses as many attempts that nobody has seen.
const RECORDS_MAX: usize = 12;
/// One in this many records is always released, and so reaches the delivery limit.
const POISON_INTERVAL: u64 = 19;

/// Runs one member after the other until the run is stopped. `name` has at most 30 characters.
pub async fn work(run: Run, name: String, group: ShareGroup, queues: Queues) {
    let topic = run.topic(JOBS).expect("the queues were created");
    run.expect_commits(group.id);
    let mut random = run.random(&name);
    let mut incarnation = 0;
    while !run.is_stopped() {
        incarnation += 1;
        let (worker, mut heartbeats) =
            Worker::new(&run, &queues, group, &topic, &format!("{name}.{incarnation}"));
        tokio::select! {
            biased;
            () = work_until_death(&run, worker, &mut random) => {}
            never = heartbeats.run() => match never {},
        }
        // For the other half, the group waits until their sessions expire.
        if run.is_stopped() || random.random_bool(0.5) {
            heartbeats.leave().await;
        }
        pause(&mut random, DOWNTIME_MAX).await;
    }
}

async fn work_until_death(run: &Run, mut worker: Worker<'_>, random: &mut StdRng) {
    let dies_at = Instant::now() + Duration::from_millis(random.random_range(3_000..30_000));
    let records_max = random.random_range(1..=RECORDS_MAX);
    while !run.is_stopped() {
        let Some(target) = worker.next_target().await else { continue };
        let mut held = worker.fetch(&target, &[], records_max).await;
        while !held.is_empty() {
            let has_session = process(&mut worker, &target, &held, random).await;
            if Instant::now() >= dies_at || run.is_stopped() {
                return;
            }
            let answers: Vec<_> = held.iter().map(|acquired| (acquired, decide(acquired, random))).collect();
            if has_session && random.random_bool(0.5) {
                held = worker.fetch(&target, &answers, records_max).await;
            } else {
                worker.acknowledge(&target, &answers).await;
                break;
            }
        }
    }
}

/// Takes time over records. Returns whether the worker's share session has lasted, as far as it knows.
async fn process(
    worker: &mut Worker<'_>,
    target: &Target,
    held: &[AcquiredRecord],
    random: &mut StdRng,
) -> bool {
    let mut has_session = true;
    match random.random_range(0..50) {
        // Its locks expire, and others may have the records by the time that it answers.
        0 => tokio::time::sleep(LOCK_DURATION.mul_f64(random.random_range(1.0..1.5))).await,
        1 => {
            let renewals: Vec<_> = held.iter().map(|acquired| (acquired, AcknowledgeType::Renew)).collect();
            tokio::time::sleep(LOCK_DURATION / 2).await;
            has_session = worker.acknowledge(target, &renewals).await;
            pause(random, LOCK_DURATION).await;
        }
        _ => pause(random, WORK_TIME_MAX).await,
    }
    has_session
}

fn decide(acquired: &AcquiredRecord, random: &mut StdRng) -> AcknowledgeType {
    match random.random_range(0..10) {
        _ if acquired.record.offset.get().is_multiple_of(POISON_INTERVAL) => AcknowledgeType::Release,
        0 => AcknowledgeType::Reject,
        1 | 2 => AcknowledgeType::Release,
        _ => AcknowledgeType::Accept,
    }
}
