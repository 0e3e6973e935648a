//! `vltava perf`: measures throughput and latency.

mod consume;
mod latency;
mod load;
mod produce;
mod report;

use clap::{Args, Subcommand};
use vltava_client::{Admin, Client};
use vltava_proto::v1::NewTopic;

use crate::client;
use crate::context::Context;
use crate::exit::{CliResult, Failure};

/// Measure throughput and latency
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava perf produce bench --create-partitions 6 --records 1000000 --record-size 1024
  vltava perf consume bench
  vltava perf latency bench --rate 1000 --records 30000")]
pub struct PerfArgs {
    #[command(subcommand)]
    command: PerfCommand,
}

#[derive(Subcommand, Debug)]
enum PerfCommand {
    /// Measure produce throughput and acknowledgement latency
    Produce(produce::ProduceArgs),
    /// Measure consume throughput
    Consume(consume::ConsumeArgs),
    /// Measure end-to-end latency at a fixed rate
    Latency(latency::LatencyArgs),
}

pub async fn run(args: PerfArgs, context: &Context) -> CliResult {
    match args.command {
        PerfCommand::Produce(args) => produce::run(args, context).await,
        PerfCommand::Consume(args) => consume::run(args, context).await,
        PerfCommand::Latency(args) => latency::run(args, context).await,
    }
}

#[derive(Args, Debug)]
pub struct TopicFlags {
    /// Topic name
    pub topic: String,

    /// Create the topic with this many partitions if it does not exist
    #[arg(long, value_name = "N")]
    pub create_partitions: Option<u32>,

    /// Replication factor of the created topic
    #[arg(long, value_name = "R", default_value_t = 3, requires = "create_partitions")]
    pub replication_factor: u32,
}

impl TopicFlags {
    /// Creates the topic if the flags say so, and returns a client.
    pub async fn connect(&self, context: &Context) -> CliResult<Client> {
        let client = client::connect(context)?;
        if let Some(partition_count) = self.create_partitions {
            let topic = NewTopic {
                name: self.topic.clone(),
                partition_count,
                replication_factor: self.replication_factor,
                ..NewTopic::default()
            };
            let created = Admin::new(client.clone()).create_topics(vec![topic], false).await?;
            let refused =
                created.topics.iter().filter_map(|topic| topic.error.as_ref()).map(client::resource_error);
            if let Some(error) = refused.into_iter().find(|error| error.failure() != Failure::Exists) {
                return Err(error);
            }
        }
        client.topic(&self.topic).await?;
        Ok(client)
    }
}
