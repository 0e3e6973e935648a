//! `vltava transactions abort`.

use clap::{ArgGroup, Args};
use serde::Serialize;
use vltava_client::Admin;
use vltava_proto::v1::OpenTransaction;

use super::list::Transaction;
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::groups::partition_selection::{self, PartitionSelection};
use crate::output;
use crate::text::one_line;

/// Abort open transactions, and fence their producers
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava transactions abort billing
  vltava transactions abort --topic orders:0 --producer-id 4000

The transaction is aborted in all partitions, which unblocks read_committed consumers. Its producer is \
fenced: the next request fails, and the application must create a new producer.

With --topic, the command aborts a hanging transaction, which is open in a partition but unknown to any \
coordinator. `vltava transactions describe --topic` finds them. The abort is refused while a coordinator \
could still commit the transaction.")]
#[command(group = ArgGroup::new("which").required(true).args(["transactions", "topics"]))]
pub struct AbortArgs {
    /// Transactional IDs to abort
    #[arg(value_name = "TRANSACTIONAL_ID")]
    transactions: Vec<String>,

    /// Topic with a hanging transaction, optionally with partitions as in orders:0,1 (repeatable)
    #[arg(long = "topic", value_name = "TOPIC[:P,P]", requires = "producer_id")]
    topics: Vec<PartitionSelection>,

    /// Producer ID of the hanging transaction
    #[arg(long, value_name = "ID", requires = "topics")]
    producer_id: Option<u64>,
}

#[derive(Serialize)]
struct AbortReport<T> {
    aborted: Vec<T>,
}

#[derive(Serialize)]
struct HangingTransaction {
    topic: String,
    partition: u32,
    producer_id: u64,
    producer_epoch: u32,
    first_offset: u64,
}

pub async fn run(args: AbortArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    if let Some(producer_id) = args.producer_id {
        return abort_hanging(&admin, &args.topics, producer_id, context).await;
    }
    let (mut errors, mut aborted) = (FirstError::default(), Vec::new());
    for id in args.transactions {
        match admin.abort_transaction(&id).await {
            Ok(transaction) => aborted.push(Transaction::from(transaction)),
            Err(error) => errors.add(error.into()),
        }
    }
    output::print(context.format, &AbortReport { aborted }, |view| {
        let line = |at: &Transaction| {
            let id = one_line(&at.transactional_id);
            format!("Aborted the transaction of {id}, and fenced its producer {}.\n", at.producer_id)
        };
        view.aborted.iter().map(line).collect()
    })?;
    errors.into_result()
}

async fn abort_hanging(
    admin: &Admin,
    topics: &[PartitionSelection],
    producer_id: u64,
    context: &Context,
) -> CliResult {
    let wanted = partition_selection::resolve(context, topics).await?;
    let found = admin.list_open_transactions(wanted.clone(), Some(producer_id)).await?;
    let (mut errors, mut aborted, mut is_open) = (FirstError::default(), Vec::new(), false);
    for (at, found) in wanted.into_iter().zip(found) {
        if let Some(error) = &found.error {
            is_open = true;
            errors.add(client::resource_error(error));
        } else if !found.transactions.is_empty() {
            is_open = true;
            match admin.abort_hanging_transaction(at.clone(), producer_id).await {
                Ok(OpenTransaction { producer_id, producer_epoch, first_offset, .. }) => {
                    let (topic, partition) = (at.topic, at.partition);
                    aborted.push(HangingTransaction {
                        topic,
                        partition,
                        producer_id,
                        producer_epoch,
                        first_offset,
                    });
                }
                Err(error) => {
                    errors.add(CliError::from(error).context(format!("{}-{}", at.topic, at.partition)));
                }
            }
        }
    }
    if !is_open {
        let message = format!(
            "producer {producer_id} has no open transaction there: `vltava transactions describe --topic` lists the open transactions"
        );
        return Err(CliError::new(Failure::NotFound, message));
    }
    output::print(context.format, &AbortReport { aborted }, |view| {
        let line = |at: &HangingTransaction| {
            let HangingTransaction { topic, partition, producer_id, first_offset, .. } = at;
            format!(
                "Aborted the transaction of producer {producer_id} in {topic}-{partition}, from offset {first_offset} on.\n"
            )
        };
        view.aborted.iter().map(line).collect()
    })?;
    errors.into_result()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::Cli;

    #[test]
    fn flags_select_the_transaction() {
        let parse = |flags: &[&str]| {
            let args = ["vltava", "transactions", "abort"].iter().chain(flags);
            Cli::try_parse_from(args).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(parse(&["billing", "audit"]), Ok(()));
        assert_eq!(parse(&["--topic", "orders:0", "--producer-id", "7"]), Ok(()));
        assert!(parse(&["--topic", "orders:0"]).unwrap_err().contains("--producer-id"));
        for wrong in [&[][..], &["--producer-id", "7"], &["billing", "--topic", "t", "--producer-id", "7"]] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
