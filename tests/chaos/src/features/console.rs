//! The console's API at random brokers. An answer may be an error or say what it lacks, and must otherwise be complete.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::Value;
use vltava_tests::cluster::rest_call_at;

use super::numbers::{self, CLASSES, Numbers, TOPIC};
use crate::cluster::{Cluster, Role};
use crate::cluster_cli::ClusterCli;
use crate::load::Load;
use crate::{Fallible, START_TIMEOUT};

/// A topic, and a group that has read none of it. They never change, so even a cached total must be exact.
const ARCHIVE: &str = "archive";
const ARCHIVE_PARTITIONS: u64 = 6;
/// Longer than the console waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The HTTP listeners of all brokers.
#[derive(Clone)]
struct Consoles(Vec<SocketAddr>);

pub fn start(load: &mut Load, cluster: &Cluster, cli: &ClusterCli, numbers: &Numbers) -> Fallible<()> {
    create_archive(cli)?;
    let addresses = cluster.ids(Role::Broker).into_iter().map(|id| cluster.net.addresses(id).http.parse());
    let consoles = Consoles(addresses.collect::<Result<_, _>>()?);
    for route in ["search?topics", "records?everywhere=true&topic"] {
        let consoles = consoles.clone();
        let numbers = numbers.clone();
        let path = format!("/api/{route}={TOPIC}");
        load.repeat_check(&path.clone(), move |random| consoles.check_records(&path, &numbers, random));
    }
    for (route, total) in
        [("topic?name", "/about/records"), ("group?name", "/about/lag"), ("groups?filter", "/rows/0/lag")]
    {
        let consoles = consoles.clone();
        let path = format!("/api/{route}={ARCHIVE}");
        load.repeat_check(&path.clone(), move |random| consoles.check_total(&path, total, random));
    }
    for (path, column) in [
        ("/api/groups?filter=idle", "group"),
        ("/api/transactions", "id"),
        ("/api/topics?filter=archive", "name"),
    ] {
        let consoles = consoles.clone();
        let mut random = load.run.random(path);
        let expected = vltava_tests::wait::until(path, START_TIMEOUT, || {
            let names = consoles.list(path, column, &mut random);
            names
                .filter(|names| !names.is_empty())
                .ok_or_else(|| "it has no complete answer with rows".to_owned())
        })?;
        load.repeat_check(path, move |random| match consoles.list(path, column, random) {
            Some(names) if !names.is_superset(&expected) => {
                Err(format!("it lists {names:?}, but had {expected:?}").into())
            }
            names => Ok(names.is_some()),
        });
    }
    Ok(())
}

/// Each partition gets one record.
fn create_archive(cli: &ClusterCli) -> Fallible<()> {
    cli.run(&format!("topics create {ARCHIVE} --partitions {ARCHIVE_PARTITIONS} --replication-factor 3"))?;
    let input = cli.dir.join("archive.txt");
    fs::write(&input, "record\n")?;
    for partition in 0..ARCHIVE_PARTITIONS {
        let output = cli
            .command(&format!("produce {ARCHIVE} --partition {partition}"))
            .stdin(File::open(&input)?)
            .output()?;
        if !output.status.success() {
            return Err(format!("the archive can't be written: {output:?}").into());
        }
    }
    // The idle groups have different coordinators. Unlike a group in its first rebalance, they survive a failover.
    for group in (0..8).map(|number| format!("idle-{number}")).chain([ARCHIVE.to_owned()]) {
        cli.run(&format!("groups reset-offsets {group} --topic {ARCHIVE} --to-earliest"))?;
    }
    Ok(())
}

impl Consoles {
    /// `None` after an error, and if the answer says that it is partial.
    fn get(&self, path: &str, random: &mut StdRng) -> Option<Value> {
        let response = rest_call_at(*self.0.choose(random)?, TIMEOUT, "GET", path, &Value::Null).ok()?;
        let is_complete = response.body["incomplete"].is_null() && response.body["unread"][0].is_null();
        (response.status == 200 && is_complete).then_some(response.body)
    }

    /// Reads the records of one key page by page, each at another broker.
    fn check_records(&self, path: &str, numbers: &Numbers, random: &mut StdRng) -> Fallible<bool> {
        let class = random.random_range(0..CLASSES);
        let order = if random.random() { "&oldest=true&start=oldest" } else { "" };
        let asked_at = Instant::now();
        let mut answer = Vec::new();
        let mut position = Some(String::new());
        while let Some(at) = position {
            let limit = random.random_range(5..60);
            let Some(page) = self.get(&format!("{path}&key={class}{order}&limit={limit}&at={at}"), random)
            else {
                return Ok(false);
            };
            for record in page["records"].as_array().ok_or("the page has no records")? {
                answer.push(numbers::parse_value(&record["value"]["text"])?);
            }
            position = page["more"].as_str().map(str::to_owned);
        }
        numbers.check_answer(class, asked_at, &answer)?;
        Ok(true)
    }

    /// The page shows a dash for null.
    fn check_total(&self, path: &str, pointer: &str, random: &mut StdRng) -> Fallible<bool> {
        let Some(page) = self.get(path, random) else { return Ok(false) };
        match page.pointer(pointer) {
            Some(total) if total.is_null() || *total == ARCHIVE_PARTITIONS => Ok(!total.is_null()),
            _ => Err(format!("{pointer} is not {ARCHIVE_PARTITIONS} in {page}").into()),
        }
    }

    fn list(&self, path: &str, column: &str, random: &mut StdRng) -> Option<BTreeSet<String>> {
        self.get(path, random)?["rows"]
            .as_array()?
            .iter()
            .map(|row| Some(row[column].as_str()?.to_owned()))
            .collect()
    }
}
