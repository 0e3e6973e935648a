//! `vltava schemas import`: reads both registries, writes what the target lacks, and reads the target again to verify it.

mod plan;
mod settings;
mod snapshot;
mod spellings;
mod warnings;
mod writer;

use std::path::PathBuf;

use clap::Args;
use futures_util::TryFutureExt;
use serde::Serialize;
use vltava_schemas::SchemaEngine;
use vltava_schemas::client::RegistryClient;

use self::plan::{Plan, Step};
use self::snapshot::{Side, Snapshot};
use super::check::problem_lines;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, counted, grouped};
use crate::schema_registry::{self, RegistryProperties, RegistryUrls};
use crate::signals::Signals;
use crate::text::one_line;

/// `--output json` lists all problems.
const LISTED_MAX: usize = 20;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas import --from http://old-registry:8081 --dry-run
  vltava schemas import --from https://old-registry:8081 --from-config old.properties

The command copies all versions with their ids, including soft-deleted ones, the compatibility settings and the modes. It \
exits with 1 if the source's subjects still differ afterwards. The target is \
always the cluster's built-in registry, which refuses other new schemas during the import. If an id or a version has a \
different schema there, nothing is written. Run the command again to resume it, or to copy newer versions.")]
pub struct ImportArgs {
    /// The registry to copy (comma-separated URLs). Set its credentials in VLTAVA_SCHEMA_REGISTRY_USER_INFO as USER:PASSWORD
    #[arg(long, value_name = "URL")]
    from: RegistryUrls,

    /// Properties file for that registry, with basic.auth.user.info and schema.registry.ssl.* settings
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,

    /// Report what would be copied, and any conflicts, without changing anything
    #[arg(long)]
    dry_run: bool,

    /// Neither copy nor compare modes, for a source that is read-only only for the move
    #[arg(long)]
    without_modes: bool,
}

#[derive(Serialize)]
struct ImportReport {
    dry_run: bool,
    /// The totals of the source.
    subjects: usize,
    versions: usize,
    imported_versions: usize,
    /// Deletions, configurations and id reservations that the target lacked.
    other_changes: usize,
    /// Describes those that change a config or a mode.
    setting_changes: Vec<String>,
    differences: Vec<String>,
    conflicts: Vec<String>,
    failures: Vec<String>,
    notes: Vec<String>,
}

pub async fn run(args: ImportArgs, urls: Option<&RegistryUrls>, context: &Context) -> CliResult {
    if urls.is_some() {
        return Err(CliError::usage(
            "an import writes to the registry of the cluster at --server: remove --schema-registry",
        ));
    }
    let file = args.from_config.as_deref();
    let properties = file.map(RegistryProperties::of_file).transpose()?.unwrap_or_default();
    let source = schema_registry::connect_http(properties.options_of_file(args.from.clone(), file), context);
    let signals = Signals::handle()?;
    let target = tokio::select! {
        target = schema_registry::connect_built_in(context) => target?,
        signal = signals.first() => signal.exit(),
    };
    let report = tokio::select! {
        report = import(&source, &target, &args, &signals) => report?,
        signal = signals.second() => signal.exit(),
    };
    output::print(context.format, &report, report_text)?;
    if !report.conflicts.is_empty() {
        return Err(CliError::failed(format!(
            "nothing was imported, because of {}: import into a registry that has not used these ids and versions",
            counted(report.conflicts.len() as u64, "conflict")
        )));
    }
    match report.failures.len() as u64 {
        0 if report.differences.is_empty() => Ok(()),
        0 => Err(CliError::failed(format!(
            "the imported schemas differ from the source's: {}",
            counted(report.differences.len() as u64, "difference")
        ))),
        count => Err(CliError::failed(format!(
            "the import is incomplete, because {} failed",
            counted(count, "change")
        ))),
    }
}

async fn import(
    source_client: &RegistryClient,
    target: &RegistryClient,
    args: &ImportArgs,
    signals: &Signals,
) -> CliResult<ImportReport> {
    let dry_run = args.dry_run;
    let side = if args.without_modes { Side::SourceWithoutModes } else { Side::Source };
    let engine = SchemaEngine::new();
    let action = "reading the source";
    let mut source = read(action, signals, Snapshot::read(source_client, side, action).err_into()).await?;
    let omissions =
        read(action, signals, spellings::unify_source(&engine, source_client, &mut source)).await?;
    let read_target = async |action: &str| {
        let snapshot = Snapshot::read(target, Side::TargetOf(&source), action).err_into();
        let mut snapshot = read(action, signals, snapshot).await?;
        read(action, signals, spellings::unify_target(&engine, &source, &mut snapshot)).await?;
        CliResult::Ok(snapshot)
    };
    let mut current = read_target("reading the target").await?;
    let plan = Plan::new(&source, &current);
    let mut report = ImportReport {
        dry_run,
        subjects: source.subjects().len(),
        versions: source.versions.len() + omissions.len(),
        imported_versions: plan.registrations(),
        other_changes: plan.steps.len() - plan.registrations(),
        setting_changes: Vec::new(),
        differences: [&omissions[..], &plan.differences].concat(),
        conflicts: plan.conflicts,
        failures: Vec::new(),
        notes: plan.notes,
    };
    if !report.conflicts.is_empty() {
        return Ok(ImportReport { imported_versions: 0, other_changes: 0, ..report });
    }
    report.notes.extend(warnings::encryption(&source));
    tokio::select! {
        notes = warnings::defects(&engine, &source, &plan.steps) => report.notes.extend(notes?),
        signal = signals.first() => signal.exit(),
    }
    let settings = plan
        .steps
        .iter()
        .filter(|step| matches!(step, Step::Configure { .. } | Step::SetLevel { .. } | Step::SetMode { .. }));
    report.setting_changes = settings.map(Step::to_string).collect();
    report.notes.extend(warnings::read_only(&plan.steps));
    if !dry_run && !plan.steps.is_empty() {
        report.failures = writer::apply(target, &plan.steps, signals).await?;
        current = read_target("verifying the target").await?;
        report.differences = omissions;
        report.verify(Plan::new(&source, &current), &current);
    }
    report.notes.extend(warnings::remaining_modes(&current));
    Ok(report)
}

/// Runs work that changes nothing, so that a signal can end it at once.
async fn read<T>(action: &str, signals: &Signals, work: impl Future<Output = CliResult<T>>) -> CliResult<T> {
    tokio::select! {
        result = work => result.map_err(|error| error.context(action)),
        signal = signals.first() => signal.exit(),
    }
}

impl ImportReport {
    /// `rest` is what still differs after the import.
    fn verify(&mut self, rest: Plan<'_>, target: &Snapshot) {
        self.imported_versions = self.imported_versions.saturating_sub(rest.registrations());
        self.other_changes = self.other_changes.saturating_sub(rest.steps.len() - rest.registrations());
        if self.failures.is_empty() {
            for step in rest.steps {
                match step {
                    Step::Configure { scope, config }
                        if target.levels.get(scope).map(|it| &it.effective)
                            == config.compatibility.as_ref() =>
                    {
                        self.notes.push(format!(
                            "the request to {step} had settings that the target ignores: {}",
                            serde_json::json!(config)
                        ))
                    }
                    _ => self.failures.push(format!("the request to {step} had no effect")),
                }
            }
        }
        self.failures.extend(rest.conflicts);
        self.differences.extend(rest.differences);
    }
}

fn report_text(report: &ImportReport) -> String {
    let mut text = format!(
        "{} {} of the source's {} in {}, with {}.\n",
        if report.dry_run { "Would import" } else { "Imported" },
        grouped(report.imported_versions as u64),
        counted(report.versions as u64, "version"),
        counted(report.subjects as u64, "subject"),
        counted(report.other_changes as u64, "other change")
    );
    if report.conflicts.is_empty()
        && report.failures.is_empty()
        && report.differences.is_empty()
        && !report.dry_run
    {
        text += "The cluster has every version with its original id.\n";
    }
    for problems in [&report.setting_changes, &report.conflicts, &report.failures, &report.differences] {
        text += &problem_lines(&problems[..problems.len().min(LISTED_MAX)]);
        if problems.len() > LISTED_MAX {
            text += &format!("- and {} more, which --output json lists\n", problems.len() - LISTED_MAX);
        }
    }
    text.extend(report.notes.iter().map(|note| format!("Note: {}\n", one_line(note))));
    text
}
