//! A topic of numbered JSON records. Each number is sent once, after the previous one of its class has its outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vltava_client::{Producer, ProducerOptions, Record};
use vltava_load::Run;
use vltava_model::locking::MutexExt;

use crate::Fallible;
use crate::cluster_cli::ClusterCli;
use crate::load::Load;

pub const TOPIC: &str = "numbers";
/// A record's key, which is also its field `class`, is its number modulo this.
pub const CLASSES: u64 = 7;
const SEND_INTERVAL: Duration = Duration::from_millis(700);
/// A leader that was just replaced reports its own end of the log until it isolates itself, or hears of its successor.
const FORMER_LEADER_TIME: Duration = Duration::from_secs(5);

/// When each number was acknowledged. Clones share it.
#[derive(Clone, Default)]
pub struct Numbers(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl Numbers {
    pub fn start(load: &mut Load, cli: &ClusterCli) -> Fallible<Self> {
        cli.run(&format!(
            "topics create {TOPIC} --partitions 4 --replication-factor 3 --config min.insync.replicas=2"
        ))?;
        let numbers = Self::default();
        let run = load.expect_progress(TOPIC);
        // An unavailable partition stops only the producers of its own classes.
        for class in 0..CLASSES {
            load.tasks.spawn(numbers.clone().produce(run.clone(), class));
        }
        Ok(numbers)
    }

    async fn produce(self, run: Run, class: u64) {
        let client = run.grpc_client();
        let mut producer = Producer::new(client.clone(), ProducerOptions::default());
        let mut number = class;
        while run.sleep(SEND_INTERVAL).await {
            let value = json!({"n": number, "class": class}).to_string();
            let record =
                Record::new(TOPIC).key(class.to_string()).value(value).header("n", number.to_string());
            if async { producer.send(record).await?.await }.await.is_ok() {
                self.0.locked().insert(number, Instant::now());
                run.note_commit(TOPIC);
            } else {
                producer = Producer::new(client.clone(), ProducerOptions::default());
            }
            number += CLASSES;
        }
    }

    pub fn acknowledged(&self) -> BTreeSet<u64> {
        self.0.locked().keys().copied().collect()
    }

    /// Checks an answer that claims to have all records of a class.
    pub fn check_answer(&self, class: u64, asked_at: Instant, answer: &[u64]) -> Result<(), String> {
        let mut found = BTreeSet::new();
        if let Some(number) =
            answer.iter().find(|number| **number % CLASSES != class || !found.insert(**number))
        {
            return Err(format!("record {number} is repeated, or is not of class {class}"));
        }
        let acknowledged = self.0.locked();
        let mut expected = acknowledged
            .iter()
            .filter(|(number, at)| **number % CLASSES == class && **at + FORMER_LEADER_TIME < asked_at);
        match expected.find(|(number, _)| !found.contains(number)) {
            Some((number, at)) => Err(format!(
                "a complete answer lacks record {number}, which was acknowledged {:?} before the request",
                asked_at - *at
            )),
            None => Ok(()),
        }
    }
}

/// The number in a record's value, which is given as a JSON string.
pub fn parse_value(value: &Value) -> Fallible<u64> {
    let number = value.as_str().and_then(|text| text.parse::<Value>().ok()?["n"].as_u64());
    Ok(number.ok_or_else(|| format!("{value} is not a numbered record"))?)
}

/// The numbers in the JSON output of `vltava find` or `vltava consume`.
pub fn parse_lines(output: &[u8]) -> Fallible<Vec<u64>> {
    str::from_utf8(output)?.lines().map(|line| parse_value(&line.parse::<Value>()?["value"])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_each_earlier_record_of_its_class_once() {
        let start = Instant::now();
        let numbers = Numbers::default();
        numbers.0.locked().extend([0, 1, 7, 700].map(|number| (number, start + Duration::from_secs(number))));
        let check = |answer| numbers.check_answer(0, start + Duration::from_secs(100), answer);
        assert!(check(&[7, 0]).is_ok() && check(&[0, 7, 14, 700]).is_ok());
        assert!(check(&[0]).is_err() && check(&[0, 7, 7]).is_err() && check(&[0, 1, 7]).is_err());
    }
}
