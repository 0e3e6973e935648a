//! Works on a queue as a member of a share group, until Ctrl-C. Start it several times: each record goes to one of
//! them. Records that are not text are rejected, and become dead letters if the group has a topic for them.
//!
//! Run: `cargo run -p vltava-client --example worker -- 127.0.0.1:7092 workers jobs`

use std::error::Error;
use std::time::Duration;

use vltava_client::{AcknowledgeType, Client, ShareConsumer, ShareOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(servers), Some(group), Some(topic)) = (arguments.next(), arguments.next(), arguments.next())
    else {
        return Err("usage: worker HOST:PORT[,HOST:PORT]... GROUP TOPIC".into());
    };

    let mut consumer =
        ShareConsumer::new(Client::connect(&servers)?, group, [topic], ShareOptions::default());
    loop {
        // A poll also sends the acknowledgements before it.
        let jobs = tokio::select! {
            jobs = consumer.poll(Duration::from_secs(1)) => jobs?,
            _ = tokio::signal::ctrl_c() => break,
        };
        for job in jobs {
            match std::str::from_utf8(job.record.value.as_deref().unwrap_or_default()) {
                Ok(text) => {
                    println!("attempt {}: {text}", job.delivery_count);
                    consumer.acknowledge(&job, AcknowledgeType::Accept);
                }
                Err(_) => consumer.acknowledge(&job, AcknowledgeType::Reject),
            }
        }
    }
    consumer.close().await?;
    Ok(())
}
