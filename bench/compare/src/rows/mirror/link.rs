//! Topics that are copied from Kafka for one load, by Vltava's mirroring or by MirrorMaker.

use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::Fallible;
use crate::connection::Connection;
use crate::rows::{Load, bare};
use crate::source::{MIRROR_MAKER_PREFIX, Route, Source};
use crate::systems::Cluster;
use crate::topics::{Topic, wait_until_quiet};

/// Kafka refuses to create 10,000 partitions with one request.
const PARTITIONS_PER_TOPIC: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(120);

pub struct Link {
    /// At the source. The mirror is named after the first.
    topics: Vec<Topic>,
}

impl Link {
    /// Creates topics with one record in each partition, and waits until those are copied.
    pub fn open(load: &mut Load<'_, '_>, route: Route, partitions: usize) -> Fallible<Self> {
        let cluster = &mut *load.cluster;
        let mut source = match cluster.source.take().filter(|source| source.route == route) {
            Some(source) => source,
            None => Box::new(Source::start(cluster.site(), route)?),
        };
        let prefix = if cluster.uses_mirror_maker { MIRROR_MAKER_PREFIX } else { "mirrored" };
        let create = |_| Topic::create(&source.kafka, prefix, partitions.min(PARTITIONS_PER_TOPIC), false);
        let link = Self {
            topics: (0..partitions.div_ceil(PARTITIONS_PER_TOPIC)).map(create).collect::<Fallible<_>>()?,
        };
        link.append_to_each_partition()?;
        if cluster.uses_mirror_maker {
            source.ensure_mirror_maker(&cluster.bootstrap())?;
        } else {
            let properties = cluster.dir().join(format!("{}.properties", link.topic().name));
            std::fs::write(properties, format!("bootstrap.servers={}\n", source.bootstrap()))?;
            let names: Vec<_> = link.topics.iter().flat_map(|topic| ["--topics", &topic.name]).collect();
            link.command(cluster, "create", &[&names[..], &["--replication-factor", "3"]].concat())?;
        }
        cluster.source = Some(source);
        link.wait_until_copied(cluster)?;
        Ok(link)
    }

    /// The first topic at the source.
    pub fn topic(&self) -> &Topic {
        &self.topics[0]
    }

    pub fn append_to_each_partition(&self) -> Fallible<()> {
        let mut connection = Connection::open(&self.topic().leaders[0])?;
        for topic in &self.topics {
            for partition in 0..topic.leaders.len() {
                bare::send(&mut connection, &bare::request(&topic.name, partition, 1, 1, false)?)?;
            }
        }
        Ok(())
    }

    /// Runs `vltava mirror VERB` for this mirror.
    pub fn command(&self, cluster: &Cluster<'_>, verb: &str, options: &[&str]) -> Fallible<()> {
        let mut command = Command::new(&cluster.site().vltava);
        command.env("VLTAVA_SERVER", cluster.grpc()).args(["mirror", verb, &self.topic().name]).args(options);
        let output = command.output()?;
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stdout, output.stderr].concat();
        Err(format!("vltava mirror {verb}: {}", String::from_utf8_lossy(&text)).into())
    }

    pub fn pause(&self, cluster: &Cluster<'_>, is_paused: bool) -> Fallible<()> {
        match cluster.mirror_maker() {
            Some(process) => process.signal(if is_paused { Signal::STOP } else { Signal::CONT }),
            None => self.command(cluster, if is_paused { "pause" } else { "resume" }, &[]),
        }
    }

    /// Waits until the target has as many records as the source has now.
    pub fn wait_until_copied(&self, cluster: &Cluster<'_>) -> Fallible<()> {
        self.topics.iter().try_for_each(|topic| wait_for_records(cluster, topic, topic.records()?).map(drop))
    }

    /// Deletes the topics on both sides, and the mirror.
    pub fn close(self, cluster: &Cluster<'_>) -> Fallible<()> {
        // The source goes first, or MirrorMaker would create the copies again.
        for side in cluster.source.iter().map(|source| &source.kafka).chain([cluster]) {
            Topic::delete_all(&self.topics, side)?;
        }
        if cluster.uses_mirror_maker {
            // It retries the deleted topics without a pause until its next refresh, which would slow the next load.
            return wait_until_quiet(cluster);
        }
        self.command(cluster, "delete", &[])
    }
}

/// Waits until the copy of a topic has at least so many records, and returns how many it has.
pub fn wait_for_records(cluster: &Cluster<'_>, topic: &Topic, wanted: u64) -> Fallible<u64> {
    let partitions = topic.leaders.len();
    let began = Instant::now();
    loop {
        match Topic::find(cluster, &topic.name, partitions).and_then(|copy| copy.records()) {
            Ok(records) if records >= wanted => return Ok(records),
            last if began.elapsed() > TIMEOUT => {
                let log =
                    if cluster.uses_mirror_maker { cluster.source()?.log_end() } else { cluster.log_end(1) };
                return Err(
                    format!("the copy of {} has {last:?} of {wanted} records\n{log}", topic.name).into()
                );
            }
            _ => std::thread::sleep(Duration::from_millis(20 + partitions as u64 / 4)),
        }
    }
}
