//! Producers of scheduled records. Each writes until the run is stopped.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use vltava_client::transactions::{TransactionError, TransactionalOptions, TransactionalProducer};
use vltava_client::{Certainty, ClientError, Producer, ProducerOptions, Record};

use super::history::{Due, FAR_MS, Fate};
use super::{DEFAULT_DELAY_MS, SOURCE, Schedules, TRANSACTIONAL_SOURCE, now_ms};
use crate::Run;
use crate::workload::pause;

const PAUSE_MAX: Duration = Duration::from_millis(600);
const BURST_MAX: usize = 8;
const DELAY_MAX_MS: i64 = 8_000;
/// Keys that many records have, and that none replaces.
const SHARED_KEYS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(15);

fn producer_options() -> ProducerOptions {
    let request_timeout = Duration::from_secs(5);
    ProducerOptions {
        delivery_timeout: TIMEOUT,
        max_block: TIMEOUT,
        request_timeout,
        ..ProducerOptions::default()
    }
}

/// Adds a record to the history, and returns its place there.
fn draw(random: &mut StdRng, schedules: &Schedules, topic: &str) -> (usize, Record) {
    let (sent_ms, delay_ms) = (now_ms(), random.random_range(0..DELAY_MAX_MS));
    let due = match random.random_range(0..20) {
        0 => Some(Due::After(FAR_MS)),
        1 => Some(Due::At(sent_ms + 1_000 * FAR_MS)),
        2..4 => Some(Due::At(sent_ms - delay_ms)),
        4..6 => None,
        6..10 => Some(Due::After(delay_ms)),
        _ => Some(Due::At(sent_ms + delay_ms)),
    };
    let place = schedules.with(|history| history.add(sent_ms, due.unwrap_or(Due::After(DEFAULT_DELAY_MS))));
    let record = Record::new(topic).key(format!("shared {}", place % SHARED_KEYS)).value(place.to_string());
    let record = match due {
        Some(Due::At(due_ms)) => record.header("deliver-at", due_ms.to_string()),
        Some(Due::After(delay_ms)) => record.header("deliver-after", format!("{delay_ms}ms")),
        None => record,
    };
    (place, record)
}

/// Sends all records at once.
async fn write(producer: &Producer, records: Vec<Record>) -> Vec<Fate> {
    let failure = |error: ClientError| match error.certainty() {
        Certainty::NotDone => Fate::NotWritten,
        _ => Fate::Unknown,
    };
    let mut deliveries = Vec::new();
    let mut records = records.into_iter();
    for record in records.by_ref() {
        deliveries.push(producer.send(record).await);
        // Each of the others would block as long.
        if deliveries.last().is_some_and(Result::is_err) {
            break;
        }
    }
    let mut fates = Vec::new();
    for delivery in deliveries {
        let written = async { delivery?.await };
        fates.push(written.await.map_or_else(failure, |_| Fate::Written(now_ms())));
    }
    fates.extend(records.map(|_| Fate::NotWritten));
    fates
}

/// Writes bursts of records, and replaces or cancels some of them.
pub async fn send(run: Run, name: String, schedules: Schedules) {
    let mut random = run.random(&name);
    let producer = Producer::new(run.grpc_client(), producer_options());
    // Records with a key of their own that are written. One of an unknown fate might come behind its replacement.
    let mut replaceable: Vec<usize> = Vec::new();
    while !run.is_stopped() {
        pause(&mut random, PAUSE_MAX).await;
        // The place of each record, and of the one that it replaces.
        let (mut records, mut places) = (Vec::new(), Vec::new());
        for _ in 0..random.random_range(1..=BURST_MAX) {
            let (place, record) = draw(&mut random, &schedules, SOURCE);
            let has_own_key = random.random_ratio(1, 3);
            records.push(if has_own_key { record.key(format!("own {place}")) } else { record });
            places.push((Some((place, has_own_key)), None));
        }
        for replaced in replaceable.extract_if(.., |_| random.random()).collect::<Vec<_>>() {
            let (place, record) = match random.random::<bool>().then(|| draw(&mut random, &schedules, SOURCE))
            {
                Some((place, record)) => (Some((place, false)), record),
                None => (None, Record::new(SOURCE)),
            };
            schedules.with(|history| history.records[replaced].replacement = Fate::Unknown);
            records.push(record.key(format!("own {replaced}")).header("deliver-replace", "true"));
            places.push((place, Some(replaced)));
        }
        for (fate, (own, replaced)) in write(&producer, records).await.into_iter().zip(places) {
            if let Some((place, has_own_key)) = own {
                schedules.with(|history| history.records[place].fate = fate);
                replaceable.extend((has_own_key && matches!(fate, Fate::Written(_))).then_some(place));
            }
            if let Some(replaced) = replaced {
                schedules.with(|history| history.records[replaced].replacement = fate);
            }
        }
    }
}

/// Writes transactions that stay open for a while, and aborts every third.
pub async fn send_in_transactions(run: Run, name: String, schedules: Schedules) {
    let mut random = run.random(&name);
    let options = TransactionalOptions {
        timeout: TIMEOUT,
        producer: producer_options(),
        ..TransactionalOptions::new(name)
    };
    while run.sleep(PAUSE_MAX).await {
        let Ok(mut producer) = TransactionalProducer::new(run.grpc_client(), options.clone()).await else {
            continue;
        };
        while !run.is_stopped() {
            let mut places = Vec::new();
            let ended = transact(&mut producer, &mut random, &schedules, &mut places).await;
            let fate = match ended {
                Ok(true) => Fate::Written(now_ms()),
                Ok(false) | Err(TransactionError::Aborted(_)) => Fate::NotWritten,
                Err(_) => Fate::Unknown,
            };
            schedules.with(|history| places.iter().for_each(|place| history.records[*place].fate = fate));
            if ended.is_err() {
                break;
            }
        }
    }
}

/// Returns whether it was committed.
async fn transact(
    producer: &mut TransactionalProducer,
    random: &mut StdRng,
    schedules: &Schedules,
    places: &mut Vec<usize>,
) -> Result<bool, TransactionError> {
    let mut transaction = producer.begin().await?;
    for _ in 0..random.random_range(1..=BURST_MAX) {
        let (place, record) = draw(random, schedules, TRANSACTIONAL_SOURCE);
        places.push(place);
        transaction.send(record).await?;
    }
    pause(random, 3 * PAUSE_MAX).await;
    match random.random_ratio(1, 3) {
        true => transaction.abort().await.map(|()| false),
        false => transaction.commit().await.map(|()| true),
    }
}
