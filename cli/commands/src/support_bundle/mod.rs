//! `vltava support-bundle`: one file with all that somebody needs who looks into a case from afar. It is made
//! when things are broken, so it takes what it can get, and lists the rest.

mod archive;
mod bundle;
mod commands;
mod nodes;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use clap::Args;
use serde::Serialize;

use self::bundle::Bundle;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};
use crate::text::one_line;
use crate::{disk_usage, files};

/// Without `--timeout`: how long a request is tried, and how long a command with many requests may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Collect configs, logs, metrics and state of all nodes in one file
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava support-bundle
  vltava support-bundle --file case-17.tar.gz
  kubectl exec vltava-1 -- vltava support-bundle --file - > bundle.tar.gz

The bundle contains no passwords, keys or records. It does contain addresses and the names of topics, \
groups and users.

Anything that cannot be collected is listed in the output and in the bundle's README.txt, and the exit \
code is still 0. The command fails only if nothing can be collected. A complete bundle requires `alter` \
(for logs) and `describe-configs` on the cluster, and `describe` on topics and groups.")]
pub struct SupportBundleArgs {
    /// Output file, or - for standard output [default: vltava-support-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Serialize)]
struct BundleReport {
    file: String,
    bytes: u64,
    files: Vec<String>,
    missing: Vec<Missing>,
}

#[derive(Serialize)]
struct Missing {
    what: String,
    why: String,
}

pub async fn run(args: SupportBundleArgs, version: &str, context: &Context) -> CliResult {
    let now = Utc::now();
    let name = format!("vltava-support-{}", now.format("%Y%m%dT%H%M%SZ"));
    let path = args.file.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let is_piped = path == Path::new("-");
    if is_piped && io::stdout().is_terminal() {
        return Err(CliError::usage("cannot write a support bundle to a terminal: add `> bundle.tar.gz`"));
    }
    let bundle = collect(context).await?;
    let missing: Vec<Missing> = bundle.missing.iter().map(Missing::from).collect();
    let readme = readme(version, context, now, &missing);
    let contents = bundle.files.iter().map(|(path, content)| (path.as_str(), content.as_slice()));
    let contents = [("README.txt", readme.as_bytes())].into_iter().chain(contents);
    let contents: Vec<_> = contents.map(|(path, content)| (format!("{name}/{path}"), content)).collect();
    let time = u32::try_from(now.timestamp()).unwrap_or_default();
    let packed = archive::pack(&contents, time).map_err(CliError::failed)?;
    let report = BundleReport {
        file: path.display().to_string(),
        bytes: packed.len() as u64,
        files: bundle.files.into_keys().collect(),
        missing,
    };
    if is_piped {
        eprint!("{}", missing_text(&report.missing));
        return output::write_out(&packed);
    }
    files::write_new(&path, &packed).map_err(|error| files::write_error(&path, "--file", &error))?;
    output::print(context.format, &report, |report| {
        let size = disk_usage::size_text(Some(report.bytes));
        let (file, count) = (one_line(&report.file), report.files.len());
        format!("Wrote {file}: {count} files, {size}.\n{}", missing_text(&report.missing))
    })
}

/// # Errors
/// When nothing at all can be had.
async fn collect(context: &Context) -> CliResult<Bundle> {
    // Well within `--timeout`, at which the whole command would be given up.
    let timeout = context.timeout.map_or(REQUEST_TIMEOUT, |timeout| timeout / 2);
    let limit = context.timeout.unwrap_or(COMMAND_TIMEOUT);
    let context = &Context { format: Format::Json, timeout: Some(timeout), ..context.clone() };
    let (state, nodes) = tokio::join!(commands::collect(context, limit), nodes::collect(context));
    let mut bundle: Bundle = [state, nodes?].into_iter().collect();
    if bundle.files.is_empty() && !bundle.missing.is_empty() {
        return Err(bundle.missing.remove(0).1.context("nothing could be collected"));
    }
    Ok(bundle)
}

impl From<&(String, CliError)> for Missing {
    /// Without the hints in further lines, which would be repeated for each file.
    fn from((what, error): &(String, CliError)) -> Self {
        Self { what: what.clone(), why: one_line(error.to_string().lines().next().unwrap_or_default()) }
    }
}

fn missing_text(missing: &[Missing]) -> String {
    if missing.is_empty() {
        return "Nothing is missing.\n".to_owned();
    }
    let lines: String = missing.iter().map(|Missing { what, why }| format!("  {what}: {why}\n")).collect();
    format!("Missing:\n{lines}")
}

fn readme(version: &str, context: &Context, now: DateTime<Utc>, missing: &[Missing]) -> String {
    let commands = commands::COMMANDS.iter().map(|(file, line)| format!("  {file:<29}vltava {line}\n"));
    format!(
        "Made at {} by vltava {version}, which asked {}.

{}
Lists have only the topics, groups and transactions that the user may describe.

{}  mirrors.json                 the settings and last known status of each mirror
  healing.json                 vltava healing status
  nodes/ID/status.json         version, clock, machine and readiness
  nodes/ID/metrics.txt         the page /metrics
  nodes/ID/configs.properties  the properties that it was started with, without secrets
  nodes/ID/log.txt             the last MiB of its log since it was started
",
        now.to_rfc3339_opts(SecondsFormat::Secs, true),
        context.servers.join(","),
        missing_text(missing),
        commands.collect::<String>(),
    )
}
