//! Topics for clients that record no history.

use std::error::Error;

use vltava_client::{Admin, Client};
use vltava_history::event::Retention;
use vltava_load::{MemoryHistory, Topic};
use vltava_model::{ErrorCode, PartitionIndex, TopicId};
use vltava_proto::v1::NewTopic;

pub type Failure = Box<dyn Error + Send + Sync>;

/// Creates a topic unless it exists.
pub async fn create(
    client: &Client,
    name: &str,
    partitions: u32,
    configs: &[(&str, String)],
) -> Result<Topic, Failure> {
    let configs = configs.iter().cloned().chain([("file.delete.delay.ms", "1000".to_owned())]);
    let topic = NewTopic {
        name: name.to_owned(),
        partition_count: partitions,
        replication_factor: 3,
        configs: configs.map(|(name, value)| (name.to_owned(), value)).collect(),
        ..NewTopic::default()
    };
    let id = match Admin::new(client.clone()).create_topic(topic).await {
        Ok(created) => created.topic_id,
        Err(error) if error.code() == ErrorCode::TopicAlreadyExists => {
            client.refresh_topic(name).await?.topic_id.clone()
        }
        Err(error) => return Err(error.into()),
    };
    let id = TopicId::from_slice(&id).ok_or("a topic id is not 16 bytes")?;
    // The clients name partitions by a history's references, but record nothing in it.
    let history = MemoryHistory::new(name, 0);
    let declare =
        |index| history.recorder.partition(id, name, PartitionIndex::new(index), Retention::Everything);
    Ok(Topic { name: name.to_owned(), id, partitions: (0..partitions).map(declare).collect() })
}
