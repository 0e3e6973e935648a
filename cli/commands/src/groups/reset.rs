//! `vltava groups reset-offsets`.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use serde::Serialize;
use vltava_client::Admin;
use vltava_proto::v1::new_group_offset::To;
use vltava_proto::v1::{AlteredGroupOffset, NamedPartition, NewGroupOffset};

use super::partition_selection::{self, PartitionSelection};
use super::{offsets_file, old_offsets, share_states_file};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::moves::copy_progress::PartitionName;
use crate::output::{self, Rows, or_dash};
use crate::text::shell_word;
use crate::{client, files, times};

/// Enough for some hundred thousand partitions.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reset the committed offsets of a group without members
#[derive(Args, Debug)]
#[command(after_help = format!("\
Examples:
  vltava groups reset-offsets billing --topic orders --to-earliest --dry-run
  vltava groups reset-offsets billing --topic orders:0,3 --to-datetime 2026-12-01T10:00
  vltava groups reset-offsets billing --all-topics --by-duration 2h
  vltava groups reset-offsets billing --topic orders:0 --shift-by -100
  vltava groups reset-offsets billing --from-file billing.csv

Stop the group's members first: a group with active members cannot be reset. Out-of-range offsets are \
clamped to the start or end of the log. A group that does not exist is created with these offsets.

Before anything changes, the old offsets are written to a file in ~/.local/state/vltava/offsets/, which is kept for 30 days. --from-file \
restores them. Each line is topic,partition,offset as in Kafka's tool; an empty offset deletes the commit.

{}", times::FORMS_IN_UTC))]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args(["topics", "all_topics", "from_file"]))]
#[command(group = clap::ArgGroup::new("where").required(true).args([
    "to_earliest", "to_latest", "to_datetime", "to_offset", "shift_by", "by_duration", "from_file",
]))]
pub struct ResetArgs {
    /// Group ID
    group: String,

    /// Topic, optionally with partitions as in orders:0,1 (repeatable)
    #[arg(long = "topic", value_name = "TOPIC[:P,P]")]
    topics: Vec<PartitionSelection>,

    /// Reset all partitions for which the group has committed offsets
    #[arg(long, conflicts_with = "topics")]
    all_topics: bool,

    /// Reset to the earliest offset, replaying all records
    #[arg(long)]
    to_earliest: bool,

    /// Reset to the latest offset, skipping all existing records
    #[arg(long)]
    to_latest: bool,

    /// Reset to the first record at or after this time (UTC unless a zone is given)
    #[arg(long, value_name = "TIME", value_parser = times::flag_time_in_utc, allow_hyphen_values = true)]
    to_datetime: Option<i64>,

    /// Reset to this offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<u64>,

    /// Move forward by this many offsets, or backward if negative
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift_by: Option<i64>,

    /// Reset to this long ago, such as 30m, 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_ago)]
    by_duration: Option<i64>,

    /// Read offsets from a file saved by an earlier reset or by Kafka's tool; --topic filters them
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,

    /// Save the old offsets to this new file, even in a dry run; abort if that fails
    #[arg(long, value_name = "FILE")]
    save_to: Option<PathBuf>,

    /// Show what would change without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// Parses a duration before now to milliseconds since 1970.
fn parse_ago(text: &str) -> Result<i64, String> {
    match text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, 'P' | 'p')) {
        true => times::time(&format!("-{text}")),
        false => Err(format!("`{text}` is not a duration, as in 30m, 2h or 7d")),
    }
}

#[derive(Serialize)]
struct ResetReport {
    group: String,
    changed: bool,
    /// The time whose offsets were looked up, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ms: Option<i64>,
    /// For `--from-file`; `None` if they were not saved.
    old_offsets_file: Option<String>,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
    old_offset: Option<u64>,
    /// `None` only where the file of `--from-file` has none.
    new_offset: Option<u64>,
    #[serde(skip)]
    old_share_state: Bytes,
}

impl From<AlteredGroupOffset> for Partition {
    fn from(altered: AlteredGroupOffset) -> Self {
        Self {
            topic: altered.topic,
            partition: altered.partition,
            old_offset: altered.before,
            new_offset: Some(altered.offset),
            old_share_state: altered.share_state,
        }
    }
}

impl ResetArgs {
    fn time_ms(&self) -> Option<i64> {
        self.to_datetime.or(self.by_duration)
    }

    fn to(&self) -> To {
        let shift = || self.shift_by.map(To::ShiftBy);
        let time = || self.time_ms().map(To::TimestampMs);
        let offset = self.to_offset.map(To::Offset).or_else(shift).or_else(time);
        offset.unwrap_or(if self.to_earliest { To::Earliest(true) } else { To::Latest(true) })
    }
}

pub async fn run(args: ResetArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let partitions = match &args.from_file {
        Some(file) => plan_from_file(&admin, &args, file).await?,
        None => plan(&admin, &args, context).await?,
    };
    let share_states = match &args.from_file {
        Some(file) => share_states_file::read(file, FILE_BYTES_MAX)?,
        None => Vec::new(),
    };
    let old_offsets_file = save(&args, context, &partitions)?;
    if !args.dry_run {
        apply(&admin, &args.group, &partitions, share_states).await?;
    }
    let time_ms = args.time_ms();
    let reset =
        ResetReport { group: args.group, changed: !args.dry_run, time_ms, old_offsets_file, partitions };
    output::print(context.format, &reset, table)
}

/// The old and new offsets. Changes nothing.
async fn plan(admin: &Admin, args: &ResetArgs, context: &Context) -> CliResult<Vec<Partition>> {
    let wanted = match args.all_topics {
        true => partition_selection::with_committed_offsets(admin, &args.group, &[]).await?,
        false => partition_selection::resolve(context, &args.topics).await?,
    };
    let to = args.to();
    let new = |NamedPartition { topic, partition }| NewGroupOffset { topic, partition, to: Some(to) };
    let planned = admin.alter_group_offsets(&args.group, wanted.into_iter().map(new).collect(), true).await?;
    Ok(planned.into_iter().map(Partition::from).collect())
}

async fn plan_from_file(admin: &Admin, args: &ResetArgs, file: &Path) -> CliResult<Vec<Partition>> {
    let wrong = |why: &str| CliError::usage(format!("{}: {why}", file.display()));
    let text = files::read_up_to(file, FILE_BYTES_MAX)?;
    let mut offsets = offsets_file::parse(&text, &args.group).map_err(|why| wrong(&why))?;
    offsets.retain(|(topic, partition), _| {
        let named = NamedPartition { topic: topic.clone(), partition: *partition };
        args.topics.is_empty() || args.topics.iter().any(|selection| selection.has(&named))
    });
    if offsets.is_empty() {
        return Err(wrong("it has no partition that --topic selects"));
    }
    // Partitions that are to have no offset are asked for, too: for their old ones.
    let new = |((topic, partition), offset): (&PartitionName, &Option<u64>)| NewGroupOffset {
        topic: topic.clone(),
        partition: *partition,
        to: Some(offset.map_or(To::Latest(true), To::Offset)),
    };
    let planned = admin.alter_group_offsets(&args.group, offsets.iter().map(new).collect(), true).await?;
    let partition = |(planned, wanted): (AlteredGroupOffset, &Option<u64>)| {
        let AlteredGroupOffset { topic, partition, offset, .. } = &planned;
        if let Some(wanted) = wanted.filter(|wanted| wanted != offset) {
            let end = if wanted < *offset { "begins" } else { "ends" };
            eprintln!("vltava: {topic}-{partition} has no offset {wanted}: its log {end} at {offset}");
        }
        Partition { new_offset: wanted.and(Some(*offset)), ..planned.into() }
    };
    Ok(planned.into_iter().zip(offsets.values()).map(partition).collect())
}

/// Writes the old offsets, and says how to get them back: now, since the reset may fail halfway. Scripts run
/// where nothing can be written, so only a file that the user has named must succeed.
fn save(args: &ResetArgs, context: &Context, partitions: &[Partition]) -> CliResult<Option<String>> {
    let old = partitions.iter().map(|at| ((at.topic.clone(), at.partition), at.old_offset));
    let csv = offsets_file::to_csv(&old.collect());
    let save_states =
        |path: &Path| share_states_file::write(path, partitions.iter().map(|at| &at.old_share_state));
    let saved = match (&args.save_to, context.home.offsets_directory()) {
        (Some(path), _) => {
            files::write_new(path, csv.as_bytes())
                .and_then(|()| save_states(path))
                .map_err(|error| files::write_error(path, "--save-to", &error))?;
            Ok(path.clone())
        }
        (None, _) if args.dry_run => return Ok(None),
        (None, Some(directory)) => old_offsets::keep(&directory, context.name.as_deref(), &args.group, &csv)
            .and_then(|path| save_states(&path).map(|()| path))
            .map_err(|error| format!("{}: {error}", directory.display())),
        (None, None) => Err("neither HOME nor VLTAVA_HOME is set".to_owned()),
    };
    let path = match saved {
        Ok(path) => path.display().to_string(),
        Err(why) => {
            eprintln!("vltava: the old offsets are not saved: {why}; --save-to names another place");
            return Ok(None);
        }
    };
    let cluster = context.cluster_flags();
    let end_of_flags = if args.group.starts_with('-') { "-- " } else { "" };
    eprintln!(
        "vltava: the old offsets are saved; to go back to them:\n  vltava {cluster} groups reset-offsets --from-file {} {end_of_flags}{}",
        shell_word(&path),
        shell_word(&args.group),
    );
    Ok(Some(path))
}

async fn apply(admin: &Admin, group: &str, partitions: &[Partition], share_states: Vec<Bytes>) -> CliResult {
    let commit = |at: &Partition| {
        let to = Some(To::Offset(at.new_offset?));
        Some(NewGroupOffset { topic: at.topic.clone(), partition: at.partition, to })
    };
    let commits: Vec<_> = partitions.iter().filter_map(commit).collect();
    if !commits.is_empty() {
        admin.restore_group_offsets(group, commits, share_states, false).await?;
    }
    let deletions = partitions.iter().filter(|at| at.new_offset.is_none() && at.old_offset.is_some());
    let named = |at: &Partition| NamedPartition { topic: at.topic.clone(), partition: at.partition };
    let deletions: Vec<_> = deletions.map(named).collect();
    if deletions.is_empty() {
        return Ok(());
    }
    let unfinished =
        |error: CliError| error.context("the file's offsets are set, but its empty ones are not deleted");
    let deleted =
        admin.delete_group_offsets(group, deletions).await.map_err(|error| unfinished(error.into()))?;
    let refusal = deleted.iter().find_map(|deleted| deleted.error.as_ref());
    refusal.map_or(Ok(()), |detail| Err(unfinished(client::resource_error(detail))))
}

fn table(reset: &ResetReport) -> String {
    let mut rows = Rows::new(&["topic", "partition", "old offset", "new offset"]);
    for at in &reset.partitions {
        rows.add([&at.topic, &at.partition.to_string(), &or_dash(at.old_offset), &or_dash(at.new_offset)]);
    }
    let time =
        reset.time_ms.map(|time| format!("The time is {}.\n", times::time_text(time))).unwrap_or_default();
    let end = if reset.changed { "" } else { "Nothing was changed: this was a dry run.\n" };
    format!("{}{time}{end}", rows.render())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};
    use crate::groups::{GroupsArgs, GroupsCommand};

    fn parse(flags: &[&str]) -> Result<ResetArgs, String> {
        let args = ["vltava", "groups", "reset-offsets", "g"].iter().chain(flags);
        match Cli::try_parse_from(args).map_err(|error| error.to_string())?.command {
            Command::Groups(GroupsArgs { command: GroupsCommand::ResetOffsets(args) }) => Ok(args),
            _ => panic!("it is another command"),
        }
    }

    #[test]
    fn flags_select_the_partitions_and_the_new_offset() {
        let to = |flags: &[&str]| parse(&[&["--topic", "t"], flags].concat()).map(|args| args.to());
        assert_eq!(to(&["--to-earliest"]), Ok(To::Earliest(true)));
        assert_eq!(to(&["--to-latest"]), Ok(To::Latest(true)));
        assert_eq!(to(&["--to-offset", "7"]), Ok(To::Offset(7)));
        assert_eq!(to(&["--shift-by", "-7"]), Ok(To::ShiftBy(-7)));
        assert_eq!(to(&["--to-datetime", "1796083200"]), Ok(To::TimestampMs(1_796_083_200_000)));
        assert_eq!(to(&["--to-datetime", "2026-12-01T00:00"]), Ok(To::TimestampMs(1_796_083_200_000)));
        let times = [to(&["--by-duration", "2h"]), to(&["--to-datetime", "-2h"])];
        let [Ok(To::TimestampMs(a)), Ok(To::TimestampMs(b))] = times else { panic!("{times:?}") };
        assert!((b - a).abs() < 60_000, "{a} {b}");
        for wrong in [&[][..], &["--to-latest", "--to-earliest"], &["--by-duration", "10"]] {
            assert!(to(wrong).is_err(), "{wrong:?}");
        }
        assert!(parse(&["--to-latest"]).unwrap_err().contains("--all-topics"));
        assert!(parse(&["--to-latest", "--all-topics", "--topic", "t"]).is_err());
        assert!(parse(&["--from-file", "f"]).is_ok() && parse(&["--from-file", "f", "--topic", "t"]).is_ok());
        assert!(parse(&["--from-file", "f", "--to-latest"]).is_err());
    }
}
