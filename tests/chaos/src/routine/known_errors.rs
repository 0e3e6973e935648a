//! The errors that applications have to tolerate. Add one only if a round has shown it with the source that it
//! names, and keep the entry as narrow as that evidence. That Kafka causes a loss, a skip or a hang excuses it only
//! in a round against Kafka.

use self::Occasion::{Always, During, OlderThanTopic};
use super::application::Application;
use super::application::Workload::{self, Member, Producer, Standalone, Transactional};
use super::plan::Operation::{self, AddPartitions, Compaction, Election, Recreate, Upgrade};
use super::plan::Step;
use super::workloads::HANG;
use crate::clients::Library::{self, *};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The library reports a failure that no broker can avoid, as Kafka 4.4 shows. The application can repeat its
    /// call, and nothing is lost or skipped.
    Client,
    /// Kafka 4.4 causes it, but nothing in the protocol requires that, so Vltava may not.
    OnlyKafka,
    /// The manual documents it for a gRPC client, which Kafka does not have.
    Manual,
    /// The release from which the round upgrades causes it.
    EarlierRelease,
}

/// What a round runs against.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Kafka,
    Vltava,
    UpgradedVltava,
}

impl Source {
    fn applies_to(self, target: Target) -> bool {
        match self {
            Self::Client | Self::Manual => true,
            Self::OnlyKafka => target == Target::Kafka,
            Self::EarlierRelease => target == Target::UpgradedVltava,
        }
    }
}

enum Occasion {
    /// Many operations can move a coordinator, and so can an overloaded machine.
    Always,
    /// The step contains this operation.
    During(Operation),
    /// The client was opened before its topic was recreated, in this step or an earlier one.
    OlderThanTopic,
}

pub struct KnownError {
    source: Source,
    libraries: &'static [Library],
    workloads: &'static [Workload],
    occasion: Occasion,
    /// The error must contain one of these.
    texts: &'static [&'static str],
    pub reason: &'static str,
}

/// With it, a consumer would have reset its position.
const MISSING_OFFSET: &str = "but fetched None";

const KNOWN_ERRORS: &[KnownError] = &[
    KnownError {
        source: Source::Client,
        libraries: &[Librdkafka, Librdkafka2020, KafkaGo],
        workloads: &[Member, Standalone],
        occasion: Always,
        texts: &["NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS", "[16] Not Coordinator"],
        reason: "it leaves it to the application to repeat a commit or an offset fetch when the coordinator moves",
    },
    KnownError {
        source: Source::OnlyKafka,
        libraries: &[Aiokafka],
        workloads: &[Standalone],
        occasion: Always,
        texts: &[MISSING_OFFSET],
        reason: "it ignores the group's error in an offset fetch, and takes a moved coordinator for a missing offset",
    },
    KnownError {
        source: Source::Client,
        libraries: &[Aiokafka],
        workloads: &[Member],
        occasion: During(AddPartitions),
        texts: &["CommitFailedError"],
        reason: "it rejoins in the background, and sends a concurrent commit with the old generation",
    },
    KnownError {
        source: Source::Client,
        libraries: &[Kafkajs],
        workloads: &[Transactional],
        occasion: Always,
        texts: &[
            "commit: KafkaJSProtocolError: NOT_COORDINATOR",
            "commit: KafkaJSProtocolError: GROUP_LOAD_IN_PROGRESS",
            // An abort is the same EndTxn request.
            "abort: KafkaJSProtocolError: NOT_COORDINATOR",
        ],
        reason: "it does not repeat the request that ends a transaction when the coordinator moves",
    },
    KnownError {
        source: Source::Client,
        libraries: &[Librdkafka2020],
        workloads: &[Member],
        occasion: Always,
        texts: &["FindCoordinator response error: Local: Broker transport failure"],
        reason: "it reports a coordinator lookup that a stopping broker did not answer, although it repeats it",
    },
    KnownError {
        source: Source::Client,
        libraries: &[KafkaPython2020],
        workloads: &[Member],
        occasion: Always,
        texts: &["CommitFailedError"],
        reason: "it can lose its membership when the coordinator moves, which fails its next commit",
    },
    KnownError {
        source: Source::Client,
        libraries: &[FranzGo],
        workloads: &[Producer, Transactional],
        occasion: During(Recreate),
        texts: &["UNKNOWN_TOPIC_ID"],
        reason: "it refuses to write to a recreated topic",
    },
    KnownError {
        source: Source::Client,
        libraries: &[KafkaGo],
        workloads: &[Producer],
        occasion: During(Recreate),
        // A broker's refusal of a record would begin with "Kafka write errors".
        texts: &["delivery: \"[3] Unknown Topic Or Partition"],
        reason: "if it read the metadata while the topic did not exist, it sends nothing until it reads them again",
    },
    KnownError {
        source: Source::OnlyKafka,
        libraries: &[Librdkafka, Java2020],
        workloads: &[Producer, Transactional],
        occasion: OlderThanTopic,
        texts: &[HANG],
        reason: "it ignores the metadata of a recreated topic, whose leader epochs are lower than before",
    },
    KnownError {
        source: Source::OnlyKafka,
        libraries: &[Librdkafka],
        workloads: &[Transactional],
        occasion: Always,
        texts: &["_PURGE_QUEUE", "OUT_OF_ORDER_SEQUENCE_NUMBER"],
        reason: "Kafka can report a gap in the sequence numbers while a broker stops, and the transaction must abort",
    },
    KnownError {
        source: Source::OnlyKafka,
        libraries: &[Aiokafka, Kafkajs],
        workloads: &[Producer, Transactional],
        occasion: During(Compaction),
        texts: &["OutOfOrderSequenceNumber", "OUT_OF_ORDER_SEQUENCE_NUMBER"],
        reason: "Kafka's new leader expects an earlier sequence number when compaction has removed the last record",
    },
    KnownError {
        source: Source::OnlyKafka,
        libraries: &[KafkaGo],
        workloads: &[Member],
        occasion: During(Election),
        texts: &["[5] Leader Not Available"],
        reason: "it passes on the retriable error that Kafka can return just after an election",
    },
    KnownError {
        source: Source::Manual,
        libraries: &[Rust, Pubsub],
        workloads: &[Producer, Transactional],
        occasion: During(Recreate),
        texts: &[
            "was deleted and re-created",
            "was deleted or recreated while a transaction wrote to it",
            "the token belongs to another topic",
        ],
        reason: "like franz-go, it tells the application that its topic was recreated",
    },
    KnownError {
        source: Source::EarlierRelease,
        libraries: &[Aiokafka],
        workloads: &[Standalone],
        occasion: During(Upgrade),
        texts: &[MISSING_OFFSET],
        reason: "it ignores the group's error in an offset fetch, which release 0.6.0 does not repeat in the partitions",
    },
];

pub fn find(
    application: &Application,
    step: &Step,
    is_older_than_topic: bool,
    error: &str,
    target: Target,
) -> Option<&'static KnownError> {
    KNOWN_ERRORS.iter().find(|known| {
        known.source.applies_to(target)
            && known.libraries.contains(&application.library)
            && known.workloads.contains(&application.workload)
            && match known.occasion {
                Always => true,
                During(operation) => step.0.contains(&operation),
                OlderThanTopic => is_older_than_topic,
            }
            && known.texts.iter().any(|text| error.contains(text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_release_may_cause_no_skip_and_no_hang() {
        for known in KNOWN_ERRORS.iter().filter(|known| known.source.applies_to(Target::Vltava)) {
            let excuses =
                |error: &str| known.texts.iter().any(|text| error.contains(*text) || text.contains(error));
            assert!(!excuses(HANG) && !excuses(MISSING_OFFSET), "{}", known.reason);
        }
    }
}
