//! Copies each record of one topic to another in upper case, exactly once, until Ctrl-C. Both topics must
//! exist. Start it several times, each with its own transactional id, and the processes share the work.
//!
//! Run: `cargo run -p vltava-client --example transactions -- 127.0.0.1:7092 capitals-1 greetings capitals`

use std::error::Error;
use std::time::Duration;

use vltava_client::{
    Client, Consumer, ConsumerOptions, Isolation, Record, Subscription, TransactionError,
    TransactionalOptions, TransactionalProducer,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [servers, name, from, to] = &arguments[..] else {
        return Err("usage: transactions HOST:PORT[,HOST:PORT]... NAME FROM-TOPIC TO-TOPIC".into());
    };

    let client = Client::connect(servers)?;
    let options = ConsumerOptions::default();
    let mut consumer = Consumer::new(client.clone(), options).with_isolation(Isolation::ReadCommitted);
    // Offsets are committed by the transactions, and by nothing else.
    consumer.subscribe(Subscription::new("capitals", [from]).manual_commits())?;
    let mut producer = TransactionalProducer::new(client, TransactionalOptions::new(name)).await?;

    loop {
        let done = tokio::select! {
            done = copy(&mut producer, &mut consumer, to) => done,
            _ = tokio::signal::ctrl_c() => break,
        };
        match done {
            Ok(()) => {}
            // The consumer has been rewound: the next transaction reads the same records.
            Err(TransactionError::Aborted(why)) => eprintln!("aborted, retrying: {why}"),
            Err(error) => return Err(error.into()),
        }
    }
    // Releases the partitions to other members at once.
    consumer.close().await?;
    Ok(())
}

/// One transaction. When it returns early, the transaction is aborted.
async fn copy(
    producer: &mut TransactionalProducer,
    consumer: &mut Consumer,
    to: &str,
) -> Result<(), TransactionError> {
    let mut transaction = producer.begin_with(consumer).await?;
    for record in transaction.poll(Duration::from_secs(1)).await? {
        let text = String::from_utf8_lossy(&record.value.unwrap_or_default()).to_uppercase();
        transaction.send(Record::new(to).value(text)).await?;
    }
    transaction.commit().await
}
