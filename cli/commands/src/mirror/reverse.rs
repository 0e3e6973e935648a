//! `vltava mirror reverse`. A mirror only reads its source, so this command changes the primary with the user's login.
//!
//! Each step is recorded in the metadata of one of the clusters, and a repeated command skips those that are done. At no
//! point do both clusters accept writes to a topic. A failure before the standby's promotion reopens the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use vltava_mirror::configs::copied_configs;
use vltava_mirror::cutover::abort_plan::AbortPlan;
use vltava_mirror::cutover::catch_up::Backlog;
use vltava_mirror::cutover::obstacles::Cutover;
use vltava_mirror::cutover::{is_demoted, is_pending, return_mirror};
use vltava_mirror::retention::deletes_sooner;
use vltava_model::ClusterId;
use vltava_proto::v1::{
    ConfigDescription, ConfigEntry, ConfigResource, ConfigTarget, DeleteMirrorRequest, MirrorChange,
    MirrorDescription, MirrorRecord, MirrorTopicChange, MirrorTopicsRequest, PutMirrorRequest,
};

use super::checks::PlannedCutoverArgs;
use super::promote::promote;
use super::report::{Report, some_of};
use super::selection::TopicArgs;
use super::undo::Undo;
use super::waiting::Waiting;
use super::{Refresh, Session, checks};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::global_flags::seconds;
use crate::primary_args::{PrimaryArgs, at_primary};
use crate::signals::{EndSignal, Signals};

/// Bounds the size of a response with configs.
const TOPICS_PER_REQUEST: usize = 100;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava --context west mirror reverse east --primary-context east --as west --dry-run
  vltava mirror reverse east --primary-server east1:7092 --as west
  vltava mirror reverse east --primary-server east1:7092 --as west --abort

Run it on the standby. It lets open transactions end, stops writes at the primary, promotes this cluster, and makes the \
primary follow it. The primary's brokers need a source file that leads to this cluster, named as in --as. After a timeout \
or Ctrl-C, it reopens the primary. If the command was killed, repeat it, with --abort to undo it.")]
pub struct ReverseArgs {
    #[command(flatten)]
    cutover: PlannedCutoverArgs,
    #[command(flatten)]
    primary: PrimaryArgs,
    /// The mirror by which the primary then follows this cluster [default: the same name]
    #[arg(long = "as", value_name = "NAME")]
    return_mirror: Option<String>,
    /// How long to wait at each step, such as for open transactions
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = seconds)]
    wait: Duration,
    /// Undo an interrupted reversal: cancel the promotion here, and reopen the primary
    #[arg(long)]
    abort: bool,
}

impl ReverseArgs {
    fn return_name(&self) -> &String {
        self.return_mirror.as_ref().unwrap_or(&self.cutover.selection.name)
    }
}

struct Reversal<'a> {
    args: &'a ReverseArgs,
    selection: &'a TopicArgs,
    signals: Signals,
    standby_id: String,
    standby: Session,
    primary: Session,
}

struct Plan {
    topics: BTreeSet<String>,
    /// Those that no earlier command has promoted.
    pending: BTreeSet<String>,
    warnings: Vec<String>,
}

async fn cluster_id(session: &Session) -> CliResult<ClusterId> {
    let id = ClusterId::from_slice(&session.admin.describe_cluster().await?.cluster_id);
    id.ok_or_else(|| CliError::failed("the cluster has no id yet"))
}

/// The effective configs of the topics.
async fn topic_configs(session: &Session, topics: &[&String]) -> CliResult<Vec<ConfigDescription>> {
    let targets = topics
        .iter()
        .map(|name| ConfigTarget { resource: ConfigResource::Topic.into(), name: (*name).clone() });
    let descriptions = session.admin.describe_configs(targets.collect()).await?;
    if let Some(error) = descriptions.iter().find_map(|description| description.error.as_ref()) {
        return Err(CliError::failed(format!("the configs can't be compared: {}", error.message)));
    }
    Ok(descriptions)
}

pub async fn run(args: ReverseArgs, context: &Context) -> CliResult {
    let signals = Signals::handle()?;
    let reversal = tokio::select! {
        reversal = Reversal::open(&args, context, signals.clone()) => reversal?,
        signal = signals.first() => signal.exit(),
    };
    let work = async { if args.abort { reversal.abort().await } else { reversal.run().await } };
    let change = tokio::select! {
        change = Box::pin(work) => change?,
        signal = signals.second() => signal.exit(),
    };
    let report = Report::new(&reversal.selection.name, reversal.selection.dry_run, &change);
    if args.abort {
        return report.print(context, "reopened at the primary", "");
    }
    let advice = format!(
        "This cluster is their primary: restart the clients here. The other cluster follows with mirror {}.\n",
        args.return_name()
    );
    report.print(context, "reversed", &advice)
}

fn change_of(names: impl IntoIterator<Item = String>) -> MirrorChange {
    let topics = names.into_iter().map(|name| MirrorTopicChange { name, ..MirrorTopicChange::default() });
    MirrorChange { topics: topics.collect(), ..MirrorChange::default() }
}

fn still_stopped(error: CliError) -> CliError {
    error.context(
        "the primary's topics may still be stopped (repeat this command, with --abort to undo it; only if the standby \
         is lost, run `vltava mirror failover` at the primary)",
    )
}

fn exit_after(signal: EndSignal, error: &CliError) -> ! {
    eprintln!("vltava: {error}");
    signal.exit()
}

impl<'a> Reversal<'a> {
    async fn open(args: &'a ReverseArgs, context: &Context, signals: Signals) -> CliResult<Self> {
        let selection = &args.cutover.selection;
        let standby = Session::open(context).await?;
        let primary = Session::open(&args.primary.context(context)?).await.map_err(at_primary)?;
        let standby_id = cluster_id(&standby).await?;
        let primary_id = cluster_id(&primary).await.map_err(at_primary)?;
        if standby
            .settings(&selection.name)
            .is_ok_and(|it| ClusterId::of_text(&it.source_cluster_id) != primary_id)
        {
            return Err(CliError::failed(format!(
                "the given primary is not the source of mirror {}: correct --primary-server or --primary-context",
                selection.name
            )));
        }
        let name = args.return_name();
        if primary.settings(name).is_ok_and(|it| ClusterId::of_text(&it.source_cluster_id) != standby_id) {
            let message = format!("mirror {name} copies from another cluster: choose a name with --as");
            return Err(at_primary(CliError::failed(message)));
        }
        Ok(Self { args, selection, signals, standby_id: standby_id.to_string(), standby, primary })
    }

    async fn run(&self) -> CliResult<MirrorChange> {
        let earlier = self.primary.mirror(self.args.return_name()).ok();
        let outline = match self.standby.mirror(&self.selection.name) {
            Ok(outline) => outline,
            Err(not_found) => {
                let finished = earlier.filter(|it| return_mirror::is_following(it)).ok_or(not_found)?;
                let mut change = change_of(finished.topics.iter().map(|topic| topic.name.clone()));
                change.warnings.push(format!(
                    "there is no mirror {} here, so nothing was changed: these topics were reversed earlier",
                    self.selection.name
                ));
                return Ok(change);
            }
        };
        let topics = self.selection.for_cutover(outline).unwrap_or_default();
        // If a check fails, only what an interrupted command has stopped needs an undo.
        let mut stopped = self.pending(outline, &topics);
        let demoted = BTreeSet::from_iter(
            earlier.iter().flat_map(|it| &it.topics).filter(|it| is_demoted(it)).map(|it| &it.name),
        );
        stopped.retain(|name| demoted.contains(name));
        let Plan { topics, pending, warnings } = self.or_undo(&stopped, Box::pin(self.prepare())).await?;
        if self.selection.dry_run {
            return Ok(MirrorChange { warnings, ..change_of(topics) });
        }
        let mut change = self.or_undo(&pending, Box::pin(self.switch(&topics, &pending))).await?;
        self.follow(&topics).await.map_err(|error| {
            error.context("this cluster accepts writes, but the former primary does not follow it yet, so repeat this command")
        })?;
        change.warnings.extend(warnings);
        self.delete_old_mirror(&mut change).await?;
        Ok(change)
    }

    fn pending(&self, mirror: &MirrorDescription, topics: &BTreeSet<String>) -> BTreeSet<String> {
        checks::cutover(self.selection, mirror, topics).pending().map(|topic| topic.name.clone()).collect()
    }

    /// Finds obstacles, and changes nothing.
    async fn prepare(&self) -> CliResult<Plan> {
        let name = &self.selection.name;
        let mirror = self.standby.describe(name, Refresh::Everything).await?;
        let topics = self.selection.for_cutover(&mirror)?;
        let cutover = checks::cutover(self.selection, &mirror, &topics);
        self.args.cutover.check(&cutover)?;
        let mut warnings = Vec::from_iter(self.check_overrides(&cutover).await?);
        self.wait_for_backlog(mirror, &topics).await?;
        // The backlog may have revealed losses.
        let mirror = self.standby.describe(name, Refresh::Everything).await?;
        let cutover = checks::cutover(self.selection, &mirror, &topics);
        self.args.cutover.check(&cutover)?;
        checks::fail_for(&cutover.uncopied_state())?;
        if self.selection.dry_run {
            self.create_return_mirror().await.map_err(at_primary)?;
            warnings.extend(cutover.warnings());
        }
        Ok(Plan { pending: self.pending(&mirror, &topics), topics, warnings })
    }

    async fn switch(&self, topics: &BTreeSet<String>, pending: &BTreeSet<String>) -> CliResult<MirrorChange> {
        self.create_return_mirror().await.map_err(at_primary)?;
        let stop_versions = self.stop_primary(pending).await.map_err(at_primary)?;
        let waiting = Waiting::new(self.args.wait);
        promote(&self.standby, &self.args.cutover, topics, &stop_versions, Duration::ZERO, waiting).await
    }

    /// Runs a step, and reopens the topics at the primary if it fails or is interrupted.
    async fn or_undo<T>(
        &self,
        topics: &BTreeSet<String>,
        step: impl Future<Output = CliResult<T>>,
    ) -> CliResult<T> {
        let (mut error, signal) = tokio::select! {
            result = step => match result {
                Ok(value) => return Ok(value),
                Err(error) => (error, None),
            },
            signal = self.signals.first() => (CliError::failed(format!("interrupted by {}", signal.name())), Some(signal)),
        };
        if !topics.is_empty() && !self.selection.dry_run {
            let undo = self.undo(topics).await;
            error = match undo.and_then(|change| Report::new(&self.selection.name, false, &change).finish()) {
                Ok(()) => error.context("the reversal was undone, and the primary accepts writes"),
                Err(cause) => CliError::new(error.failure(), format!("{error}; {}", still_stopped(cause))),
            };
        }
        match signal {
            Some(signal) => exit_after(signal, &error),
            None => Err(error),
        }
    }

    async fn undo(&self, topics: &BTreeSet<String>) -> CliResult<MirrorChange> {
        let undo = Undo {
            standby: &self.standby,
            primary: &self.primary,
            forward_name: &self.selection.name,
            return_name: self.args.return_name(),
        };
        Box::pin(undo.run(topics)).await
    }

    async fn abort(&self) -> CliResult<MirrorChange> {
        let mirror = self.standby.mirror(&self.selection.name)?;
        let topics = self.selection.for_cutover(mirror)?;
        let cutover = checks::cutover(self.selection, mirror, &topics);
        let plan = AbortPlan::new(&cutover, &self.primary.mirrors, self.args.return_name());
        let mut change = match self.selection.dry_run {
            true => change_of(plan.stopped),
            false => self.undo(&plan.cancellable).await.map_err(still_stopped)?,
        };
        change.blockers.extend(plan.blockers);
        Ok(change)
    }

    /// Copies what the primary has now before stopping it, which keeps the interruption short.
    async fn wait_for_backlog(&self, mut mirror: MirrorDescription, topics: &BTreeSet<String>) -> CliResult {
        let mut waiting = Waiting::new(self.args.wait);
        let mut backlog = Backlog::default();
        loop {
            let blockers = backlog.observe(checks::cutover(self.selection, &mirror, topics).pending());
            if blockers.is_empty() {
                return Ok(());
            }
            waiting.blocked_by(&blockers).await.map_err(|error| error.context("not reversed"))?;
            mirror = self.standby.describe(&self.selection.name, Refresh::Ends).await?;
        }
    }

    /// The topics keep the values of the mirror's overrides, and the primary will copy them. Fails if that would delete
    /// records, and returns a warning for each other value that changes there.
    async fn check_overrides(&self, cutover: &Cutover<'_>) -> CliResult<BTreeSet<String>> {
        let overrides = cutover.overrides().map_err(|refusal| CliError::failed(refusal.message))?;
        let has_copied_override = |topic: &&String| {
            let values = overrides.of_topic(topic);
            let copied = copied_configs(|name| values.get(name).map(String::as_str), &BTreeMap::new());
            !copied.values.is_empty() || !copied.unset.is_empty()
        };
        let topics = Vec::from_iter(cutover.pending().map(|topic| &topic.name).filter(has_copied_override));
        let mut warnings = BTreeSet::new();
        let mut losses = Vec::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            for description in topic_configs(&self.primary, topics).await.map_err(at_primary)? {
                let topic = description.target.unwrap_or_default().name;
                let values = overrides.of_topic(&topic);
                let lookup = |name: &str| values.get(name).map(String::as_str);
                let copied = copied_configs(lookup, &BTreeMap::new());
                for ConfigEntry { name, value: old, .. } in &description.entries {
                    let Some(new) = lookup(name).filter(|new| *new != old.as_str()) else { continue };
                    if deletes_sooner(name, old, new) {
                        losses.push(format!("topic {topic} has {name}={new} here and {old} at the primary"));
                    } else if copied.values.contains_key(name) || copied.unset.contains(name) {
                        warnings.insert(format!(
                            "the former primary also gets the mirror's override {name}={new}"
                        ));
                    }
                }
            }
        }
        if losses.is_empty() {
            return Ok(warnings);
        }
        Err(CliError::failed(format!(
            "the mirror's overrides would delete records in both clusters: {}. Remove them with `vltava mirror alter \
             --delete-config`, or set the same values at the primary",
            some_of(&losses, "; ")
        )))
    }

    async fn create_return_mirror(&self) -> CliResult {
        let name = self.args.return_name();
        if self.primary.mirror(name).is_err() {
            let forward = self.standby.settings(&self.selection.name)?;
            self.put_return_mirror(return_mirror::settings(name, &self.standby_id, forward)).await?;
        }
        Ok(())
    }

    async fn put_return_mirror(&self, settings: MirrorRecord) -> CliResult {
        let request = PutMirrorRequest {
            settings: Some(settings),
            dry_run: self.selection.dry_run,
            ..PutMirrorRequest::default()
        };
        self.primary.admin.put_mirror(request).await?;
        Ok(())
    }

    fn primary_request(&self, topics: &BTreeSet<String>) -> MirrorTopicsRequest {
        MirrorTopicsRequest { name: self.args.return_name().clone(), ..self.selection.request(topics) }
    }

    /// Returns the stop version of each topic.
    async fn stop_primary(&self, topics: &BTreeSet<String>) -> CliResult<BTreeMap<String, u64>> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = self.primary_request(topics);
        let mut waiting = Waiting::new(self.args.wait);
        loop {
            if let Some(change) =
                waiting.check(self.primary.admin.demote_topics(request.clone()).await).await?
            {
                return Ok(change.topics.into_iter().map(|topic| (topic.name, topic.stop_version)).collect());
            }
        }
    }

    async fn follow(&self, topics: &BTreeSet<String>) -> CliResult {
        let request = self.primary_request(topics);
        let mut waiting = Waiting::new(self.args.wait);
        while waiting.check(self.primary.admin.resync_mirror(request.clone()).await).await?.is_none() {}
        let mirror = self.primary.current(self.args.return_name()).await?;
        if let Some(settings) =
            mirror.filter(return_mirror::is_provisional).and_then(|mirror| mirror.settings)
        {
            self.put_return_mirror(MirrorRecord { paused: false, ..settings }).await?;
        }
        Ok(())
    }

    /// A mirror that was reversed topic by topic stays, since it may watch other promoted topics for late writes.
    async fn delete_old_mirror(&self, change: &mut MirrorChange) -> CliResult {
        let name = &self.selection.name;
        if !self.selection.topics.is_empty() {
            return Ok(());
        }
        let mirror = self.standby.describe(name, Refresh::Everything).await?;
        for topic in mirror.topics.iter().filter(|topic| is_pending(topic)) {
            change.blockers.push(format!("topic {} was created meanwhile: repeat the command", topic.name));
        }
        if change.blockers.is_empty() {
            self.standby.admin.delete_mirror(DeleteMirrorRequest { name: name.clone() }).await?;
        }
        Ok(())
    }
}
