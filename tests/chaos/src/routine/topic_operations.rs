//! The operations on topics and their records. They remove only records that all members have committed.

use std::collections::BTreeSet;

use vltava_client::{Producer, ProducerOptions, Record};

use super::admin::format_replicas;
use super::application::{Application, Workload};
use super::ledger::{OPERATOR, Outcome};
use super::nodes::System;
use super::round::Round;
use super::topics::{Pace, Topic};
use super::workloads::RunningApplication;
use crate::Fallible;
use crate::clients::rust_client;

/// Unlike Kafka, Vltava keeps a partition's 50 most recent producers beyond their expiration.
const SHORT_LIVED_PRODUCERS: usize = 55;
const COMPACTION_CONFIGS: [&str; 4] = [
    "cleanup.policy=compact",
    "min.cleanable.dirty.ratio=0",
    "segment.ms=1000",
    "max.compaction.lag.ms=1000",
];

/// A record that the operator writes.
struct Filler {
    topic: Topic,
    partition: usize,
    /// The key of the record that it supersedes.
    key: Option<String>,
}

impl Round {
    pub async fn expire_records(&mut self) -> Fallible<()> {
        let configs = ["retention.ms=1000"];
        self.configure_quiet_topics(&configs).await?;
        for topic in Topic::QUIET {
            let name = topic.name();
            let ends = self.admin.offsets(&format!("log-ends {name}")).await?;
            self.context.ledger(topic).remove_before(&ends);
            self.wait_until(&format!("retention has emptied {name}"), async |round| {
                let starts = round.admin.offsets(&format!("log-starts {name}")).await?;
                Ok(ends.iter().all(|(index, end)| starts.get(index).is_some_and(|start| start >= end)))
            })
            .await?;
        }
        self.reset_quiet_topics(&configs).await
    }

    /// Empties the quiet topics, and trims the busy ones.
    pub async fn delete_records(&mut self) -> Fallible<()> {
        let mut words = Vec::new();
        for topic in Topic::ALL {
            let name = topic.name();
            let starts = match topic.pace {
                Pace::Quiet => self.admin.offsets(&format!("log-ends {name}")).await?,
                Pace::Busy => self.consumed[&topic].clone(),
            };
            self.context.ledger(topic).remove_before(&starts);
            words.extend(starts.iter().map(|(index, start)| format!("{name}:{index}:{start}")));
        }
        self.admin.call(&format!("delete-records {}", words.join(" "))).await.map(drop)
    }

    /// Compacts away each quiet producer's last record, so that the log no longer shows its sequence number.
    pub async fn compact(&mut self) -> Fallible<()> {
        self.configure_quiet_topics(&COMPACTION_CONFIGS).await?;
        let mut fillers = Vec::new();
        for topic in Topic::QUIET {
            let records = self.context.ledger(topic).remove_last_records().into_iter();
            fillers.extend(records.map(|it| Filler {
                topic,
                partition: it.position.partition,
                key: Some(it.value),
            }));
        }
        self.write(&fillers).await?;
        let superseded: BTreeSet<String> = fillers.into_iter().filter_map(|filler| filler.key).collect();
        // The active segment is not compacted, and only a write is sure to close it.
        let rollers = self.quiet_fillers().await?;
        self.wait_until("the superseded records are gone", async |round| {
            round.write(&rollers).await?;
            for topic in Topic::QUIET {
                if round.admin.scan(&topic.name()).await?.iter().any(|it| superseded.contains(&it.value)) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
        .await?;
        self.reset_quiet_topics(&COMPACTION_CONFIGS).await?;
        self.verify(&Topic::QUIET).await
    }

    pub async fn expire_producers(&mut self) -> Fallible<()> {
        if matches!(self.nodes.system, System::Vltava(_)) {
            self.run_short_lived_producers().await?;
        }
        // The short-lived producers displace the quiet ones only when they have expired too.
        let earlier = self.quiet_producers().await?;
        self.admin.call("configure BROKER * producer.id.expiration.ms=3000").await?;
        self.wait_until("the quiet producers are forgotten", async |round| {
            Ok(round.quiet_producers().await?.is_disjoint(&earlier))
        })
        .await?;
        self.admin.call("configure BROKER * producer.id.expiration.ms").await?;
        self.verify(&Topic::QUIET).await
    }

    /// They share the Rust client's connections, because so many handshakes would take longer than all other steps.
    async fn run_short_lived_producers(&mut self) -> Fallible<()> {
        let fillers = self.quiet_fillers().await?;
        let client = rust_client(&self.nodes.servers().grpc, &self.context.certificates.authority())?;
        for _ in 0..SHORT_LIVED_PRODUCERS {
            let producer = Producer::new(client.clone(), ProducerOptions::default());
            let values = self.register(&fillers);
            let mut deliveries = Vec::new();
            for (filler, value) in fillers.iter().zip(&values) {
                let record = Record::new(filler.topic.name()).partition(filler.partition.try_into()?);
                deliveries.push(producer.send(record.key(value.clone()).value(value.clone())).await?);
            }
            for delivery in deliveries {
                delivery.await?;
            }
            self.acknowledge(&fillers, &values);
        }
        Ok(())
    }

    pub async fn add_partitions(&mut self) -> Fallible<()> {
        let mut fillers = Vec::new();
        for topic in Topic::ALL {
            let name = topic.name();
            let partition = self.partition_count(topic).await?;
            let replicas = format_replicas(&topic.replicas(partition));
            self.admin.call(&format!("add-partition {name} {} {replicas}", partition + 1)).await?;
            self.wait_for_partitions(&name, partition + 1).await?;
            // Producers may take minutes to notice the partition, but members must find this record.
            fillers.push(Filler { topic, partition, key: None });
        }
        self.write(&fillers).await?;
        self.verify(&Topic::ALL).await
    }

    /// The quiet topics' producers stay connected. Their members start again in new groups: a position in the
    /// old log means nothing in the new one, and Kafka's protocol has no rule for it.
    pub async fn recreate_topics(&mut self) -> Fallible<()> {
        let is_affected = |it: &Application| it.workload == Workload::Member && it.topic.pace == Pace::Quiet;
        let stopped = self.applications.extract_if(.., |it| is_affected(&it.application));
        let members: Vec<Application> = stopped.map(|it| it.application.clone()).collect();
        for topic in Topic::QUIET {
            let name = topic.name();
            let count = self.partition_count(topic).await?;
            self.admin.call(&format!("delete-topic {name}")).await?;
            self.wait_for_partitions(&name, 0).await?;
            self.context.ledger(topic).clear();
            self.consumed.remove(&topic);
            for running in self.applications.iter().filter(|it| it.application.topic == topic) {
                self.context.report.record_new_topic(&running.application);
            }
            self.create(&name, (0..count).map(|index| topic.replicas(index)).collect()).await?;
        }
        self.wait_until_in_sync().await?;
        for mut member in members {
            member.generation += 1;
            self.applications.push(RunningApplication::start(member, &self.context));
        }
        Ok(())
    }

    async fn partition_count(&mut self, topic: Topic) -> Fallible<usize> {
        Ok(self.admin.partitions().await?.iter().filter(|it| it.topic == topic.name()).count())
    }

    async fn configure_quiet_topics(&mut self, configs: &[&str]) -> Fallible<()> {
        for topic in Topic::QUIET {
            self.admin.call(&format!("configure TOPIC {} {}", topic.name(), configs.join(" "))).await?;
        }
        Ok(())
    }

    async fn reset_quiet_topics(&mut self, configs: &[&str]) -> Fallible<()> {
        let names: Vec<&str> = configs.iter().filter_map(|config| config.split('=').next()).collect();
        self.configure_quiet_topics(&names).await
    }

    /// The producers that the quiet topics' leaders know, each as its topic, partition and id.
    async fn quiet_producers(&mut self) -> Fallible<BTreeSet<String>> {
        let mut producers = BTreeSet::new();
        for name in Topic::QUIET.map(Topic::name) {
            let rows = self.admin.rows(&format!("producers {name}")).await?;
            producers.extend(rows.iter().map(|row| format!("{name} {}", row.join(" "))));
        }
        Ok(producers)
    }

    /// One for each partition of the quiet topics.
    async fn quiet_fillers(&mut self) -> Fallible<Vec<Filler>> {
        let mut fillers = Vec::new();
        for topic in Topic::QUIET {
            let partitions = 0..self.partition_count(topic).await?;
            fillers.extend(partitions.map(|partition| Filler { topic, partition, key: None }));
        }
        Ok(fillers)
    }

    async fn write(&mut self, fillers: &[Filler]) -> Fallible<()> {
        let values = self.register(fillers);
        let mut command = "write".to_owned();
        for (Filler { topic, partition, key }, value) in fillers.iter().zip(&values) {
            command += &format!(" {}:{partition}:{}:{value}", topic.name(), key.as_ref().unwrap_or(value));
        }
        self.admin.call(&command).await?;
        self.acknowledge(fillers, &values);
        Ok(())
    }

    fn register(&self, fillers: &[Filler]) -> Vec<String> {
        fillers.iter().map(|filler| self.context.ledger(filler.topic).register(OPERATOR, true)).collect()
    }

    fn acknowledge(&self, fillers: &[Filler], values: &[String]) {
        for (filler, value) in fillers.iter().zip(values) {
            self.context.ledger(filler.topic).resolve(value, Outcome::Acknowledged);
        }
    }
}
