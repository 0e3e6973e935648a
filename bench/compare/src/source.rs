//! The Kafka node that a cluster mirrors, and MirrorMaker 2. Both outlive a load, so that their JVMs get warm.

use std::net::TcpListener;
use std::path::PathBuf;

use crate::delay::Proxy;
use crate::process::{self, Process};
use crate::systems::{Cluster, JVM_OPTIONS, Site, System};
use crate::{Fallible, jars};

/// MirrorMaker copies the topics and groups whose names start with this.
pub const MIRROR_MAKER_PREFIX: &str = "mm";

/// What cannot change while a source and its MirrorMaker run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// Whether records are compressed with lz4, which MirrorMaker then has to do again.
    pub is_compressed: bool,
    /// Whether the source is behind a [`Proxy`].
    pub is_distant: bool,
}

pub struct Source<'a> {
    pub route: Route,
    pub mirror_maker: Option<Process>,
    pub proxy: Option<Proxy>,
    pub kafka: Cluster<'a>,
}

impl<'a> Source<'a> {
    pub fn start(site: &'a Site, route: Route) -> Fallible<Self> {
        let listener = route.is_distant.then(|| TcpListener::bind("127.0.0.1:0")).transpose()?;
        let advertised = match &listener {
            Some(listener) => format!("advertised.listeners=PLAINTEXT://{}", listener.local_addr()?),
            None => String::new(),
        };
        // MirrorMaker's consumers would otherwise bring deleted topics back.
        let kafka =
            Cluster::start(site, System::Kafka, 1, &["auto.create.topics.enable=false", &advertised])?;
        let proxy = listener.map(|listener| Proxy::start(listener, kafka.bootstrap())).transpose()?;
        Ok(Self { route, mirror_maker: None, proxy, kafka })
    }

    /// The address for copiers, none of whose requests may bypass the proxy.
    pub fn bootstrap(&self) -> String {
        self.proxy.as_ref().map_or_else(|| self.kafka.bootstrap(), |proxy| proxy.address().to_string())
    }

    /// Starts MirrorMaker unless it runs already.
    pub fn ensure_mirror_maker(&mut self, target: &str) -> Fallible<()> {
        if self.mirror_maker.is_none() {
            let config = self.kafka.dir().join("mirror-maker.properties");
            std::fs::write(&config, self.mirror_maker_config(target))?;
            let site = Site { jars: jars::mirror_maker()?, ..self.kafka.site().clone() };
            let mut command = site.java(JVM_OPTIONS, "org.apache.kafka.connect.mirror.MirrorMaker");
            self.mirror_maker = Some(Process::start(command.arg(config), &self.log())?);
        }
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.kafka.dir().join("mirror-maker.log")
    }

    /// The end of MirrorMaker's log, which is deleted with the source. Empty if it has not run.
    pub fn log_end(&self) -> String {
        process::log_end(&self.log())
    }

    fn mirror_maker_config(&self, target: &str) -> String {
        let bootstrap = self.bootstrap();
        // The alias names MirrorMaker's group and internal topics, which an earlier one has left in the target.
        let source = format!("source{}", bootstrap.replace(['.', ':'], ""));
        let compression = if self.route.is_compressed { "lz4" } else { "none" };
        format!(
            "clusters = {source}, target
{source}.bootstrap.servers = {bootstrap}
target.bootstrap.servers = {target}
{source}->target.enabled = true
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
offset-syncs.topic.location = target
emit.heartbeats.enabled = false
topics = {MIRROR_MAKER_PREFIX}-.*
groups = {MIRROR_MAKER_PREFIX}-.*
replication.factor = 3
# Each of Vltava's three brokers also fetches two partitions, 8 MiB at a time, with the kernel's socket buffers.
tasks.max = 3
{source}.consumer.fetch.max.bytes = 8388608
{source}.consumer.max.partition.fetch.bytes = 4194304
{source}.consumer.receive.buffer.bytes = -1
target.producer.send.buffer.bytes = -1
# Connect's default of one request in flight would wait for every fsync.
target.producer.enable.idempotence = true
target.producer.max.in.flight.requests.per.connection = 5
sync.topic.acls.enabled = false
# The source's flush.messages would switch the target's fsync off.
config.properties.exclude = .*
{source}.consumer.isolation.level = read_committed
target.producer.compression.type = {compression}
target.producer.batch.size = 262144
# The defaults are 1 to 10 minutes. Vltava copies group offsets every 5 s.
refresh.topics.interval.seconds = 2
refresh.groups.interval.seconds = 5
emit.checkpoints.interval.seconds = 5
sync.group.offsets.enabled = true
sync.group.offsets.interval.seconds = 5
# The process is stopped while a backlog is written.
target.session.timeout.ms = 60000
"
        )
    }
}
