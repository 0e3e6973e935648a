//! `vltava dead-letters show`.

use clap::Args;
use serde::Serialize;
use vltava_model::batch::RecordHeader;
use vltava_proto::v1::DeadLetter;
use vltava_schemas::{Decoded, DecodedParts, Decoder, EncodedRecord};

use super::selection::{LetterSummary, SelectionArgs};
use crate::client;
use crate::consume::record_format::{Json, RecordView};
use crate::context::Context;
use crate::decoding::{DecodingArgs, DefaultOutput, wait_for};
use crate::exit::{CliError, CliResult, Failure};
use crate::output;
use crate::text::one_line;
use crate::times::{self, time_text};

const EXAMPLES: &str = "\
Examples:
  vltava dead-letters show workers --id 0:17
  vltava dead-letters show workers --key order-42 --limit 10
  vltava dead-letters show workers --output json | jq -r '.dead_letters[0].record.value'

If the dead letter has no copy of the record, the record is read from its original topic. JSON output \
contains the exact bytes: only the text output is decoded.";

/// Show dead letters with their records
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{}", times::FORMS))]
pub struct ShowArgs {
    #[command(flatten)]
    selection: SelectionArgs,

    /// Maximum number to show [default: 1, or all selected by --id]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: Option<u32>,

    #[command(flatten)]
    decoding: DecodingArgs,
}

#[derive(Serialize)]
struct DeadLetters<'a> {
    dead_letters: Vec<Shown<'a>>,
}

#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    summary: &'a LetterSummary,
    /// As `consume` prints it.
    record: Option<Json<'a>>,
    /// Why there is none.
    record_error: Option<&'a str>,
}

pub async fn run(args: ShowArgs, context: &Context) -> CliResult {
    let selection = args.selection.select(&client::admin(context)?).await?;
    let limit = args.limit.map_or(args.selection.ids.len().max(1), |limit| limit as usize);
    let found = selection.first(limit).await?;
    if found.is_empty() && args.selection.ids.is_empty() {
        return Err(CliError::new(
            Failure::NotFound,
            "there is no such dead letter: see `vltava dead-letters list`",
        ));
    }
    let decoder = args.decoding.decoder(context, DefaultOutput::Decoded).await?;
    let headers: Vec<_> = found.iter().map(|(_, letter)| headers(letter)).collect();
    let shown = found.iter().zip(&headers).map(|((summary, letter), headers)| Shown {
        summary,
        record: letter.record.as_ref().map(|record| {
            Json::from(&RecordView {
                topic: &summary.topic,
                partition: summary.partition,
                offset: summary.offset,
                timestamp_ms: record.timestamp_ms,
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers,
            })
        }),
        record_error: letter.record_error.as_ref().map(|error| error.message.as_str()),
    });
    let text = |_: &_| {
        found
            .iter()
            .map(|(summary, letter)| block(summary, letter, decoder.as_deref()))
            .collect::<Vec<_>>()
            .join("\n")
    };
    output::print(context.format, &DeadLetters { dead_letters: shown.collect() }, text)?;
    if found.len() < limit { args.selection.check_found(found.len() as u64) } else { Ok(()) }
}

fn headers(letter: &DeadLetter) -> Vec<RecordHeader> {
    let headers = letter.record.iter().flat_map(|record| &record.headers);
    headers.map(|header| RecordHeader::new(header.key.clone(), header.value.clone())).collect()
}

fn decode(letter: &DeadLetter, decoder: &Decoder) -> Option<DecodedParts> {
    let record = letter.record.as_ref()?;
    let headers = headers(letter);
    let records = [EncodedRecord {
        topic: &letter.source_topic,
        key: record.key.as_ref(),
        value: record.value.as_ref(),
        headers: &headers,
    }];
    wait_for(decoder.decode_batch(&records, None)).pop()
}

fn decoded_text(part: Option<&Decoded>) -> Option<&[u8]> {
    part.map(|decoded| &decoded.text[..])
}

fn block(summary: &LetterSummary, letter: &DeadLetter, decoder: Option<&Decoder>) -> String {
    let LetterSummary { id, timestamp_ms, topic, partition, offset, attempts, reason, .. } = summary;
    let mut text = format!(
        "Dead letter: {id}\nGiven up:    {}\nReason:      {}\nAttempts:    {attempts}\nRecord:      offset {offset} of {}-{partition}\n",
        time_text(*timestamp_ms),
        one_line(reason),
        one_line(topic),
    );
    let shown =
        |bytes: Option<&[u8]>| bytes.map_or("null".to_owned(), |it| one_line(&String::from_utf8_lossy(it)));
    if let Some(record) = &letter.record {
        let DecodedParts { key, value } =
            decoder.and_then(|decoder| decode(letter, decoder)).unwrap_or_default();
        text += &format!("Key:         {}\n", shown(decoded_text(key.as_ref()).or(record.key.as_deref())));
        for header in &record.headers {
            text += &format!("Header:      {}={}\n", one_line(&header.key), shown(header.value.as_deref()));
        }
        text +=
            &format!("Value:       {}\n", shown(decoded_text(value.as_ref()).or(record.value.as_deref())));
        for warning in key.iter().chain(&value).filter_map(|part| part.decoding.warning.as_deref()) {
            text += &format!("Warning:     {}\n", one_line(warning));
        }
    }
    text.extend(
        letter.record_error.iter().map(|error| format!("Not shown:   {}\n", one_line(&error.message))),
    );
    text
}
