//! `vltava mirror promote`. The command watches the source until it is quiet; the broker then checks the same ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;
use vltava_health::mirrors::state_of;
use vltava_health::shell::CommandLine;
use vltava_mirror::cutover::catch_up::QuietWatch;
use vltava_model::MirrorState;
use vltava_model::durations::parse_duration;
use vltava_proto::v1::MirrorChange;

use super::checks::PlannedCutoverArgs;
use super::report::Report;
use super::waiting::Waiting;
use super::{Refresh, Session, checks};
use crate::context::Context;
use crate::exit::CliResult;
use crate::global_flags::seconds;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror promote kafka --dry-run
  vltava mirror promote kafka --topic orders --wait 5m

Move the consumers and stop the source's producers first. If the source stays busy, the topics keep following. A scheduled \
topic and its target are promoted together. Between two Vltava clusters, prefer `vltava mirror reverse`.")]
pub struct PromoteArgs {
    #[command(flatten)]
    cutover: PlannedCutoverArgs,
    /// How long the source's logs must stay unchanged
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    quiet_period: Duration,
    /// How long to wait for the source's last writes and for the copy
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = seconds)]
    wait: Duration,
}

pub async fn run(args: PromoteArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let selection = &args.cutover.selection;
    let mirror = session.describe(&selection.name, Refresh::Everything).await?;
    let topics = selection.for_cutover(&mirror)?;
    let cutover = checks::cutover(selection, &mirror, &topics);
    args.cutover.check(&cutover)?;
    let waiting = Waiting::new(if selection.dry_run { Duration::ZERO } else { args.wait });
    let mut change =
        promote(&session, &args.cutover, &topics, &BTreeMap::new(), args.quiet_period, waiting).await?;
    change.warnings.extend(checks::retention_warnings(&cutover));
    let advice = format!(
        "Start the producers on this cluster. Writes to the source are a health problem until you run `{}`.\n",
        CommandLine::new("mirror delete").operand(&selection.name)
    );
    Report::new(&selection.name, selection.dry_run, &change).print(context, "promoted", &advice)
}

/// `stop_versions` has the topics that a reversal has stopped at the source.
pub(super) async fn promote(
    session: &Session,
    args: &PlannedCutoverArgs,
    topics: &BTreeSet<String>,
    stop_versions: &BTreeMap<String, u64>,
    quiet_period: Duration,
    mut waiting: Waiting,
) -> CliResult<MirrorChange> {
    let selection = &args.selection;
    let started_at = Instant::now();
    let mut watch = QuietWatch::default();
    loop {
        let mut mirror = session.describe(&selection.name, Refresh::Ends).await?;
        let cutover = checks::cutover(selection, &mirror, topics);
        args.check_losses(&cutover)?;
        let warnings = cutover.warnings();
        mirror
            .topics
            .retain(|topic| topics.contains(&topic.name) && state_of(topic) != MirrorState::Promoted);
        let blockers = watch.observe(&mirror, started_at.elapsed());
        let remaining = quiet_period.saturating_sub(started_at.elapsed().saturating_sub(watch.changed_at));
        if !blockers.is_empty() {
            // An interrupted promotion has left these stopped, and they can't catch up like that.
            let stopped = mirror.topics.iter().filter(|topic| state_of(topic) == MirrorState::Stopped);
            let request = selection.request(stopped.map(|topic| &topic.name));
            if !request.topics.is_empty() {
                // A promotion without ends is blocked, which makes its topics follow again.
                session.admin.promote_mirror(request).await?;
            }
            waiting.blocked_by(&blockers).await.map_err(|error| error.context("not promoted"))?;
        } else if !remaining.is_zero() && !mirror.topics.is_empty() {
            waiting
                .sleep(&format!(
                    "checking for {} s more that the source gets no writes",
                    remaining.as_secs() + 1
                ))
                .await;
        } else {
            let mut request = selection.request(topics);
            request.accept_loss = args.accept_loss;
            for topic in &mut request.topics {
                topic.stop_version = stop_versions.get(&topic.name).copied().unwrap_or(0);
                topic.ends = watch.ends.get(&topic.name).cloned().unwrap_or_default();
            }
            if let Some(mut change) = waiting.check(session.admin.promote_mirror(request).await).await? {
                change.warnings.extend(warnings);
                change.warnings.sort();
                change.warnings.dedup();
                return Ok(change);
            }
        }
    }
}
