//! Prints records as a member of a consumer group, until Ctrl-C. Start it several times: each record is
//! printed by one of them.
//!
//! Run: `cargo run -p vltava-client --example member -- 127.0.0.1:7092 billing greetings`

use std::error::Error;
use std::time::Duration;

use vltava_client::{Client, Consumer, ConsumerOptions, Rebalance, Subscription};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(servers), Some(group), Some(topic)) = (arguments.next(), arguments.next(), arguments.next())
    else {
        return Err("usage: member HOST:PORT[,HOST:PORT]... GROUP TOPIC".into());
    };

    let subscription = Subscription::new(group, [topic]).on_rebalance(|change| match change {
        Rebalance::Assigned(partitions) => eprintln!("assigned: {:?}", partitions.keys()),
        Rebalance::Revoked(partitions) => eprintln!("revoked: {:?}", partitions.keys()),
        Rebalance::Lost(partitions) => eprintln!("lost: {partitions:?}"),
    });
    let mut consumer = Consumer::new(Client::connect(&servers)?, ConsumerOptions::default());
    consumer.subscribe(subscription)?;

    loop {
        // What one poll returned counts as processed at the next one, and is committed every 5 seconds.
        let records = tokio::select! {
            records = consumer.poll(Duration::from_secs(1)) => records?,
            _ = tokio::signal::ctrl_c() => break,
        };
        for record in records {
            println!("{}", String::from_utf8_lossy(&record.value.unwrap_or_default()));
        }
    }
    // Commits the remaining offsets and releases the partitions to other members at once.
    consumer.close().await?;
    Ok(())
}
