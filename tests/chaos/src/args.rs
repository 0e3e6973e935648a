//! The command line.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{ArgPredicate, PossibleValuesParser, TypedValueParser};
use clap::{Parser, Subcommand, ValueEnum};

use crate::clients::Library;
use crate::cluster::Role;
use crate::disk::DiskKind;
use crate::faults::{
    CLIENT_PROXY_FAULT, EXTRA_FAULTS, HEALING_FAULTS, PROVIDER_FAULTS, PROXY_FAULTS, ZONE_FAULTS,
};
use crate::features::{self, Feature};
use crate::plan::PlanOptions;
use crate::routine::RoutineArgs;
use crate::sign_on::SignOn;

/// How nodes are connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum NetworkKind {
    /// Namespaces where they are allowed, else proxies.
    Auto,
    /// A network namespace for each node; needs root.
    Netns,
    /// Loopback, with a proxy in front of each listener.
    Proxy,
}

const DETAILS: &str = "\
Exit code 0: every guarantee held. 1: one did not; all files are kept, and the command to repeat the run is
printed. 2: the run itself failed. As root, the run uses namespaces of its own, which the kernel removes when
this program exits.

Examples:
  cargo xtask chaos --minutes 3 --seed 7
  cargo xtask chaos --minutes 30 --bit-flips
  cargo xtask chaos --minutes 2 --faults kill-leader,power-cut --every 5
  cargo xtask chaos --network proxy --disk plain
  cargo xtask chaos --secured                       with TLS, logins and ACLs
  cargo xtask chaos --tiers                         with tiered storage
  cargo xtask chaos --zones                         in three zones, with follower reads
  cargo xtask chaos --no-operator                   the cluster has to repair itself
  cargo xtask chaos --backups                       with backups and restores
  cargo xtask chaos --registry                      with registrations and deletions of schemas
  cargo xtask chaos --features                      with workers, searches, the console and more
  cargo xtask chaos --secured --sign-on oauth       with tokens, and outages of their provider
  cargo xtask chaos --clients --combined --extra-faults --network proxy
  cargo xtask chaos --seed 7 --plan                 only print the plan of faults";

#[derive(Subcommand, Clone, Debug)]
pub enum Mode {
    /// Perform an operator's routine work instead of faults, and check that no application notices
    Routine(RoutineArgs),
}

/// Injects faults into a cluster of real processes, and checks that every guarantee holds
#[derive(Parser, Clone, Debug)]
#[command(name = "vltava-chaos", version, max_term_width = 120, after_help = DETAILS)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub struct Args {
    #[command(subcommand)]
    pub mode: Option<Mode>,
    /// How long faults are injected, in minutes
    #[arg(long, default_value_t = 3.0, value_parser = positive)]
    pub minutes: f64,
    /// The seed of all random choices; random by default
    #[arg(long)]
    pub seed: Option<u64>,
    /// The mean time from one fault to the next, in seconds; 6 by default with --combined
    #[arg(default_value_if("combined", "true", "6"))]
    #[arg(long, default_value_t = 3.0, value_parser = positive)]
    pub every: f64,
    /// Only these kinds of faults, comma-separated; `none` for none
    #[arg(long, value_delimiter = ',', value_name = "KIND,..")]
    pub faults: Vec<String>,
    /// Also flip bits in synced data
    #[arg(long)]
    pub bit_flips: bool,
    /// Also keep partitions below the minimum ISR, lose and truncate files, and with --network proxy deliver data late
    #[arg(long)]
    pub extra_faults: bool,
    /// Run these Kafka client libraries instead of the built-in clients; all of them if none is named
    #[arg(long, value_parser = library_for_faults(), value_delimiter = ',', value_name = "LIBRARY,..", num_args = 0..=1)]
    #[arg(default_missing_values = ["librdkafka", "java", "franz-go"], conflicts_with_all = ["secured", "zones"])]
    pub clients: Vec<Library>,
    /// Run the controllers in the processes of the first brokers
    #[arg(long)]
    pub combined: bool,
    /// How nodes are connected
    #[arg(long, value_enum, default_value = "auto")]
    pub network: NetworkKind,
    /// The kind of disks that nodes get
    #[arg(long, value_enum, default_value = "auto")]
    pub disk: DiskKind,
    /// Make the disks behave like cloud volumes: an fsync takes 2 ms, and a node completes at most 3,000 per second
    #[arg(long)]
    pub cloud_disk: bool,
    /// Do not move replicas between brokers
    #[arg(long)]
    pub no_moves: bool,
    /// Lose brokers and voters, and leave all repairs and moves to the cluster, with short delays
    #[arg(long)]
    pub no_operator: bool,
    /// With TLS, logins and access control lists on all listeners
    #[arg(long)]
    pub secured: bool,
    /// Authenticate the load through a provider that has outages and rotates its keys
    #[arg(long, value_enum, requires = "secured")]
    pub sign_on: Option<SignOn>,
    /// With tiered storage: the permanent topics keep seconds of their records on the disks, and the rest in a directory
    #[arg(long)]
    pub tiers: bool,
    /// Instead of the directory, use the S3 server that this program starts, such as tests/tiers/serve
    #[arg(long, value_name = "PROGRAM", requires = "tiers")]
    pub s3_server: Option<PathBuf>,
    /// Take backups during the faults, restore them into fresh clusters, and check that no work is skipped there
    #[arg(long)]
    pub backups: bool,
    /// Register and delete schemas during the faults, and check their versions and ids
    #[arg(long, conflicts_with = "secured")]
    pub registry: bool,
    /// Also use and check these features; all of them if none is named
    #[arg(long, value_enum, value_delimiter = ',', value_name = "FEATURE,..", num_args = 0..=1)]
    #[arg(default_missing_value = "streams,quotas,client-metrics,workers,search,console")]
    #[arg(conflicts_with_all = ["secured", "clients"])]
    pub features: Vec<Feature>,
    /// Keep the metadata log in sled, and let sled stores fall behind their witnesses
    #[arg(long)]
    pub sled: bool,
    /// Spread the nodes over three zones, add zone faults, and let consumers read from followers
    #[arg(long)]
    pub zones: bool,
    /// The one-way delay of each zone's uplink; a round trip between two zones takes four times as long
    #[arg(long, value_name = "MS", default_value_t = 2, requires = "zones")]
    pub zone_delay_ms: u32,
    /// How many nodes are controllers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=5))]
    pub controllers: u32,
    /// How many nodes are brokers; 6 by default with --zones, and 4 with --combined
    #[arg(default_value_if("zones", "true", "6"), default_value_if("combined", "true", "4"))]
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(3..=9))]
    pub brokers: u32,
    /// Records per second, of all producers together; 120 by default with --clients
    #[arg(default_value_if("clients", ArgPredicate::IsPresent, "120"))]
    #[arg(long, default_value_t = 2_000)]
    pub rate: u32,
    /// Partitions of each long-lived topic; 4 by default with --clients
    #[arg(default_value_if("clients", ArgPredicate::IsPresent, "4"))]
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub partitions: u32,
    /// How long the cluster may take to recover after the last fault, in seconds
    #[arg(long, default_value_t = 120)]
    pub whole_within: u64,
    /// Override a property in every node's config
    #[arg(long = "override", value_name = "NAME=VALUE")]
    pub overrides: Vec<String>,
    /// The binary under test; built from this tree by default
    #[arg(long, value_name = "PATH", env = "VLTAVA_BIN")]
    pub bin: Option<PathBuf>,
    /// The parent of the run's directory
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Also write the checker's full report to this file
    #[arg(long, value_name = "PATH")]
    pub report: Option<PathBuf>,
    /// Keep all files even if the run passes
    #[arg(long)]
    pub keep: bool,
    /// Print only the result
    #[arg(long)]
    pub quiet: bool,
    /// Only print the plan of faults
    #[arg(long)]
    pub plan: bool,
}

/// The other libraries' drivers lack the commands of these workloads.
fn library_for_faults() -> impl TypedValueParser<Value = Library> {
    let names = [Library::Librdkafka, Library::Java, Library::FranzGo].map(Library::name);
    PossibleValuesParser::new(names).try_map(|name| Library::from_str(&name, false))
}

fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number.is_finite() && number > 0.0 => Ok(number),
        Ok(_) => Err("it must be above 0".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

impl Args {
    pub fn plan_options(&self, seed: u64, has_lossy_disks: bool) -> PlanOptions {
        let mut also = Vec::new();
        if self.bit_flips {
            also.push("bit-flip".to_owned());
        }
        if self.no_operator {
            also.extend(HEALING_FAULTS.map(str::to_owned));
        }
        if self.sign_on.is_some() {
            also.extend(PROVIDER_FAULTS.map(str::to_owned));
        }
        if self.sled {
            also.push("sled-loss".to_owned());
        }
        if self.zones {
            also.extend(ZONE_FAULTS.map(str::to_owned));
        }
        if self.extra_faults {
            also.extend(EXTRA_FAULTS.map(str::to_owned));
            if self.network == NetworkKind::Proxy {
                also.extend(PROXY_FAULTS.map(str::to_owned));
                also.extend((!self.clients.is_empty()).then(|| CLIENT_PROXY_FAULT.to_owned()));
            }
        }
        PlanOptions {
            seed,
            span: self.span(),
            every: Duration::from_secs_f64(self.every),
            only: self.faults.clone(),
            also,
            has_lossy_disks,
        }
    }

    /// The role of each node, with the controllers first.
    pub fn roles(&self) -> Vec<Role> {
        let both = if self.combined { self.controllers.min(self.brokers) } else { 0 };
        let counts = [
            (Role::Controller, self.controllers - both),
            (Role::Both, both),
            (Role::Broker, self.brokers - both),
        ];
        counts.into_iter().flat_map(|(role, count)| std::iter::repeat_n(role, count as usize)).collect()
    }

    /// The properties that this kind of run needs, followed by those of `--override`.
    pub fn node_overrides(&self) -> Vec<String> {
        let mut needed = Vec::new();
        if self.combined {
            // The last nodes to stop have no quorum, and wait this long for one.
            needed.push("controlled.shutdown.timeout.ms=5000");
        }
        if self.no_operator {
            // Rebalancing refills the machines that replace lost brokers.
            needed.extend(["self.healing.broker.delay.ms=8000", "self.healing.rebalance.enable=true"]);
            // Plain directories are as full as the machine's disk.
            needed.push("self.healing.disk.max.percent=99");
        }
        if !self.features.is_empty() {
            needed.extend(features::OVERRIDES);
        }
        if self.sled {
            needed.push("metadata.log.engine=sled");
        }
        if !self.clients.is_empty() {
            // Faults that pick a partition should mostly hit one that is in use.
            needed.extend(["offsets.topic.num.partitions=4", "transaction.state.log.num.partitions=4"]);
        }
        if self.extra_faults || self.faults.iter().any(|name| EXTRA_FAULTS.contains(&name.as_str())) {
            // Only the scrubber finds damage in a segment that nobody reads.
            needed.push("log.scrubber.interval.ms=10000");
        }
        needed.into_iter().map(str::to_owned).chain(self.overrides.iter().cloned()).collect()
    }

    /// How long faults are injected.
    pub fn span(&self) -> Duration {
        Duration::from_secs_f64(self.minutes * 60.0)
    }

    /// The command line that repeats this run's plan.
    pub fn replay_command(&self, seed: u64) -> String {
        let mut line = format!(
            "cargo xtask chaos --seed {seed} --minutes {} --every {} --rate {} --partitions {} --controllers {} --brokers {}",
            self.minutes, self.every, self.rate, self.partitions, self.controllers, self.brokers
        );
        if !self.faults.is_empty() {
            let _ = write!(line, " --faults {}", self.faults.join(","));
        }
        for setting in &self.overrides {
            let _ = write!(line, " --override {setting}");
        }
        if self.bit_flips {
            line.push_str(" --bit-flips");
        }
        if self.extra_faults {
            line.push_str(" --extra-faults");
        }
        if self.combined {
            line.push_str(" --combined");
        }
        if self.network == NetworkKind::Proxy {
            line.push_str(" --network proxy");
        }
        for library in &self.clients {
            let _ = write!(line, " --clients {}", library.name());
        }
        for feature in self.features.iter().filter_map(ValueEnum::to_possible_value) {
            let _ = write!(line, " --features {}", feature.get_name());
        }
        if self.cloud_disk {
            line.push_str(" --cloud-disk");
        }
        if self.no_moves {
            line.push_str(" --no-moves");
        }
        if self.no_operator {
            line.push_str(" --no-operator");
        }
        if self.secured {
            line.push_str(" --secured");
        }
        if let Some(sign_on) = self.sign_on.as_ref().and_then(ValueEnum::to_possible_value) {
            let _ = write!(line, " --sign-on {}", sign_on.get_name());
        }
        if self.registry {
            line.push_str(" --registry");
        }
        if self.sled {
            line.push_str(" --sled");
        }
        if self.backups {
            line.push_str(" --backups");
        }
        if self.zones {
            let _ = write!(line, " --zones --zone-delay-ms {}", self.zone_delay_ms);
        }
        if self.tiers {
            line.push_str(" --tiers");
        }
        if let Some(program) = &self.s3_server {
            let _ = write!(line, " --s3-server {}", program.display());
        }
        line
    }
}
