//! Flags that select partitions: topics, each with all or some of its partitions.

use std::str::FromStr;

use vltava_client::Admin;
use vltava_proto::v1::{GroupPartition, NamedPartition};

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};

/// A topic with its selected partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionSelection {
    pub topic: String,
    /// Empty for all partitions.
    partitions: Vec<u32>,
}

impl FromStr for PartitionSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not a topic, nor one with partitions as in orders:0,1");
        // No topic has a colon in its name.
        let (topic, partitions) = match text.split_once(':') {
            None => (text, Vec::new()),
            Some((topic, partitions)) => {
                let numbers = partitions.split(',').map(|number| number.trim().parse());
                (topic, numbers.collect::<Result<_, _>>().map_err(|_| wrong())?)
            }
        };
        if topic.is_empty() { Err(wrong()) } else { Ok(Self { topic: topic.to_owned(), partitions }) }
    }
}

impl PartitionSelection {
    /// Selects among the partitions of the topic. Partitions that the flag names need not exist.
    pub fn select(&self, partitions: impl IntoIterator<Item = u32>) -> Vec<NamedPartition> {
        let selected = match self.partitions.is_empty() {
            true => partitions.into_iter().collect(),
            false => self.partitions.clone(),
        };
        selected
            .into_iter()
            .map(|partition| NamedPartition { topic: self.topic.clone(), partition })
            .collect()
    }

    pub fn has(&self, partition: &NamedPartition) -> bool {
        self.topic == partition.topic
            && (self.partitions.is_empty() || self.partitions.contains(&partition.partition))
    }
}

/// Resolves selections by the metadata of the topics.
pub async fn resolve(context: &Context, selected: &[PartitionSelection]) -> CliResult<Vec<NamedPartition>> {
    let client = client::connect(context)?;
    let mut partitions = Vec::new();
    for selection in selected {
        let topic = client.topic(&selection.topic).await?;
        partitions.extend(selection.select(topic.partitions.iter().map(|partition| partition.partition)));
    }
    Ok(partitions)
}

/// The selected partitions for which the group has committed offsets; without a selection, all of them.
///
/// # Errors
/// When the group does not exist, or there are no such partitions.
pub async fn with_committed_offsets(
    admin: &Admin,
    group: &str,
    selected: &[PartitionSelection],
) -> CliResult<Vec<NamedPartition>> {
    let described = admin.describe_group(group).await?.partitions.into_iter();
    let named = |at: GroupPartition| {
        at.committed_offset.map(|_| NamedPartition { topic: at.topic, partition: at.partition })
    };
    let is_wanted = |partition: &NamedPartition| {
        selected.is_empty() || selected.iter().any(|selection| selection.has(partition))
    };
    let found: Vec<_> = described.filter_map(named).filter(is_wanted).collect();
    if found.is_empty() {
        let message = format!("group '{group}' has committed no offsets there: see `vltava groups describe`");
        return Err(CliError::new(Failure::NotFound, message));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_given_with_partitions_or_without() {
        let numbers = |text: &str| {
            let selection: PartitionSelection = text.parse().unwrap();
            let partitions = selection.select(0..4);
            assert!(partitions.iter().all(|partition| partition.topic == "orders"));
            partitions.iter().map(|partition| partition.partition).collect::<Vec<_>>()
        };
        assert_eq!(numbers("orders"), [0, 1, 2, 3]);
        assert_eq!(numbers("orders:2"), [2]);
        assert_eq!(numbers("orders:7, 1"), [7, 1]);
        for wrong in ["", ":1", "orders:", "orders:a", "orders:1,", "orders:-1"] {
            assert!(wrong.parse::<PartitionSelection>().unwrap_err().contains("orders:0,1"), "{wrong}");
        }
    }
}
