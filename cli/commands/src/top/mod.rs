//! `vltava top`: what is busy and what falls behind, renewed in a terminal or printed once.

mod controls;
mod details;
mod keys;
mod layout;
mod screen;
mod tables;

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::{Admin, ClientError, TopicSurvey};
use vltava_health::Health;
use vltava_health::overview::{Order, Overview, ROWS_MAX, Rates};

use self::controls::{Action, Controls, Mode};
use self::details::Details;
use self::screen::Screen;
use self::tables::{Frame, Size};
use crate::client;
use crate::command_timeout::{WaitMode, run_with_timeout};
use crate::context::Context;
use crate::exit::CliResult;
use crate::global_flags::seconds;
use crate::output::{self, Format};
use crate::signals::Signals;
use crate::text::one_line;

/// The time for one request of the live view, which says so when the cluster does not answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Typing a filter causes one request rather than one for each letter.
const RELOAD_DELAY: Duration = Duration::from_millis(100);

/// Rows of each table without a terminal.
const ROWS_DEFAULT: usize = 20;

/// Show what is busy: rates by broker, topic and client, and groups that fall behind
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava top                               refresh continuously; q quits
  vltava top --show clients --sort read
  vltava top --once                        print once, as in a pipe
  vltava top --output json | jq -r '.topics[0].topic'

Keys: b, t, c, g show brokers, topics, clients or groups alone, a shows all; s changes the order; / filters by name; \
the arrow keys or j and k select a row, Enter opens it and Esc goes back; q quits.

Rates are per second, over the last ten seconds; the bars show up to ten minutes. Lag is measured every ten seconds. Only what the \
user may describe is shown.")]
pub struct TopArgs {
    /// Tables to show
    #[arg(long, value_enum, default_value_t)]
    show: View,

    /// Sort order; groups are sorted by lag unless this is `name`
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,

    /// Show only topics, clients and groups with this text in a name, ignoring case
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,

    /// Rows per table [default: fit the terminal, otherwise 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=ROWS_MAX as i64))]
    limit: Option<u16>,

    /// Refresh interval
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = seconds)]
    interval: Duration,

    /// Print once and exit, even on a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
enum View {
    #[default]
    All,
    Brokers,
    Topics,
    Clients,
    Groups,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
enum Sort {
    /// Bytes written and read together
    #[default]
    Traffic,
    Written,
    Read,
    Name,
}

#[derive(Serialize)]
struct Report {
    /// `None` without the permission to describe the cluster.
    health: Option<Health>,
    #[serde(flatten)]
    overview: Overview,
    #[serde(skip)]
    details: Option<Details>,
}

impl TopArgs {
    fn controls(&self) -> Controls {
        Controls {
            view: self.show,
            sort: self.sort,
            filter: self.filter.clone().unwrap_or_default(),
            ..Controls::default()
        }
    }

    pub fn is_live(&self, context: &Context) -> bool {
        !self.once && context.format == Format::Table && Screen::is_possible()
    }
}

impl Sort {
    const fn order(self) -> Order {
        match self {
            Self::Traffic => Order::Busiest,
            Self::Written => Order::Written,
            Self::Read => Order::Read,
            Self::Name => Order::Name,
        }
    }

    const fn next(self) -> Self {
        match self {
            Self::Traffic => Self::Written,
            Self::Written => Self::Read,
            Self::Read => Self::Name,
            Self::Name => Self::Traffic,
        }
    }
}

async fn ask(
    admin: &Admin,
    survey: &TopicSurvey,
    rows: usize,
    controls: &Controls,
) -> Result<Report, ClientError> {
    let mut rates = Rates::ask(admin).await?;
    rates.retain_matching(&controls.filter);
    let overview = Overview::ask_about(admin, rates, rows, controls.sort.order()).await?;
    // Asking without the permission would only fill the audit log.
    let health = match overview.total {
        Some(_) => Some(Health::ask(admin, survey).await?),
        None => None,
    };
    let details = match controls.open_row() {
        Some(row) => Some(Details::ask(admin, row.clone(), &overview).await),
        None => None,
    };
    Ok(Report { health, overview, details })
}

pub async fn print_once(args: TopArgs, context: &Context) -> CliResult {
    let rows = args.limit.map_or(ROWS_DEFAULT, usize::from);
    let admin = Admin::with_timeout(client::connect(context)?, context.timeout.unwrap_or(REQUEST_TIMEOUT));
    let controls = args.controls();
    let report = ask(&admin, &TopicSurvey::default(), rows, &controls).await?;
    output::print(context.format, &report, |report| {
        tables::render(report, &controls, &Size::default()).lines.join("\n") + "\n"
    })
}

/// Runs until `q` or a signal. While the cluster does not answer, the last figures stay, with their age.
pub async fn show_live(args: TopArgs, context: &Context, on_wait: impl FnMut(&str)) -> CliResult {
    let admin = Admin::with_timeout(client::connect(context)?, context.timeout.unwrap_or(REQUEST_TIMEOUT))
        .with_failover();
    let rows = |args: &TopArgs| args.limit.map_or_else(|| Screen::size().0, usize::from);
    let survey = TopicSurvey::default();
    let mut controls = args.controls();
    // A wrong address or login ends the command before it takes over the terminal.
    let first = async { Ok(ask(&admin, &survey, rows(&args), &controls).await?) };
    let mut report = run_with_timeout(context, WaitMode::Response, first, on_wait).await?;
    let signals = Signals::handle()?;
    let mut screen = Screen::open()?;
    let mut answered_at = Instant::now();
    let mut failure: Option<ClientError> = None;
    let renew = |pause: Duration, rows, controls: Controls| {
        let (admin, survey) = (&admin, &survey);
        Box::pin(async move {
            tokio::time::sleep(pause).await;
            ask(admin, survey, rows, &controls).await
        })
    };
    let interval = args.interval.max(INTERVAL_MIN);
    let mut next = renew(interval, rows(&args), controls.clone());
    let mut redraws = tokio::time::interval(INTERVAL_MIN);
    loop {
        let age = answered_at.elapsed();
        let status = match &failure {
            Some(error) => format!("NO ANSWER for {} s: {}", age.as_secs(), one_line(error.message())),
            None if age > interval.saturating_add(REQUEST_TIMEOUT / 2) => {
                format!("NO ANSWER for {} s", age.as_secs())
            }
            None => controls.help(),
        };
        let (height, width) = Screen::size();
        let status_lines = status.split('\n').count();
        let frame = live_frame(&report, &mut controls, height.saturating_sub(status_lines), width);
        let selected_line = frame.selected_line.map(|line| line + status_lines);
        screen.draw(&format!("{status}\n{}", frame.lines.join("\n")), selected_line)?;
        tokio::select! {
            result = &mut next => {
                match result {
                    Ok(new) => (report, answered_at, failure) = (new, Instant::now(), None),
                    Err(error) => failure = Some(error),
                }
                next = renew(interval, rows(&args), controls.clone());
            }
            key = screen.key() => match key.map_or(Action::Quit, |key| controls.press(key, &frame.rows)) {
                Action::Quit => return Ok(()),
                Action::Reload => next = renew(RELOAD_DELAY, rows(&args), controls.clone()),
                Action::Redraw => {}
            },
            _ = redraws.tick() => {}
            _ = signals.first() => return Ok(()),
        }
    }
}

/// Also stops the details from scrolling beyond their end.
fn live_frame(report: &Report, controls: &mut Controls, height: usize, width: usize) -> Frame {
    let details = report.details.as_ref().filter(|details| Some(&details.row) == controls.open_row());
    let Mode::Details { first_line } = &mut controls.mode else {
        return tables::render(report, controls, &Size { height: Some(height), width: Some(width) });
    };
    let text = details.map_or("Loading…", |details| details.text.as_str());
    // Only the summary wraps: a table is easier to read with its last column cut.
    let mut lines = layout::wrap(text.lines().next().unwrap_or_default(), width, usize::MAX);
    lines.extend(text.lines().skip(1).map(str::to_owned));
    *first_line = (*first_line).min(lines.len().saturating_sub(height));
    Frame { lines: lines.split_off(*first_line), ..Frame::default() }
}
