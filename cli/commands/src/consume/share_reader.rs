//! `vltava consume --share-group`: reads as a member of a share group, and accepts the records that it has printed.

use std::time::{Duration, Instant};

use vltava_client::{AcknowledgeType, Admin, Client, ShareConsumer, ShareOptions};
use vltava_model::configs::share::AUTO_OFFSET_RESET;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::printer::Printer;
use super::record_format::RecordFormat;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::signals::Signals;
use crate::text::one_line;

/// The timeout of one poll without `--timeout-ms`.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

const EARLIEST: &str = "earliest";

pub struct ShareReadOptions {
    pub group: String,
    pub topics: Vec<String>,
    pub from_beginning: bool,
    /// The number of records to print.
    pub limit: u64,
    /// The longest wait for a record.
    pub timeout: Option<Duration>,
}

/// Reads until the limit, the timeout, a signal or an error; then leaves the group.
pub async fn run(
    options: ShareReadOptions,
    client: Client,
    context: &Context,
    format: RecordFormat,
    signals: &Signals,
) -> CliResult {
    tokio::select! {
        prepared = prepare(&options, &client, context) => prepared?,
        _ = signals.first() => return Ok(()),
    }
    let mut share_options = ShareOptions::default();
    share_options.client_id = "vltava-consume".to_owned();
    share_options.max_poll_records = options.limit.min(share_options.max_poll_records.into()) as u32;
    let mut consumer = ShareConsumer::new(client.clone(), &options.group, &options.topics, share_options);
    let mut printer = Printer::new(format);
    let result = tokio::select! {
        result = read(&options, &client, &mut consumer, &mut printer) => result,
        _ = signals.first() => Ok(()),
    };
    let closed = consumer.close().await;
    printer.finish()?;
    result?;
    if let Err(error) = closed {
        // No failure: after a change of leader, a queue delivers some records twice.
        eprintln!("vltava: {}", error.message());
    }
    Ok(())
}

async fn prepare(options: &ShareReadOptions, client: &Client, context: &Context) -> CliResult {
    for topic in client.refresh_topics(&options.topics).await? {
        // A group would wait for a topic that does not exist: report it instead, as the name may be mistyped.
        topic?;
    }
    if options.from_beginning {
        let admin = client::admin_of(client.clone(), context);
        let doing = format!("--from-beginning sets {} of the group", AUTO_OFFSET_RESET.name());
        begin_with_oldest(&admin, &options.group).await.map_err(|error| error.context(doing))?;
    }
    Ok(())
}

async fn begin_with_oldest(admin: &Admin, group: &str) -> CliResult {
    let name = AUTO_OFFSET_RESET.name();
    let target = ConfigTarget { resource: ConfigResource::Group.into(), name: group.to_owned() };
    let described = admin.describe_configs(vec![target.clone()]).await?;
    if described.iter().flat_map(|it| &it.entries).any(|entry| entry.name == name && entry.value == EARLIEST)
    {
        return Ok(());
    }
    let set = [(name.to_owned(), EARLIEST.to_owned())].into();
    admin.alter_configs(AlterConfigsRequest { target: Some(target), set, ..Default::default() }).await?;
    eprintln!("group {}: {name} is {EARLIEST} from now on", one_line(group));
    Ok(())
}

async fn read(
    options: &ShareReadOptions,
    client: &Client,
    consumer: &mut ShareConsumer,
    printer: &mut Printer,
) -> CliResult {
    let mut last = Instant::now();
    while printer.printed() < options.limit {
        let left = options.timeout.map_or(POLL_TIMEOUT, |timeout| timeout.saturating_sub(last.elapsed()));
        let mut records = consumer.poll(left).await?;
        if records.is_empty() {
            match options.timeout {
                Some(timeout) if last.elapsed() >= timeout => return timed_out(options, client, printer),
                _ => continue,
            }
        }
        last = Instant::now();
        records.truncate(usize::try_from(options.limit - printer.printed()).unwrap_or(usize::MAX));
        printer.print(records.iter().map(|held| &held.record))?;
        printer.flush()?;
        records.iter().for_each(|held| consumer.acknowledge(held, AcknowledgeType::Accept));
    }
    Ok(())
}

/// The end by `--timeout-ms`: an error only if the group could not be read at all.
fn timed_out(options: &ShareReadOptions, client: &Client, printer: &Printer) -> CliResult {
    let waiting =
        client.waiting().filter(|waiting| printer.printed() == 0 && waiting.lasts() > Duration::from_secs(1));
    match waiting.as_ref().and_then(|waiting| waiting.reason()) {
        Some(why) => {
            let message =
                format!("share group '{}' could not be read within --timeout-ms: {why}", options.group);
            Err(CliError::new(Failure::Unavailable, message))
        }
        None => Ok(()),
    }
}
