//! The applications of a round, and their properties. Everything that is not named keeps the library's default.

use std::hash::{DefaultHasher, Hash, Hasher};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::topics::{Pace, Topic};
use crate::clients::{Driver, Library};

/// With the default of five minutes, a round would have to wait that long for members to find a new partition.
const MEMBER_METADATA_AGE_MS: u32 = 5_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// It is idempotent if the library can be.
    Producer,
    Transactional,
    /// The only member of its group, so that every rebalance is the operator's doing.
    Member,
    /// It keeps offsets in a group without joining it. No heartbeat tells it that the coordinator has moved.
    Standalone,
}

#[derive(Clone, Debug)]
pub struct Application {
    pub library: Library,
    pub driver_port: u16,
    pub workload: Workload,
    pub topic: Topic,
    has_consumer_protocol: bool,
    /// How often its topic was recreated. A member of a new topic is in a new group.
    pub generation: u32,
}

impl Application {
    /// Every workload that the library supports, both busy and quiet.
    pub fn all_of(driver: &Driver, seed: u64) -> Vec<Self> {
        let library = driver.library;
        let mut random = random_for(seed, library.name());
        let create = |workload, pace, is_transactional| Self {
            library,
            driver_port: driver.port,
            workload,
            topic: Topic { pace, is_transactional },
            has_consumer_protocol: false,
            generation: 0,
        };
        let mut all = Vec::new();
        for pace in [Pace::Busy, Pace::Quiet] {
            all.push(create(Workload::Producer, pace, false));
            all.extend(library.has_transactions().then(|| create(Workload::Transactional, pace, true)));
            let member =
                create(Workload::Member, pace, library.has_read_committed() && random.random_bool(0.5));
            let has_consumer_protocol = library.has_consumer_protocol() && random.random_bool(0.5);
            all.push(Self { has_consumer_protocol, ..member });
        }
        all.extend(
            library.has_standalone_commits().then(|| create(Workload::Standalone, Pace::Quiet, false)),
        );
        all
    }

    /// The client id, and the transactional id.
    pub fn name(&self) -> String {
        format!("{}-{:?}-{:?}", self.library.name(), self.topic.pace, self.workload).to_lowercase()
    }

    pub fn group(&self) -> String {
        format!("{}-{}", self.name(), self.generation)
    }

    /// `NAME=VALUE` pairs with Java's names, except for those of the connection.
    pub fn properties(&self) -> String {
        let name = self.name();
        let consumer =
            format!("group.id={} enable.auto.commit=false auto.offset.reset=earliest", self.group());
        let mut all = vec![format!("client.id={name}")];
        if self.library == Library::FranzGo {
            // Its default is Snappy, which KafkaJS cannot read.
            all.push("compression.type=none".to_owned());
        }
        match self.workload {
            Workload::Producer => all.push(format!("enable.idempotence={}", self.library.has_idempotence())),
            Workload::Transactional => all.push(format!("enable.idempotence=true transactional.id={name}")),
            Workload::Standalone => all.push(consumer),
            Workload::Member => {
                all.push(format!("{consumer} metadata.max.age.ms={MEMBER_METADATA_AGE_MS}"));
                all.extend(self.topic.is_transactional.then(|| "isolation.level=read_committed".to_owned()));
                all.extend(self.has_consumer_protocol.then(|| "group.protocol=consumer".to_owned()));
            }
        }
        all.join(" ")
    }
}

/// An independent sequence for each name, so that one library's choices do not depend on which others run.
pub fn random_for(seed: u64, name: &str) -> StdRng {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    StdRng::seed_from_u64(seed ^ hasher.finish())
}
