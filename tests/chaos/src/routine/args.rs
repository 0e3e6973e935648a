//! The command line of a round of routine operations.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::ValueEnum;

use super::known_errors::Target;
use super::plan::Step;
use crate::clients::Library;

const EXAMPLES: &str = "\
Examples:
  cargo xtask chaos routine --from \"$(tests/upgrades/binary)\"
  cargo xtask chaos routine --kafka --seed 7            the same round with Apache Kafka
  cargo xtask chaos routine --clients librdkafka --steps retention+move,expiry";

#[derive(clap::Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RoutineArgs {
    /// The seed of all random choices; random by default
    #[arg(long)]
    pub seed: Option<u64>,
    /// Only these client libraries
    #[arg(long, value_enum, value_delimiter = ',', value_name = "LIBRARY,..")]
    clients: Vec<Library>,
    /// These steps instead of all operations in a seeded order. Quiet clients sleep through the operations that `+`
    /// joins: upgrade, restart, election, move, replace, retention, delete-records, compaction, expiry,
    /// add-partitions, recreate, certificates
    #[arg(long, value_delimiter = ',', value_name = "OPERATION+..,..")]
    pub steps: Vec<Step>,
    /// Run Apache Kafka instead of Vltava, without the gRPC clients
    #[arg(long)]
    pub kafka: bool,
    /// The binary that runs until the upgrade; without it, the upgrade is a rolling restart
    #[arg(long, value_name = "PATH", conflicts_with = "kafka")]
    pub from: Option<PathBuf>,
    /// The binary under test; built from this tree by default
    #[arg(long, value_name = "PATH", env = "VLTAVA_BIN")]
    pub bin: Option<PathBuf>,
    /// How many partitions without traffic an election hands back
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub dormant_partitions: u32,
    /// How long a write to another topic may take meanwhile
    #[arg(long, value_name = "MS", default_value_t = 1_000)]
    pub bystander_wait_ms: u64,
    /// The parent of the run's directory
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Keep all files even if the round passes
    #[arg(long)]
    pub keep: bool,
    /// Only print the steps
    #[arg(long)]
    pub plan: bool,
}

impl RoutineArgs {
    pub fn libraries(&self) -> Vec<Library> {
        let all = Library::value_variants().iter().copied();
        all.filter(|library| self.clients.is_empty() || self.clients.contains(library))
            .filter(|library| !(self.kafka && library.is_grpc()))
            .collect()
    }

    pub(super) fn target(&self) -> Target {
        match self.from {
            _ if self.kafka => Target::Kafka,
            Some(_) => Target::UpgradedVltava,
            None => Target::Vltava,
        }
    }

    /// The command line that repeats this round.
    pub fn replay_command(&self, seed: u64, steps: &[Step]) -> String {
        let mut line = format!(
            "cargo xtask chaos routine --seed {seed} --steps {} --dormant-partitions {} --bystander-wait-ms {}",
            Step::join(steps),
            self.dormant_partitions,
            self.bystander_wait_ms
        );
        if !self.clients.is_empty() {
            let names: Vec<&str> = self.clients.iter().map(|library| library.name()).collect();
            let _ = write!(line, " --clients {}", names.join(","));
        }
        if self.kafka {
            line.push_str(" --kafka");
        }
        if let Some(binary) = &self.from {
            let _ = write!(line, " --from {}", binary.display());
        }
        line
    }
}
