//! `vltava cluster watch`: reports when a problem or a warning begins and ends, to standard output, URLs and
//! a command.
//!
//! It is a client and no part of a node, so that it also reports a cluster that is gone altogether.

mod delivery;
mod tracker;

use std::sync::Arc;
use std::time::Duration;

use chrono::{SecondsFormat, Utc};
use clap::Args;
use tokio::sync::broadcast;
use tokio::time::Instant;
use vltava_client::{Admin, TopicSurvey};
use vltava_health::Health;
use vltava_model::ErrorCode;
use vltava_transport::{Pem, ProxyAddress, WebAddress, WebOptions};

use self::delivery::{Notification, Receiver};
use self::tracker::{Change, Event, Observation, Severity, Tracker};
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::global_flags::seconds;
use crate::output::{self, Format};
use crate::text::one_line;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const INTERVAL_MIN: Duration = Duration::from_millis(200);

/// Notifications that wait for one receiver; the oldest are left out.
const WAITING_MAX: usize = 256;

/// Report when a problem or a warning begins and ends: here, to a URL, or to a command
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava cluster watch
  vltava cluster watch --url https://chat.example.com/hooks/abc --name production
  vltava cluster watch -- sh -c 'echo \"$VLTAVA_TEXT\" | mail -s Vltava ops@example.com'
  vltava cluster watch --test --url https://chat.example.com/hooks/abc

Runs until it is stopped. It reports everything that `vltava cluster health` detects, including an \
unreachable cluster, so run it on a machine outside the cluster.

A URL receives a JSON POST with the fields event (begins, changes, ends), severity (problem, warning), \
kind, cluster, time, text and problems. A command receives the same JSON on standard input, and the \
variables VLTAVA_EVENT, VLTAVA_SEVERITY, VLTAVA_KIND, VLTAVA_CLUSTER and VLTAVA_TEXT. Failed notifications \
are retried for several minutes.")]
pub struct WatchArgs {
    /// POST each event to this webhook URL (repeatable)
    #[arg(long, value_name = "URL", env = "VLTAVA_WATCH_URL", hide_env_values = true)]
    url: Vec<WebAddress>,

    /// Reach the webhooks through this HTTP proxy
    #[arg(long, value_name = "URL", env = "VLTAVA_WATCH_PROXY", hide_env_values = true)]
    proxy: Option<ProxyAddress>,

    /// Verify the webhooks with the CA certificates in this PEM file, instead of the system's
    #[arg(long, value_name = "FILE", requires = "url")]
    webhook_ca: Option<std::path::PathBuf>,

    /// Cluster name in events [default: the context's name, otherwise the first address of --server]
    #[arg(long)]
    name: Option<String>,

    /// Report a change only after it has lasted this long, so that restarts are ignored
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = seconds)]
    after: Duration,

    /// Interval between health checks
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = seconds)]
    interval: Duration,

    /// Send one `test` event to the URLs and the command, then exit
    #[arg(long)]
    test: bool,

    /// A program to run for each event, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub async fn run(args: WatchArgs, context: &Context) -> CliResult {
    let cluster =
        args.name.or_else(|| context.name.iter().chain(&context.servers).next().cloned()).unwrap_or_default();
    let command = (!args.command.is_empty()).then_some(Receiver::Command(args.command));
    let truststore = args.webhook_ca.map(Pem::File);
    let options = Arc::new(WebOptions { truststore, proxy: args.proxy, ..WebOptions::default() });
    let webhooks = args.url.into_iter().map(|url| Receiver::Url { url, options: options.clone() });
    let receivers: Vec<Receiver> = webhooks.chain(command).collect();
    if args.test {
        return test(&receivers, &cluster).await;
    }
    let notifications = broadcast::Sender::new(WAITING_MAX);
    for receiver in receivers {
        tokio::spawn(receiver.deliver_all(notifications.subscribe()));
    }
    let admin = Admin::with_timeout(client::connect(context)?, context.timeout.unwrap_or(REQUEST_TIMEOUT))
        .with_failover();
    let mut tracker = Tracker::new(args.after);
    let begun_at = Instant::now();
    eprintln!("vltava: watching {}", one_line(&cluster));
    let survey = TopicSurvey::default();
    let mut observation = first_observation(&admin, &survey).await?;
    loop {
        for event in tracker.observe(observation, begun_at.elapsed()) {
            let notification = Arc::new(notification(event, &cluster));
            print(context.format, &notification)?;
            // It fails without receivers, where printing is all.
            let _ = notifications.send(notification);
        }
        tokio::time::sleep(args.interval.max(INTERVAL_MIN)).await;
        observation = match Health::ask(&admin, &survey).await {
            Ok(health) => Observation::of(&health),
            Err(error) => Observation::unreachable(error.message()),
        };
    }
}

/// Fails for a wrong login or missing permissions, which no waiting mends.
async fn first_observation(admin: &Admin, survey: &TopicSurvey) -> CliResult<Observation> {
    match Health::ask(admin, survey).await {
        Ok(health) if health.is_hidden() => Err(CliError::failed(
            "this user may not see the cluster's health: it needs Describe on the cluster",
        )),
        Ok(health) => Ok(Observation::of(&health)),
        Err(error) if error.code() == ErrorCode::SaslAuthenticationFailed => Err(error.into()),
        Err(error) => Ok(Observation::unreachable(error.message())),
    }
}

async fn test(receivers: &[Receiver], cluster: &str) -> CliResult {
    if receivers.is_empty() {
        return Err(CliError::usage("--test needs --url, or a command after --"));
    }
    let event =
        Event { change: Change::Begins, severity: Severity::Warning, kind: "test", problems: Vec::new() };
    let text = format!("{}: this is a test of `vltava cluster watch`", one_line(cluster));
    let notification = Notification { text, ..notification(event, cluster) };
    for receiver in receivers {
        let name = receiver.name();
        receiver
            .try_once(&notification)
            .await
            .map_err(|cause| CliError::failed(format!("{name}: {cause}")))?;
        eprintln!("vltava: {name} has taken the event");
    }
    Ok(())
}

fn notification(event: Event, cluster: &str) -> Notification {
    let label = match (event.change, event.severity) {
        (Change::Ends, _) => "over",
        (_, Severity::Problem) => "problem",
        (_, Severity::Warning) => "warning",
    };
    let problems = event.problems.iter().map(|problem| match event.change {
        Change::Ends => problem.what.clone(),
        Change::Begins | Change::Changes => format!("{} -> {}", problem.what, problem.remedy),
    });
    Notification {
        event: event.change,
        severity: event.severity,
        kind: event.kind,
        cluster: cluster.to_owned(),
        time: Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true),
        text: one_line(&format!("{cluster}: {label}: {}", problems.collect::<Vec<_>>().join("; "))),
        problems: event.problems,
    }
}

/// One line for each event, also as JSON.
fn print(format: Format, notification: &Notification) -> CliResult {
    let line = match format {
        Format::Table => format!("{} {}", notification.time, notification.text),
        Format::Json => serde_json::to_string(notification).map_err(CliError::failed)?,
    };
    output::write_out(format!("{line}\n").as_bytes())
}
