//! `vltava mirror create`, `alter`, `list`, `pause`, `resume` and `delete`.

use std::collections::BTreeMap;

use clap::Args;
use indicatif::BinaryBytes;
use serde::Serialize;
use vltava_health::mirrors::state_of;
use vltava_health::shell::CommandLine;
use vltava_mirror::Selection;
use vltava_proto::v1::{DeleteMirrorRequest, KeptConfig, MirrorDescription, MirrorRecord, PutMirrorRequest};

use super::Session;
use super::report::{Report, confirm, some_of};
use super::selection::TopicArgs;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::table::Rows;
use crate::text::{self, one_line};
use crate::{backup, confirmation, output};

#[derive(Args, Debug)]
pub struct SettingsArgs {
    /// The mirror
    name: String,
    /// Topics to copy, including future ones; can be repeated
    #[arg(long, value_name = "REGEX")]
    topics: Vec<String>,
    /// Topics to leave out; can be repeated
    #[arg(long, value_name = "REGEX")]
    exclude: Vec<String>,
    /// Groups whose offsets are copied, or '' for none; can be repeated [default: all]
    #[arg(long, value_name = "REGEX")]
    groups: Vec<String>,
    /// Groups to leave out; can be repeated
    #[arg(long, value_name = "REGEX")]
    exclude_groups: Vec<String>,
    /// Remove the copied progress of groups that the source has deleted [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prune_groups: Option<bool>,
    /// Maximum bytes per second for all brokers together, such as 50MiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    rate: Option<Rate>,
    /// A topic config that takes precedence over the source's, on all topics or those that match; can be repeated
    #[arg(long = "config", value_name = "[REGEX:]NAME=VALUE", value_parser = text::config)]
    configs: Vec<(String, String)>,
    /// Replicas of new topics [default: the cluster's]
    #[arg(long, value_name = "N")]
    replication_factor: Option<u32>,
    /// Connect with SOURCE.properties in the brokers' mirror.sources.dir [default: the mirror's name]
    #[arg(long)]
    source: Option<String>,
    /// Show which topics would be copied, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before an override changes the cleanup policy of topics, or before topics are released
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args, Debug)]
pub struct AlterArgs {
    #[command(flatten)]
    settings: SettingsArgs,
    /// Remove a --config override; can be repeated
    #[arg(long, value_name = "[REGEX:]NAME")]
    delete_config: Vec<String>,
    /// Stop copying the topics that the patterns no longer select, and make them writable here
    #[arg(long)]
    release_excluded: bool,
}

/// Bytes per second; `None` is unlimited.
#[derive(Clone, Copy, Debug)]
struct Rate(Option<u64>);

fn parse_rate(text: &str) -> Result<Rate, String> {
    match text {
        "unlimited" => Ok(Rate(None)),
        _ => backup::parse_rate(text).map(|rate| Rate(Some(rate.get()))),
    }
}

impl SettingsArgs {
    fn request(&self, old: MirrorRecord) -> PutMirrorRequest {
        PutMirrorRequest {
            settings: Some(self.applied_to(old)),
            dry_run: self.dry_run,
            release_excluded: false,
        }
    }

    fn applied_to(&self, old: MirrorRecord) -> MirrorRecord {
        let mut configs = configs_of(&old);
        configs.extend(self.configs.iter().cloned());
        MirrorRecord {
            source: self.source.clone().unwrap_or(old.source),
            topics: replaced(old.topics, &self.topics),
            exclude_topics: replaced(old.exclude_topics, &self.exclude),
            groups: replaced(old.groups, &self.groups),
            exclude_groups: replaced(old.exclude_groups, &self.exclude_groups),
            prune_groups: self.prune_groups.unwrap_or(old.prune_groups),
            rate_bytes_per_second: self.rate.map_or(old.rate_bytes_per_second, |rate| rate.0),
            configs: configs.into_iter().map(|(name, value)| KeptConfig { name, value }).collect(),
            replication_factor: self.replication_factor.unwrap_or(old.replication_factor),
            ..old
        }
    }
}

fn replaced(old: Vec<String>, flags: &[String]) -> Vec<String> {
    if flags.is_empty() { old } else { flags.iter().filter(|pattern| !pattern.is_empty()).cloned().collect() }
}

fn configs_of(settings: &MirrorRecord) -> BTreeMap<String, String> {
    settings.configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect()
}

pub async fn create(args: SettingsArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let name = &args.name;
    if session.settings(name).is_ok() {
        let message = format!("mirror {name} exists already: change it with `vltava mirror alter`");
        return Err(CliError::new(Failure::Exists, message));
    }
    let defaults = MirrorRecord {
        name: name.clone(),
        source: name.clone(),
        groups: vec![".*".to_owned()],
        ..MirrorRecord::default()
    };
    put(&session, &args, args.request(defaults), context).await
}

pub async fn alter(args: AlterArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let mut old = session.settings(&args.settings.name)?;
    for key in args.delete_config.iter().filter(|key| old.configs.iter().all(|config| config.name != **key)) {
        eprintln!(
            "vltava: warning: the mirror has no override {key:?}: see `vltava mirror list --output json`"
        );
    }
    old.configs.retain(|config| !args.delete_config.contains(&config.name));
    let request = PutMirrorRequest { release_excluded: args.release_excluded, ..args.settings.request(old) };
    let settings = request.settings.clone().unwrap_or_default();
    if args.release_excluded && !args.settings.dry_run && !args.settings.yes {
        // A mistyped pattern would open the whole standby.
        let topics = excluded_topics(&session.mirrors, &settings)?;
        if !topics.is_empty() {
            let consequences = format!(
                "These topics become writable, and can follow again only after a full copy: {}.\n",
                topics.join(", ")
            );
            let question = format!("Release {}?", output::counted(topics.len() as u64, "topic"));
            confirm(&consequences, &[], &question).await?;
        }
    }
    put(&session, &args.settings, request, context).await
}

/// The mirror's read-only topics that `settings` do not select.
fn excluded_topics(mirrors: &[MirrorDescription], settings: &MirrorRecord) -> CliResult<Vec<String>> {
    let selection = Selection::new(&settings.topics, &settings.exclude_topics).map_err(CliError::usage)?;
    let topics = mirrors
        .iter()
        .filter(|mirror| mirror.settings.as_ref().is_some_and(|it| it.name == settings.name))
        .flat_map(|mirror| &mirror.topics)
        .filter(|topic| state_of(topic).is_read_only() && !selection.matches_topic(&topic.name));
    Ok(topics.map(|topic| topic.name.clone()).collect())
}

async fn check_released(session: &Session, settings: &MirrorRecord) -> CliResult {
    let topics = excluded_topics(&session.admin.list_mirrors().await?, settings)?;
    if topics.is_empty() {
        return Ok(());
    }
    Err(CliError::failed(format!(
        "not released: {}. Finish their cutover, and repeat the command",
        some_of(&topics, ", ")
    )))
}

async fn put(
    session: &Session,
    args: &SettingsArgs,
    request: PutMirrorRequest,
    context: &Context,
) -> CliResult {
    // Scripts are not asked, and get the same warnings with the result.
    let overrides_cleanup =
        request.settings.iter().flat_map(|it| &it.configs).any(|it| it.name.ends_with("cleanup.policy"));
    if overrides_cleanup && !args.dry_run && !args.yes && confirmation::is_possible() {
        let preview = session.admin.put_mirror(PutMirrorRequest { dry_run: true, ..request.clone() }).await?;
        if !preview.cleanup_changes.is_empty() {
            let topics = output::counted(preview.cleanup_changes.len() as u64, "topic");
            let hint =
                "An override applies to all topics, unless it names some: --config TOPIC:NAME=VALUE.\n";
            confirm(hint, &preview.warnings, &format!("Change the cleanup policy of {topics}?")).await?;
        }
    }
    let release = request.settings.clone().filter(|_| request.release_excluded && !args.dry_run);
    let mut change = session.admin.put_mirror(request).await?;
    if let Some(settings) = &release {
        check_released(session, settings).await?;
    }
    if change.topics.is_empty() && change.blockers.is_empty() {
        let warning = "no topic matches yet: patterns match whole names, and the source's user needs Describe on its topics";
        change.warnings.push(warning.to_owned());
    }
    if !args.dry_run {
        // The settings are stored. The mirror keeps trying these topics, and health reports them until then.
        change.warnings.extend(change.blockers.drain(..).map(|blocker| format!("not copied yet: {blocker}")));
    }
    let advice =
        format!("Follow the progress with `{}`.\n", CommandLine::new("mirror status").operand(&args.name));
    Report::new(&args.name, args.dry_run, &change).print(context, "mirrored", &advice)
}

#[derive(Serialize)]
pub(super) struct MirrorView {
    name: String,
    source: String,
    source_cluster_id: String,
    topics: Vec<String>,
    exclude: Vec<String>,
    groups: Vec<String>,
    exclude_groups: Vec<String>,
    prune_groups: bool,
    deleted_topics: Vec<String>,
    rate: Option<u64>,
    configs: BTreeMap<String, String>,
    replication_factor: Option<u32>,
    paused: bool,
    /// How many topics are in each state.
    states: BTreeMap<&'static str, usize>,
}

impl MirrorView {
    pub(super) fn of(mirror: MirrorDescription) -> Self {
        let settings = mirror.settings.unwrap_or_default();
        let mut states = BTreeMap::new();
        for topic in &mirror.topics {
            *states.entry(state_of(topic).name()).or_default() += 1;
        }
        Self {
            configs: configs_of(&settings),
            name: settings.name,
            source: settings.source,
            source_cluster_id: settings.source_cluster_id,
            topics: settings.topics,
            exclude: settings.exclude_topics,
            groups: settings.groups,
            exclude_groups: settings.exclude_groups,
            prune_groups: settings.prune_groups,
            deleted_topics: settings.deleted_topics,
            rate: settings.rate_bytes_per_second,
            replication_factor: Some(settings.replication_factor).filter(|factor| *factor > 0),
            paused: settings.paused,
            states,
        }
    }
}

fn patterns(included: &[String], excluded: &[String]) -> String {
    let except = if excluded.is_empty() { "" } else { " except " };
    one_line(&format!("{}{except}{}", included.join(" "), excluded.join(" ")))
}

pub async fn list(context: &Context) -> CliResult {
    let mirrors: Vec<_> = Session::open(context).await?.mirrors.into_iter().map(MirrorView::of).collect();
    output::print(context.format, &mirrors, |mirrors| {
        if mirrors.is_empty() {
            return "There are no mirrors. Start one with `vltava mirror create`.\n".to_owned();
        }
        let mut rows = Rows::new(&["mirror", "source cluster", "topics", "groups", "rate", "states"]);
        for mirror in mirrors {
            let states: Vec<_> =
                mirror.states.iter().map(|(state, count)| format!("{count} {state}")).collect();
            rows.add([
                mirror.name.clone(),
                one_line(&mirror.source_cluster_id),
                patterns(&mirror.topics, &mirror.exclude),
                patterns(&mirror.groups, &mirror.exclude_groups),
                mirror.rate.map_or_else(|| "unlimited".to_owned(), |rate| format!("{}/s", BinaryBytes(rate))),
                states.join(", "),
            ]);
        }
        rows.render()
    })
}

pub async fn pause(args: TopicArgs, context: &Context) -> CliResult {
    let change = Session::open(context).await?.admin.pause_mirror(args.request(&args.topics)).await?;
    let advice = "Resume before the source's retention deletes records that are not copied.\n";
    Report::new(&args.name, args.dry_run, &change).print(context, "paused", advice)
}

pub async fn resume(args: TopicArgs, context: &Context) -> CliResult {
    let change = Session::open(context).await?.admin.resume_mirror(args.request(&args.topics)).await?;
    Report::new(&args.name, args.dry_run, &change).print(context, "resumed", "")
}

pub async fn delete(name: String, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    session.settings(&name)?;
    let change = session.admin.delete_mirror(DeleteMirrorRequest { name: name.clone() }).await?;
    Report::new(&name, false, &change).finish()?;
    output::print_deleted(context.format, "mirror", vec![name])
}
