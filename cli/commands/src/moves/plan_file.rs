//! Plans in Kafka's JSON format, as `kafka-reassign-partitions.sh --generate` and `--dry-run --output json`
//! write them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use vltava_model::{NodeId, PartitionIndex, TopicPartition};
use vltava_planner::Goal;

use super::planner_input::PlannerInput;
use crate::exit::{CliError, CliResult};

#[derive(Deserialize)]
struct PlanFile {
    version: u32,
    partitions: Vec<FilePartition>,
}

#[derive(Deserialize)]
struct FilePartition {
    topic: String,
    partition: u32,
    replicas: Vec<u32>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

/// Parses a plan.
///
/// # Errors
/// When it has another format, or names topics that do not exist.
pub fn goal(text: &str, input: &PlannerInput) -> CliResult<Goal> {
    let file: PlanFile = serde_json::from_str(text)
        .map_err(|error| CliError::usage(format!("it is not a plan in Kafka's format: {error}")))?;
    if file.version != 1 {
        return Err(CliError::usage(format!("its version is {}, and only 1 is known", file.version)));
    }
    let topics = input.topics();
    let mut wanted = BTreeMap::new();
    for FilePartition { topic, partition, replicas, log_dirs } in file.partitions {
        let wrong = |why: &str| CliError::usage(format!("{topic}-{partition}: {why}"));
        if log_dirs.iter().any(|directory| directory != "any") {
            return Err(wrong(
                "write \"any\" or leave log_dirs out, and choose the directory with `vltava brokers move-replica`",
            ));
        }
        let brokers = brokers(&replicas).map_err(|why| wrong(&why))?;
        let id = topics.get(topic.as_str()).copied();
        let id = id.map_or_else(|| input.topic(&topic), Ok)?;
        let of = TopicPartition::new(id, PartitionIndex::new(partition));
        if wanted.insert(of, brokers).is_some() {
            return Err(wrong("it is named twice"));
        }
    }
    Ok(Goal::Exactly(wanted))
}

/// Checks the brokers that a user names for a partition.
///
/// # Errors
/// When the list is empty, or has a broker twice.
pub fn brokers(replicas: &[u32]) -> Result<Vec<NodeId>, String> {
    let mut input = BTreeSet::new();
    match replicas.iter().find(|broker| !input.insert(**broker)) {
        Some(twice) => Err(format!("broker {twice} is named twice")),
        None if replicas.is_empty() => Err("a partition needs at least one broker".to_owned()),
        None => Ok(replicas.iter().copied().map(NodeId::new).collect()),
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::TopicId;
    use vltava_planner::{Broker, Cluster, Partition, plan};
    use vltava_proto::v1::{MetadataResponse, NamedPartition, Reassignment, RepairKind, TopicMetadata};

    use super::super::plan::Plan;
    use super::*;

    fn input() -> PlannerInput {
        let topic_id = TopicId::new(7).to_wire();
        let topic = TopicMetadata { name: "t".into(), topic_id, ..Default::default() };
        let metadata = MetadataResponse { topics: vec![topic], ..Default::default() };
        let broker = |node| Broker {
            node: NodeId::new(node),
            rack: None,
            is_active: true,
            is_cordoned: false,
            is_drained: false,
            capacity: 1,
            free_bytes: 100,
        };
        let partition = |index| Partition {
            of: TopicPartition::new(TopicId::new(7), PartitionIndex::new(index)),
            replicas: vec![NodeId::new(1)],
            leader: Some(NodeId::new(1)),
            bytes: 10,
            load: 0,
        };
        let cluster = Cluster {
            brokers: vec![broker(1), broker(2)],
            partitions: vec![partition(0), partition(1)],
            ..Cluster::default()
        };
        let mut input = PlannerInput::of(metadata, &[], Vec::new());
        input.cluster = cluster;
        input
    }

    #[test]
    fn a_plan_that_was_printed_can_be_read() {
        let input = input();
        let printed = serde_json::to_string(&Plan::of(&input, &Goal::Balance).unwrap()).unwrap();
        let read = goal(&printed, &input).unwrap();
        let moves = plan(&input.cluster, &Goal::Balance).unwrap();
        assert!(!moves.is_empty());
        assert_eq!(read, Goal::Exactly(moves.iter().map(|it| (it.of, it.replicas.clone())).collect()));
    }

    #[test]
    fn a_plan_waits_for_a_repair_that_already_has_its_target() {
        let mut input = input();
        input.reassignments.extend([0, 1].map(|partition| Reassignment {
            partition: Some(NamedPartition { topic: "t".into(), partition }),
            replicas: vec![1, 2],
            adding_replicas: vec![1],
            removing_replicas: vec![2],
            repair: RepairKind::FullDisk.into(),
            ..Reassignment::default()
        }));
        let text = r#"{"version": 1, "partitions": [{"topic": "t", "partition": 0, "replicas": [1]}]}"#;
        let job = Plan::of(&input, &goal(text, &input).unwrap()).unwrap().copy_job();
        assert_eq!(Vec::from_iter(job.0), [(("t".to_owned(), 0), vec![(1, 10)])]);
    }

    #[test]
    fn what_is_no_plan_is_refused_with_the_reason() {
        let one = r#"{"topic": "t", "partition": 0, "replicas": [2, 1], "log_dirs": ["any", "any"]}"#;
        let read = |version: u32, partitions: &str| {
            let text = format!(r#"{{"version": {version}, "partitions": [{partitions}]}}"#);
            goal(&text, &input()).map_err(|error| error.to_string())
        };
        assert!(read(1, one).is_ok());
        for (version, partitions, why) in [
            (2, one.to_owned(), "only 1 is known"),
            (1, "3".to_owned(), "not a plan in Kafka's format"),
            (1, format!("{one}, {one}"), "t-0: it is named twice"),
            (1, one.replace("[2, 1]", "[2, 2]"), "t-0: broker 2 is named twice"),
            (1, one.replace("[2, 1]", "[]"), "at least one broker"),
            (1, one.replace("\"any\", ", "\"/disk1\", "), "log_dirs"),
            (1, one.replace("\"t\"", "\"u\""), "no topic 'u' exists"),
        ] {
            let error = read(version, &partitions).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
