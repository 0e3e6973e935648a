//! `vltava mirror reverse`. A mirror only reads its source, so this command changes the primary with the user's login.
//!
//! Each step is recorded in the metadata of one of the clusters, and a repeated command skips those that are done. At no
//! point do both clusters accept writes to a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use vltava_client::Security;
use vltava_health::mirrors::state_of;
use vltava_mirror::configs::copied_configs;
use vltava_mirror::retention::deletes_sooner;
use vltava_model::{ClusterId, MirrorState};
use vltava_proto::v1::{
    ConfigDescription, ConfigEntry, ConfigResource, ConfigTarget, DeleteMirrorRequest, MirrorChange,
    MirrorDescription, MirrorProblemKind, MirrorRecord, MirrorTopicChange, MirrorTopicsRequest,
    PutMirrorRequest,
};

use super::promote::{check_promotable, promote};
use super::report::{Report, some_of};
use super::selection::TopicArgs;
use super::waiting::Waiting;
use super::{Refresh, Session, checks};
use crate::context::Context;
use crate::contexts;
use crate::exit::{CliError, CliResult};
use crate::global_flags::{read_command_config, seconds, server_address};

/// Bounds the size of a response with configs.
const TOPICS_PER_REQUEST: usize = 100;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("primary").required(true)), after_help = "\
Examples:
  vltava --context west mirror reverse east --primary-context east --as west --dry-run
  vltava mirror reverse east --primary-server east1:7092 --as west

Run it on the standby. It stops writes at the primary, waits for open transactions, promotes this cluster, and makes the \
primary follow it. The primary's brokers need a source file that leads to this cluster, named as in --as. If the command is \
interrupted, repeat it.")]
pub struct ReverseArgs {
    #[command(flatten)]
    selection: TopicArgs,
    /// The primary, by its name in `vltava context list`
    #[arg(long, value_name = "NAME", group = "primary")]
    primary_context: Option<String>,
    /// The primary's gRPC addresses, comma-separated
    #[arg(long, value_name = "HOST:PORT", group = "primary", value_delimiter = ',', value_parser = server_address)]
    primary_server: Vec<String>,
    /// Properties file with TLS and authentication settings for the primary
    #[arg(long, value_name = "FILE")]
    primary_command_config: Option<PathBuf>,
    /// The mirror by which the primary then follows this cluster [default: the same name]
    #[arg(long = "as", value_name = "NAME")]
    return_mirror: Option<String>,
    /// How long to wait at each step, such as for open transactions
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = seconds)]
    wait: Duration,
}

impl ReverseArgs {
    /// The standby's login is never sent to the primary.
    fn primary_context(&self, standby: &Context) -> CliResult<Context> {
        let mut context = standby.clone();
        context.name = self.primary_context.clone();
        context.servers = self.primary_server.clone();
        context.command_config = self.primary_command_config.clone();
        if let Some(name) = &self.primary_context {
            let connection = contexts::connection_named(&standby.home, name)?;
            context.servers = connection.servers;
            context.command_config = context.command_config.or(connection.command_config);
        }
        context.security = match &context.command_config {
            Some(file) => read_command_config(file)?.security,
            None => Security::default(),
        };
        Ok(context)
    }

    fn return_name(&self) -> &String {
        self.return_mirror.as_ref().unwrap_or(&self.selection.name)
    }
}

struct Reversal<'a> {
    args: &'a ReverseArgs,
    standby: Session,
    primary: Session,
}

fn at_primary(error: impl Into<CliError>) -> CliError {
    error.into().context("at the primary")
}

async fn cluster_id(session: &Session) -> CliResult<String> {
    let id = ClusterId::from_slice(&session.admin.describe_cluster().await?.cluster_id);
    id.map(|id| id.to_string()).ok_or_else(|| CliError::failed("the cluster has no id yet"))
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
    let standby = Session::open(context).await?;
    let primary = Session::open(&args.primary_context(context)?).await.map_err(at_primary)?;
    let change = Reversal { args: &args, standby, primary }.run().await?;
    let advice = format!(
        "This cluster is their primary: restart the clients here. The other cluster follows with mirror {}.\n",
        args.return_name()
    );
    Report::new(&args.selection.name, args.selection.dry_run, &change).print(context, "reversed", &advice)
}

fn change_of(names: impl IntoIterator<Item = String>) -> MirrorChange {
    let topics = names.into_iter().map(|name| MirrorTopicChange { name, ..MirrorTopicChange::default() });
    MirrorChange { topics: topics.collect(), ..MirrorChange::default() }
}

/// Brokers warn about a group that has moved here but is further ahead at the primary. The return mirror would overwrite
/// those offsets.
fn check_groups(mirror: &MirrorDescription, topics: &BTreeSet<&String>) -> CliResult {
    let mut blockers = Vec::new();
    for problem in &mirror.problems {
        if problem.kind() == MirrorProblemKind::Warning
            && !problem.group_id.is_empty()
            && topics.contains(&problem.topic)
        {
            blockers.push(format!("topic {}: {}", problem.topic, problem.cause));
        }
    }
    if blockers.is_empty() { Ok(()) } else { Err(CliError::failed(some_of(&blockers, "; "))) }
}

impl Reversal<'_> {
    async fn run(&self) -> CliResult<MirrorChange> {
        let selection = &self.args.selection;
        let standby_id = cluster_id(&self.standby).await?;
        let settings = match self.standby.settings(&selection.name) {
            Ok(settings) => settings,
            Err(not_found) => return self.finished_earlier(&standby_id).ok_or(not_found),
        };
        if cluster_id(&self.primary).await.map_err(at_primary)? != settings.source_cluster_id {
            return Err(CliError::failed(format!(
                "the given primary is not the source of mirror {}",
                selection.name
            )));
        }
        let mirror = self.standby.describe(&selection.name, Refresh::Everything).await?;
        let topics = selection.for_cutover(&mirror)?;
        check_promotable(selection, &mirror, &topics)?;
        let unpromoted = mirror.topics.iter().filter(|topic| state_of(topic) != MirrorState::Promoted);
        let pending: BTreeSet<_> =
            unpromoted.map(|topic| &topic.name).filter(|name| topics.contains(*name)).collect();
        check_groups(&mirror, &pending)?;
        let override_warnings = self.check_overrides(&settings, &pending).await?;
        self.wait_for_backlog(mirror.clone(), &pending).await?;
        self.create_return_mirror(settings, standby_id).await.map_err(at_primary)?;
        if selection.dry_run {
            let mut warnings = checks::warnings(selection, &mirror, &topics);
            warnings.extend(override_warnings);
            return Ok(MirrorChange { warnings, ..change_of(topics) });
        }
        let switch = async {
            self.stop_primary(&pending).await.map_err(at_primary)?;
            promote(&self.standby, selection, &topics, Duration::ZERO, Waiting::new(self.args.wait)).await
        };
        let mut change = switch.await.map_err(|error| {
            error.context(
                "the primary's topics may be stopped, so repeat this command when the following is resolved",
            )
        })?;
        self.follow(&topics).await.map_err(|error| {
            error.context("this cluster accepts writes, but the former primary does not follow it yet")
        })?;
        change.warnings.extend(override_warnings);
        self.delete_old_mirror(&mut change).await?;
        Ok(change)
    }

    fn finished_earlier(&self, standby_id: &str) -> Option<MirrorChange> {
        let settings = self.primary.settings(self.args.return_name()).ok()?;
        let mirror =
            self.primary.mirrors.iter().find(|mirror| mirror.settings.as_ref() == Some(&settings))?;
        let is_finished = settings.source_cluster_id == standby_id
            && !mirror.topics.is_empty()
            && mirror.topics.iter().all(|topic| state_of(topic) == MirrorState::Following);
        is_finished.then(|| change_of(mirror.topics.iter().map(|topic| topic.name.clone())))
    }

    /// Copies what the primary has now before stopping it, which keeps the interruption short.
    async fn wait_for_backlog(&self, mut mirror: MirrorDescription, topics: &BTreeSet<&String>) -> CliResult {
        let mut waiting = Waiting::new(self.args.wait);
        let mut goals = BTreeMap::new();
        loop {
            let mut blockers = Vec::new();
            let following = mirror.topics.iter().filter(|topic| state_of(topic) == MirrorState::Following);
            for topic in following.filter(|topic| topics.contains(&topic.name)) {
                for status in &topic.partitions {
                    let name = format!("{}-{}", topic.name, status.partition);
                    let Some(stable) = status.source_stable_offset else {
                        blockers.push(format!("{name} has an unknown lag: {}", status.error));
                        continue;
                    };
                    if status.end_offset < Some(*goals.entry(name.clone()).or_insert(stable)) {
                        blockers.push(format!("{name} is still catching up"));
                    }
                }
            }
            if blockers.is_empty() {
                return Ok(());
            }
            waiting.blocked_by(&blockers).await?;
            mirror = self.standby.describe(&self.args.selection.name, Refresh::Ends).await?;
        }
    }

    /// The topics keep the values of the mirror's overrides, and the primary will copy them. Fails if that would delete
    /// records, and returns a warning for each other value that changes there.
    async fn check_overrides(
        &self,
        settings: &MirrorRecord,
        topics: &BTreeSet<&String>,
    ) -> CliResult<BTreeSet<String>> {
        let lookup =
            |name: &str| settings.configs.iter().find(|it| it.name == name).map(|it| it.value.as_str());
        let copied = copied_configs(lookup, &BTreeMap::new());
        let mut warnings = BTreeSet::new();
        if copied.values.is_empty() && copied.unset.is_empty() {
            return Ok(warnings);
        }
        let mut losses = Vec::new();
        for topics in Vec::from_iter(topics.iter().copied()).chunks(TOPICS_PER_REQUEST) {
            for description in topic_configs(&self.primary, topics).await.map_err(at_primary)? {
                let topic = description.target.unwrap_or_default().name;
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

    async fn create_return_mirror(&self, forward: MirrorRecord, standby_id: String) -> CliResult {
        let name = self.args.return_name();
        if let Ok(existing) = self.primary.settings(name) {
            if existing.source_cluster_id == standby_id {
                return Ok(());
            }
            return Err(CliError::failed(format!(
                "mirror {name} copies from another cluster: choose a name with --as"
            )));
        }
        // Config overrides and the replication factor describe the standby, and are not carried over.
        let settings = MirrorRecord {
            name: name.clone(),
            source: name.clone(),
            source_cluster_id: standby_id,
            topics: forward.topics,
            exclude_topics: forward.exclude_topics,
            groups: forward.groups,
            exclude_groups: forward.exclude_groups,
            rate_bytes_per_second: forward.rate_bytes_per_second,
            ..MirrorRecord::default()
        };
        let request = PutMirrorRequest { settings: Some(settings), dry_run: self.args.selection.dry_run };
        self.primary.admin.put_mirror(request).await?;
        Ok(())
    }

    fn primary_request<'a>(&self, topics: impl IntoIterator<Item = &'a String>) -> MirrorTopicsRequest {
        MirrorTopicsRequest { name: self.args.return_name().clone(), ..self.args.selection.request(topics) }
    }

    async fn stop_primary(&self, topics: &BTreeSet<&String>) -> CliResult {
        if topics.is_empty() {
            return Ok(());
        }
        let request = self.primary_request(topics.iter().copied());
        let mut waiting = Waiting::new(self.args.wait);
        while waiting.check(self.primary.admin.demote_topics(request.clone()).await).await?.is_none() {}
        Ok(())
    }

    async fn follow(&self, topics: &BTreeSet<String>) -> CliResult {
        let request = self.primary_request(topics);
        let mut waiting = Waiting::new(self.args.wait);
        while waiting.check(self.primary.admin.resync_mirror(request.clone()).await).await?.is_none() {}
        Ok(())
    }

    /// A mirror that was reversed topic by topic stays, since it may watch other promoted topics for late writes.
    async fn delete_old_mirror(&self, change: &mut MirrorChange) -> CliResult {
        let name = &self.args.selection.name;
        if !self.args.selection.topics.is_empty() {
            return Ok(());
        }
        let mirror = self.standby.describe(name, Refresh::Everything).await?;
        for topic in mirror.topics.iter().filter(|topic| state_of(topic) != MirrorState::Promoted) {
            change.blockers.push(format!("topic {} was created meanwhile: repeat the command", topic.name));
        }
        if change.blockers.is_empty() {
            self.standby.admin.delete_mirror(DeleteMirrorRequest { name: name.clone() }).await?;
        }
        Ok(())
    }
}
