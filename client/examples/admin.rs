//! Creates a topic unless it exists, then prints the brokers and the leader of each partition.
//!
//! Run: `cargo run -p vltava-client --example admin -- 127.0.0.1:7092 greetings`

use std::error::Error;

use vltava_client::{Admin, Client, ErrorCode, NewTopic};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(servers), Some(topic)) = (arguments.next(), arguments.next()) else {
        return Err("usage: admin HOST:PORT[,HOST:PORT]... TOPIC".into());
    };

    let admin = Admin::new(Client::connect(&servers)?);

    // The replication factor and all configs not set here take the cluster's defaults.
    let new_topic = NewTopic { name: topic.clone(), partition_count: 3, ..NewTopic::default() };
    match admin.create_topic(new_topic).await {
        Ok(_) => println!("created {topic}"),
        Err(error) if error.code() == ErrorCode::TopicAlreadyExists => println!("{topic} exists already"),
        Err(error) => return Err(error.into()),
    }

    for broker in admin.describe_cluster().await?.brokers {
        let addresses: Vec<_> = broker.endpoints.iter().map(ToString::to_string).collect();
        println!("broker {}: {}", broker.node_id, addresses.join(" "));
    }
    for described in admin.describe_topics(vec![topic]).await? {
        for partition in described.partitions.into_iter().filter_map(|it| it.metadata) {
            let leader = partition.leader.map_or("nobody".to_owned(), |id| id.to_string());
            println!("partition {}: led by {leader}, in sync: {:?}", partition.partition, partition.isr);
        }
    }
    Ok(())
}
