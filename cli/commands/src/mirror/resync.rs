//! `vltava mirror resync`.

use clap::Args;
use vltava_health::shell::CommandLine;
use vltava_proto::v1::{MirrorChange, MirrorTopicsRequest, MissedOffsets};

use super::Session;
use super::report::{Report, confirm};
use super::selection::TopicArgs;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror resync west --dry-run
  vltava mirror resync kafka --topic orders --yes

Run it on the cluster that is to follow. A former primary's topic that ends where its standby was promoted follows from \
there, unless it lacks old records. \
Other topics are deleted and copied again; `vltava topics undelete --as` recovers their records. With --topic, it also \
replaces a protected, incomplete or unrelated topic of that name, and copies a deleted one again.")]
pub struct ResyncArgs {
    #[command(flatten)]
    selection: TopicArgs,
    /// Do not ask before deleting topics or records
    #[arg(long, short)]
    yes: bool,
}

pub async fn run(args: ResyncArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let selection = &args.selection;
    let request =
        MirrorTopicsRequest { dry_run: true, allow_deletion: true, ..selection.request(&selection.topics) };
    let mut change = session.admin.resync_mirror(request).await?;
    if !selection.dry_run && !change.topics.is_empty() {
        let deletes = change
            .topics
            .iter()
            .any(|topic| (topic.is_replaced && !topic.ends.is_empty()) || !topic.surplus.is_empty());
        if deletes && !args.yes {
            confirm(&render(&change), &change.warnings, "Delete these records here?").await?;
        }
        // Only the topics that were shown, and their ends confirm only the deletions that were shown.
        let mut request = selection.request(change.topics.iter().map(|topic| &topic.name));
        for (topic, plan) in
            request.topics.iter_mut().zip(&change.topics).filter(|(_, plan)| plan.is_replaced)
        {
            topic.ends.clone_from(&plan.ends);
        }
        let blockers = std::mem::take(&mut change.blockers);
        let mut warnings = std::mem::take(&mut change.warnings);
        change = session.admin.resync_mirror(MirrorTopicsRequest { allow_deletion: true, ..request }).await?;
        change.blockers.extend(blockers);
        warnings.retain(|warning| !change.warnings.contains(warning));
        change.warnings.extend(warnings);
    }
    let report = Report::new(&selection.name, selection.dry_run, &change);
    output::print(context.format, &report, |report| render(&change) + &report.summary("resynced"))?;
    report.finish()
}

fn render(change: &MirrorChange) -> String {
    let mut lines = Vec::new();
    for topic in &change.topics {
        let name = &topic.name;
        if !topic.is_replaced {
            lines.push(format!("{name}: follows from its end.\n"));
            lines.extend(range_lines(&topic.surplus, "are deleted for good, as at the source"));
        } else if topic.ends.is_empty() {
            lines.push(format!("{name}: copied again.\n"));
        } else {
            lines.push(format!("{name}: deleted here and copied again.\n"));
            lines.extend(range_lines(&topic.surplus, "exist only here"));
            lines.extend(range_lines(&topic.missing, "exist only at the source"));
            if topic.surplus.is_empty() && topic.missing.is_empty() {
                lines.push("  Any of its records may be missing at the source.\n".to_owned());
            }
            let undelete =
                CommandLine::new("topics undelete").operand(name).option("--as", &format!("{name}-surplus"));
            lines.push(format!("  To keep its records, then run `{undelete}`.\n"));
        }
    }
    lines.concat()
}

fn range_lines(ranges: &[MissedOffsets], fate: &str) -> Vec<String> {
    let lines = ranges.iter().map(|range| {
        let last = range.end.saturating_sub(1);
        format!("  Partition {}: offsets {} to {last} {fate}.\n", range.partition, range.start)
    });
    lines.collect()
}
