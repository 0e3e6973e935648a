//! What `find` and `query` share: how they read topics, and what they say about it.

use std::time::Duration;

use clap::Args;
use vltava_search::{SearchError, Searcher, Totals};

use crate::client;
use crate::consume::IsolationArg;
use crate::context::Context;
use crate::decoding::{DecodingArgs, DefaultOutput};
use crate::disk_usage::size_text;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{counted, grouped};
use crate::text::one_line;

/// For a partition's next leader, without `--timeout`.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub struct ReadArgs {
    /// Isolation level: `read_committed` skips aborted transactions and stops at the first open one
    #[arg(long, value_name = "LEVEL", value_enum, default_value_t = IsolationArg::ReadUncommitted)]
    isolation: IsolationArg,

    #[command(flatten)]
    decoding: DecodingArgs,
}

impl ReadArgs {
    pub async fn searcher(&self, context: &Context, default_output: DefaultOutput) -> CliResult<Searcher> {
        let isolation = self.isolation.into();
        let decoder = self.decoding.decoder(context, default_output).await?;
        Ok(Searcher {
            client: client::connect(context)?,
            isolation,
            decoder,
            retry_timeout: context.timeout.unwrap_or(RETRY_TIMEOUT),
        })
    }

    /// As they were given.
    pub fn flags(&self) -> Vec<(&'static str, String)> {
        let isolation = (self.isolation == IsolationArg::ReadCommitted)
            .then(|| ("isolation", "read_committed".to_owned()));
        isolation.into_iter().chain(self.decoding.flags()).collect()
    }
}

impl From<SearchError> for CliError {
    fn from(error: SearchError) -> Self {
        match error {
            SearchError::Filter(error) => Self::usage(error),
            SearchError::Client(error) => error.into(),
            SearchError::Registry(reason) => Self::new(Failure::Unavailable, with_format_hint(&reason)),
            SearchError::SchemaForbidden(reason) => Self::failed(with_format_hint(&reason)),
        }
    }
}

fn with_format_hint(reason: &str) -> String {
    format!(
        "{}\n  to read the stored bytes instead, add --key-format string --value-format string",
        one_line(reason)
    )
}

pub fn searched(totals: &Totals) -> String {
    format!("{} ({})", counted(totals.searched_records, "record"), size_text(Some(totals.read_bytes)))
}

/// A line for each reason why records may be missing from a result, or be null or wrong in it.
pub fn remarks(totals: &Totals) -> String {
    let why = totals.why_not_decoded.as_deref().map(one_line).unwrap_or_default();
    let warning = totals.why_uncertain.as_deref().map(one_line).unwrap_or_default();
    let remarks = [
        (totals.values_not_json, "Values that are not JSON", String::new()),
        (totals.values_without_field, "Values without the field", String::new()),
        (totals.deleted_offsets, "Offsets that were deleted before they were searched", String::new()),
        (totals.partly_decoded, "Records with a field that is not decoded", String::new()),
        (totals.not_decoded, "Records that are not decoded", format!(", the first for {why}")),
        (totals.uncertain, "Records that may be decoded wrongly", format!(", the first because {warning}")),
    ];
    remarks
        .iter()
        .filter(|(count, ..)| *count > 0)
        .map(|(count, what, more)| format!("{what}: {}{more}\n", grouped(*count)))
        .collect()
}
