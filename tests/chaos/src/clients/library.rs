//! The client libraries, and what each can do. `tests/clients/chaos/install` pins their versions.

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub enum Library {
    Librdkafka,
    Java,
    FranzGo,
    Sarama,
    KafkaGo,
    Kafkajs,
    KafkaPython,
    Aiokafka,
    #[value(name = "librdkafka-2020")]
    Librdkafka2020,
    #[value(name = "java-2020")]
    Java2020,
    #[value(name = "kafka-python-2020")]
    KafkaPython2020,
    Rust,
    Pubsub,
}

impl Library {
    pub fn name(self) -> &'static str {
        match self {
            Self::Librdkafka => "librdkafka",
            Self::Java => "java",
            Self::FranzGo => "franz-go",
            Self::Sarama => "sarama",
            Self::KafkaGo => "kafka-go",
            Self::Kafkajs => "kafkajs",
            Self::KafkaPython => "kafka-python",
            Self::Aiokafka => "aiokafka",
            Self::Librdkafka2020 => "librdkafka-2020",
            Self::Java2020 => "java-2020",
            Self::KafkaPython2020 => "kafka-python-2020",
            Self::Rust => "rust",
            Self::Pubsub => "pubsub",
        }
    }

    pub fn is_grpc(self) -> bool {
        matches!(self, Self::Rust | Self::Pubsub)
    }

    pub fn is_java(self) -> bool {
        matches!(self, Self::Java | Self::Java2020)
    }

    pub fn has_idempotence(self) -> bool {
        !matches!(self, Self::KafkaGo | Self::KafkaPython2020)
    }

    pub fn has_transactions(self) -> bool {
        self.has_idempotence() && self != Self::Pubsub
    }

    /// Whether the application's calls decide which records share a request. Other libraries batch by themselves.
    pub fn has_application_batching(self) -> bool {
        matches!(self, Self::Kafkajs | Self::Pubsub)
    }

    /// With Kafka too, records that the old librdkafka aborts while its coordinator moves can be committed.
    pub fn has_reliable_aborts(self) -> bool {
        self != Self::Librdkafka2020
    }

    /// Whether its consumer can follow a topic with transactions. With Kafka too, KafkaJS returns some aborted
    /// records, and the old librdkafka cannot reset an offset that a deleted marker has left out of range.
    pub fn has_read_committed(self) -> bool {
        !matches!(self, Self::KafkaGo | Self::KafkaPython2020 | Self::Kafkajs | Self::Librdkafka2020)
    }

    /// Whether it can choose the group protocol of KIP-848.
    pub fn has_consumer_protocol(self) -> bool {
        matches!(self, Self::Java | Self::Librdkafka | Self::FranzGo)
    }

    /// Whether its consumer can fetch and commit a group's offsets without joining it.
    pub fn has_standalone_commits(self) -> bool {
        !self.is_grpc() && !matches!(self, Self::FranzGo | Self::Sarama | Self::KafkaGo | Self::Kafkajs)
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn the_scripts_and_the_command_line_use_the_same_names() {
        for library in Library::value_variants() {
            assert_eq!(Library::from_str(library.name(), false), Ok(*library));
        }
    }
}
