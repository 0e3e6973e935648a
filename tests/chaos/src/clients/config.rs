//! The properties of a client. Everything that is not named here keeps the library's default.

use std::time::Duration;

use vltava_load::member::Protocol;

use super::Library;

const SHORT_DELIVERY_TIMEOUT: Duration = Duration::from_secs(8);
/// The shortest default that fails a record in any library: Java's `max.block.ms`.
const DEFAULT_DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    Idempotent,
    Transactional,
    /// Reads the idempotent producers' records in a group, and commits its offsets.
    Member,
    /// Reads the transactional producers' records in a group, and commits its offsets with its results.
    Processor,
}

impl Workload {
    pub const ALL: [Self; 4] = [Self::Idempotent, Self::Transactional, Self::Member, Self::Processor];

    pub fn is_transactional(self) -> bool {
        matches!(self, Self::Transactional | Self::Processor)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timeouts {
    Default,
    /// Shorter than most faults, so that requests, records, transactions and sessions expire.
    Short,
}

impl Timeouts {
    pub const ALL: [Self; 2] = [Self::Default, Self::Short];
}

pub struct ClientConfig {
    pub library: Library,
    pub driver_port: u16,
    pub servers: String,
    pub workload: Workload,
    pub timeouts: Timeouts,
    pub protocol: Protocol,
    /// The mean time between two records of an idempotent producer.
    pub send_interval: Duration,
}

impl ClientConfig {
    /// The client id, and the transactional id.
    pub fn name(&self) -> String {
        format!("{}-{:?}-{:?}", self.library.name(), self.workload, self.timeouts).to_lowercase()
    }

    pub fn group(&self) -> Option<String> {
        let is_consumer = matches!(self.workload, Workload::Member | Workload::Processor);
        let name = format!("{}-{:?}s-{:?}", self.library.name(), self.workload, self.protocol);
        is_consumer.then(|| name.to_lowercase())
    }

    /// An idempotent producer must not give up on a record earlier than this.
    pub fn delivery_timeout(&self) -> Duration {
        match self.timeouts {
            Timeouts::Short if self.library == Library::FranzGo => SHORT_DELIVERY_TIMEOUT,
            _ => DEFAULT_DELIVERY_TIMEOUT,
        }
    }

    /// `NAME=VALUE` pairs, separated by spaces. The driver of franz-go translates Java's names.
    pub fn properties(&self) -> String {
        let name = self.name();
        let is_short = self.timeouts == Timeouts::Short;
        let mut all = vec![format!("bootstrap.servers={} client.id={name}", self.servers)];
        if self.workload != Workload::Member {
            all.push("enable.idempotence=true".to_owned());
        }
        if self.workload.is_transactional() {
            all.push(format!("transactional.id={name}"));
            all.extend(is_short.then(|| "transaction.timeout.ms=10000".to_owned()));
        }
        if self.workload == Workload::Processor {
            all.push("isolation.level=read_committed".to_owned());
        }
        if let Some(group) = self.group() {
            all.push(format!("group.id={group} enable.auto.commit=false auto.offset.reset=earliest"));
            if matches!(self.protocol, Protocol::Consumer) {
                all.push("group.protocol=consumer".to_owned());
            } else if is_short {
                all.push("session.timeout.ms=6000 heartbeat.interval.ms=1000".to_owned());
            }
        }
        if is_short {
            let ms = SHORT_DELIVERY_TIMEOUT.as_millis();
            all.push("request.timeout.ms=2000".to_owned());
            all.push(match self.library {
                // After a record has expired, librdkafka and Java bump their epoch and resend unacknowledged
                // records, which no broker can deduplicate. So their records expire only in transactions.
                Library::Librdkafka => "socket.timeout.ms=3000".to_owned(),
                Library::Java if self.workload == Workload::Idempotent => String::new(),
                Library::Java => {
                    format!("delivery.timeout.ms={ms} max.block.ms={ms} default.api.timeout.ms={ms}")
                }
                Library::FranzGo => format!("delivery.timeout.ms={ms}"),
                other => unreachable!("the command line refuses {} under faults", other.name()),
            });
        }
        all.join(" ").trim_end().to_owned()
    }
}
