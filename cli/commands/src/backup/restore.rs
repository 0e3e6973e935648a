//! `vltava backup restore`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use indicatif::DecimalBytes;
use vltava_backup::backup::BackupId;
use vltava_backup::restore::{
    MovedPosition, Outcome, Part, RestoreOptions, RestoreReport, RestoredTopic, RewoundGroup, restore,
};

use super::job::{self, FromArgs, RateArgs, gaps_text, notes_text, with_progress};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Rows, counted, grouped};
use crate::text::{self, one_line};
use crate::{client, times};

/// Positions and users; `--output json` has all.
const LISTED_MAX: usize = 20;

const EXAMPLES: &str = "\
Examples:
  vltava backup restore --from s3://backups/vltava --dry-run
  vltava backup restore --from s3://backups/vltava
  vltava backup restore --from s3://backups/vltava --tier s3://logs/vltava
  vltava backup restore --from ./backups --backup 17 --topic orders --as orders-old --until '2026-12-01 10:00'

Records keep their offsets and timestamps, and groups keep their committed offsets. Existing data is never overwritten. \
Clients get a retriable error for a topic until its restore completes. If the command is interrupted or fails, run it \
again to resume. To restore a lost cluster's tiered storage, pass its remote.log.storage.url to --from, or to --tier to \
combine it with a backup. A partial restore lists what is missing and exits with 1, unless --allow-partial is given.";

/// Restore topics or a whole cluster
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{}", times::FORMS))]
pub struct RestoreArgs {
    #[command(flatten)]
    store: FromArgs,

    /// Backup to restore, from `vltava backup list` [default: the first after --until, or else the newest]
    #[arg(long)]
    backup: Option<BackupId>,

    /// Also read the lost cluster's remote.log.storage.url, for records and settings that are newer than the backup
    #[arg(long, value_name = "STORE")]
    tier: Option<String>,

    /// Accept a partial backup, or tiered storage that lacks records
    #[arg(long)]
    allow_partial: bool,

    /// Restore only these topics, comma-separated, without cluster configs and ACLs
    #[arg(long = "topic", value_name = "NAME", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    topics: Vec<String>,

    /// Restore a single topic under this name
    #[arg(long = "as", value_name = "NAME", requires = "topics", value_parser = NonEmptyStringValueParser::new())]
    new_name: Option<String>,

    /// Restore group offsets for the copy even if the original topic still exists
    #[arg(long, requires = "new_name")]
    with_groups: bool,

    /// Restore to a point in time: end each partition before its first record with a later timestamp
    #[arg(long, value_name = "TIME", value_parser = times::time, allow_hyphen_values = true)]
    until: Option<i64>,

    /// Rewind groups only to the last backup before --until, and never to the start. This can skip work
    #[arg(long, requires = "until")]
    keep_positions: bool,

    /// Replication factor of all restored topics [default: each topic's original value, or this cluster's
    /// default if the topic was still gaining replicas]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,

    /// Config to set on all restored topics (repeatable)
    #[arg(long = "config", value_name = "NAME=VALUE", value_parser = text::config)]
    configs: Vec<(String, String)>,

    /// Parts of the backup to skip, comma-separated
    #[arg(long, value_name = "WHAT", value_enum, value_delimiter = ',')]
    skip: Vec<Skipped>,

    #[command(flatten)]
    rate: RateArgs,

    /// Show what would be restored without changing anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Skipped {
    /// Topics that already exist
    Existing,
    /// Group offsets
    Groups,
    /// Configs of the cluster and of groups
    Configs,
    Users,
    Acls,
    Quotas,
    /// The built-in schema registry
    Schemas,
}

impl From<Skipped> for Part {
    fn from(skipped: Skipped) -> Self {
        match skipped {
            Skipped::Existing => Self::Existing,
            Skipped::Groups => Self::Groups,
            Skipped::Configs => Self::Configs,
            Skipped::Users => Self::Users,
            Skipped::Acls => Self::Acls,
            Skipped::Quotas => Self::Quotas,
            Skipped::Schemas => Self::Schemas,
        }
    }
}

pub async fn run(args: RestoreArgs, context: &Context) -> CliResult {
    let (job, admin) = (args.store.open(args.rate.rate, context)?, client::admin(context)?.with_failover());
    let options = RestoreOptions {
        backup: args.backup,
        topics: args.topics,
        new_name: args.new_name,
        until_ms: args.until,
        replication_factor: args.replication_factor,
        configs: args.configs,
        skipped: args.skip.into_iter().map(Part::from).collect(),
        is_dry_run: args.dry_run,
        tier: args.tier.map(|text| job::open_store(&job::parse_url("--tier", &text)?)).transpose()?,
        allows_partial: args.allow_partial,
        copies_groups: args.with_groups,
        keeps_positions: args.keep_positions,
    };
    let report = with_progress(&job, "restoring", restore(&job, &admin, &options)).await?;
    output::print(context.format, &report, |report| report_text(report, &options))?;
    match report.topics.iter().filter(|topic| topic.outcome == Outcome::Failed).count() as u64 {
        0 if report.gaps.is_empty() || args.allow_partial => Ok(()),
        0 => Err(CliError::failed(format!(
            "the restore is partial ({}): use --allow-partial to accept this{}",
            one_line(&report.gaps[0]),
            if options.tier.is_some() || options.until_ms.is_some() {
                ""
            } else {
                ", or restore a backup together with --tier"
            }
        ))),
        count => Err(CliError::failed(format!(
            "{} could not be restored: fix the cause and run this again",
            counted(count, "topic")
        ))),
    }
}

fn row(topic: &RestoredTopic, is_dry_run: bool) -> [String; 5] {
    let result = match topic.outcome {
        Outcome::Restored if is_dry_run => "to be restored",
        Outcome::Restored => "restored",
        Outcome::Empty => "empty: no records in the store",
        Outcome::AlreadyRestored => "restored before",
        Outcome::Skipped => "skipped: it exists",
        Outcome::Failed => "FAILED",
    };
    let known = |text: String| if topic.offsets.is_empty() { "-".to_owned() } else { text };
    let offsets = topic.offsets.iter().fold(0_u64, |sum, (start, end)| sum.saturating_add(end - start));
    [
        one_line(&topic.name),
        known(topic.offsets.len().to_string()),
        known(grouped(offsets)),
        known(DecimalBytes(topic.bytes).to_string()),
        result.to_owned(),
    ]
}

fn rewound_text(groups: &[RewoundGroup]) -> String {
    if groups.is_empty() {
        return String::new();
    }
    let total = groups.iter().map(|it| it.repeated_records).fold(0, u64::saturating_add);
    let mut text = format!(
        "{} will repeat up to {}, whose results may not be restored:\n",
        counted(groups.len() as u64, "group"),
        counted(total, "record")
    );
    for rewound in groups.iter().take(LISTED_MAX) {
        text += &format!("  {}: {}\n", one_line(&rewound.group), grouped(rewound.repeated_records));
    }
    text
}

fn report_text(report: &RestoreReport, options: &RestoreOptions) -> String {
    let source = match report.backup {
        BackupId::Number(number) => format!("backup {number} of {}", times::time_text(report.created_ms)),
        BackupId::Cluster(cluster) => format!("the tiered storage of cluster {cluster}"),
    };
    let tier = options
        .tier
        .as_ref()
        .map_or_else(String::new, |store| format!(" and the tiered storage in {}", store.url()));
    let until = options.until_ms.map_or_else(String::new, |ms| format!(", until {}", times::time_text(ms)));
    let mut text = format!("From {source}{tier}{until}{}:\n", if report.dry_run { " (dry run)" } else { "" });
    let mut rows = Rows::new(&["TOPIC", "PARTITIONS", "OFFSETS", "SIZE", "RESULT"]);
    report.topics.iter().for_each(|topic| rows.add(row(topic, report.dry_run)));
    text += &rows.render();
    let settings = &report.settings;
    let added = [
        (report.groups, "group"),
        (report.schema_versions, "schema version"),
        (settings.configs, "config"),
        (settings.users, "user"),
        (settings.acls, "ACL"),
        (settings.quotas, "quota"),
    ];
    let added: Vec<_> =
        added.into_iter().filter(|(count, _)| *count > 0).map(|(count, noun)| counted(count, noun)).collect();
    if !added.is_empty() {
        text += &format!("With {}.\n", added.join(", "));
    }
    if !report.moved_positions.is_empty() {
        let count = counted(report.moved_positions.len() as u64, "position");
        text += &format!("Reset {count} of groups from beyond the restored records to the end offset:\n");
        for MovedPosition { group, topic, partition, from, to } in
            report.moved_positions.iter().take(LISTED_MAX)
        {
            text += &format!("  {}\n", one_line(&format!("{group} in {topic}-{partition}: {from} -> {to}")));
        }
    }
    text += &rewound_text(&report.rewound_groups);
    let users = &settings.users_without_password;
    if !users.is_empty() {
        let (count, names) =
            (counted(users.len() as u64, "user"), one_line(&users[..users.len().min(LISTED_MAX)].join(", ")));
        text +=
            &format!("The backup has no password for {count}. Set one with `vltava users create`: {names}\n");
    }
    if !report.unverified_groups.is_empty() {
        let names =
            Vec::from_iter(report.unverified_groups.iter().take(LISTED_MAX).map(|name| one_line(name)));
        text += &format!(
            "Warning: the positions of {} may be newer than the restored records, so input may count as processed although \
             its results are missing. Rewind them with `vltava groups reset-offsets` if needed: {}\n",
            counted(report.unverified_groups.len() as u64, "group"),
            names.join(", ")
        );
    }
    text += &gaps_text("The restore", &report.gaps);
    text += &notes_text(&report.notes);
    for (name, error) in report.topics.iter().filter_map(|topic| Some((&topic.name, topic.error.as_ref()?))) {
        text += &format!("{}\n", one_line(&format!("Topic {name} has failed: {error}")));
    }
    text
}
