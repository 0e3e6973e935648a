//! `vltava inspect aborted`: the aborted transactions of a partition.

use clap::Args;
use serde::Serialize;
use vltava_commitlog::log::{AbortedFile, AbortedTransaction};

use super::{fail_if_damaged, read, segment_path};
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format, Rows};

/// The transactions in a partition's aborted-transactions file
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava inspect aborted vltava-data/node1/TOPIC_ID-0/aborted-transactions
  vltava inspect aborted vltava-data/node1/TOPIC_ID-0/aborted-transactions --output json

Consumers with isolation.level=read_committed skip a producer's records from the first offset to the abort \
marker. The file must be in its partition's directory. If it is corrupted, the only effect is a slower \
startup.")]
pub struct AbortedArgs {
    #[command(flatten)]
    file: super::FileArg,
}

#[derive(Serialize)]
struct AbortedView {
    file: String,
    partition: String,
    transactions: Vec<TransactionView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
}

#[derive(Serialize)]
struct TransactionView {
    producer_id: u64,
    first_offset: u64,
    marker_offset: u64,
}

pub fn run(args: &AbortedArgs, format: Format) -> CliResult {
    let path = &args.file.path;
    let partition = segment_path::partition_or_error(path)?;
    let file = AbortedFile::read(partition, &read(path)?).ok_or_else(|| {
        CliError::failed(format!(
            "{} is corrupted: its header is invalid, or belongs to another partition",
            path.display()
        ))
    })?;
    let damage = (file.damaged > 0).then(|| {
        let (first, all) = (file.transactions.len(), file.transactions.len() + file.damaged);
        format!("entry {first} of {all} does not match its checksum")
    });
    let view = AbortedView {
        file: path.display().to_string(),
        partition: partition.to_string(),
        transactions: file.transactions.iter().map(transaction).collect(),
        damage,
    };
    output::print(format, &view, table)?;
    fail_if_damaged(path, view.damage.as_deref())
}

fn transaction(transaction: &AbortedTransaction) -> TransactionView {
    TransactionView {
        producer_id: transaction.producer.get(),
        first_offset: transaction.first.get(),
        marker_offset: transaction.marker.get(),
    }
}

fn table(view: &AbortedView) -> String {
    let mut text = format!(
        "Aborted transactions {}  Partition: {}  Transactions: {}\n",
        view.file,
        view.partition,
        view.transactions.len()
    );
    let mut rows = Rows::new(&["producer", "first offset", "marker"]);
    for transaction in &view.transactions {
        rows.add([
            transaction.producer_id.to_string(),
            transaction.first_offset.to_string(),
            transaction.marker_offset.to_string(),
        ]);
    }
    text.push_str(&rows.render());
    text
}
