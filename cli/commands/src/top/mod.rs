//! `vltava top`: what is busy and what falls behind, renewed in a terminal or printed once.

mod screen;
mod tables;

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::time::Instant;
use vltava_client::{Admin, ClientError, TopicSurvey};
use vltava_health::Health;
use vltava_health::overview::{Order, Overview, ROWS_MAX};

use self::screen::Screen;
use self::tables::Layout;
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

Keys: b, t, c, g show brokers, topics, clients or groups alone, a shows all; s changes the order; q quits.

Rates are per second, over the last ten seconds; the bars show up to ten minutes. Lag is measured every ten seconds. Only what the \
user may describe is shown.")]
pub struct TopArgs {
    /// Tables to show
    #[arg(long, value_enum, default_value_t)]
    show: View,

    /// Sort order; groups are sorted by lag unless this is `name`
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,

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
}

impl TopArgs {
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

async fn ask(admin: &Admin, survey: &TopicSurvey, rows: usize, sort: Sort) -> Result<Report, ClientError> {
    let overview = Overview::ask(admin, rows, sort.order()).await?;
    // Asking without the permission would only fill the audit log.
    let health = match overview.total {
        Some(_) => Some(Health::ask(admin, survey).await?),
        None => None,
    };
    Ok(Report { health, overview })
}

pub async fn print_once(args: TopArgs, context: &Context) -> CliResult {
    let rows = args.limit.map_or(ROWS_DEFAULT, usize::from);
    let admin = Admin::with_timeout(client::connect(context)?, context.timeout.unwrap_or(REQUEST_TIMEOUT));
    let report = ask(&admin, &TopicSurvey::default(), rows, args.sort).await?;
    output::print(context.format, &report, |report| {
        tables::render(report, &Layout { view: args.show, height: None, width: None })
    })
}

/// Runs until `q` or a signal. While the cluster does not answer, the last figures stay, with their age.
pub async fn show_live(mut args: TopArgs, context: &Context, on_wait: impl FnMut(&str)) -> CliResult {
    let admin = Admin::with_timeout(client::connect(context)?, context.timeout.unwrap_or(REQUEST_TIMEOUT))
        .with_failover();
    let rows = |args: &TopArgs| args.limit.map_or_else(|| Screen::size().0, usize::from);
    let survey = TopicSurvey::default();
    // A wrong address or login ends the command before it takes over the terminal.
    let first = async { Ok(ask(&admin, &survey, rows(&args), args.sort).await?) };
    let mut report = run_with_timeout(context, WaitMode::Response, first, on_wait).await?;
    let signals = Signals::handle()?;
    let mut screen = Screen::open()?;
    let mut answered_at = Instant::now();
    let mut failure: Option<ClientError> = None;
    let renew = |pause: Duration, rows, sort| {
        let (admin, survey) = (&admin, &survey);
        Box::pin(async move {
            tokio::time::sleep(pause).await;
            ask(admin, survey, rows, sort).await
        })
    };
    let interval = args.interval.max(INTERVAL_MIN);
    let mut next = renew(interval, rows(&args), args.sort);
    let mut redraws = tokio::time::interval(INTERVAL_MIN);
    loop {
        let age = answered_at.elapsed();
        let status = match &failure {
            Some(error) => format!("NO ANSWER for {} s: {}", age.as_secs(), one_line(error.message())),
            None if age > interval.saturating_add(REQUEST_TIMEOUT / 2) => {
                format!("NO ANSWER for {} s", age.as_secs())
            }
            None => keys_text(args.sort),
        };
        let (height, width) = Screen::size();
        let layout = Layout { view: args.show, height: Some(height.saturating_sub(1)), width: Some(width) };
        screen.draw(&format!("{status}\n{}", tables::render(&report, &layout)))?;
        tokio::select! {
            result = &mut next => {
                match result {
                    Ok(new) => (report, answered_at, failure) = (new, Instant::now(), None),
                    Err(error) => failure = Some(error),
                }
                next = renew(interval, rows(&args), args.sort);
            }
            key = screen.key() => match key {
                Some(b'q') | None => return Ok(()),
                Some(b'a') => args.show = View::All,
                Some(b'b') => args.show = View::Brokers,
                Some(b't') => args.show = View::Topics,
                Some(b'c') => args.show = View::Clients,
                Some(b'g') => args.show = View::Groups,
                Some(b's') => {
                    args.sort = args.sort.next();
                    next = renew(Duration::ZERO, rows(&args), args.sort);
                }
                Some(_) => {}
            },
            _ = redraws.tick() => {}
            _ = signals.first() => return Ok(()),
        }
    }
}

fn keys_text(sort: Sort) -> String {
    let sort = sort.to_possible_value().expect("no order is hidden");
    format!("[a]ll [b]rokers [t]opics [c]lients [g]roups   [s]ort: {}   [q]uit", sort.get_name())
}
