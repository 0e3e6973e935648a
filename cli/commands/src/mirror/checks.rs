//! What a cutover would lose or leave unusable, judged from the mirror's description.

use std::collections::BTreeSet;

use vltava_health::mirrors::state_of;
use vltava_mirror::retention::can_delete;
use vltava_proto::v1::{MirrorDescription, MirrorProblemKind as Kind};

use super::selection::TopicArgs;

/// The partitions that lack their source's oldest records. Scheduled topics are exempt, because each cluster removes
/// delivered records on its own.
pub fn late_starts(mirror: &MirrorDescription, topics: &BTreeSet<String>) -> Vec<String> {
    let mut partitions = Vec::new();
    let copies = mirror.topics.iter().filter(|it| state_of(it).is_read_only() && it.deliver_to.is_empty());
    for topic in copies.filter(|topic| topics.contains(&topic.name)) {
        for status in &topic.partitions {
            if let Some((local, source)) = status.log_start_offset.zip(status.source_log_start_offset)
                && source < local
            {
                partitions.push(format!(
                    "{}-{} starts at offset {local} here and at {source} at the source",
                    topic.name, status.partition
                ));
            }
        }
    }
    partitions
}

/// The known gaps of the topics, and the queues that the cutover separates from their dead letters.
pub fn warnings(selection: &TopicArgs, mirror: &MirrorDescription, topics: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = split_queues(mirror, topics);
    for problem in &mirror.problems {
        let is_selected =
            topics.contains(&problem.topic) || (selection.topics.is_empty() && !problem.topic.is_empty());
        match problem.kind() {
            Kind::MissedOffsets | Kind::LateWrites | Kind::Warning if is_selected => {
                warnings.push(format!("topic {}: {}", problem.topic, problem.cause));
            }
            Kind::NotCopied if !problem.group_id.is_empty() => {
                warnings.push(format!("group {}: {}", problem.group_id, problem.cause));
            }
            _ => {}
        }
    }
    warnings
}

fn split_queues(mirror: &MirrorDescription, topics: &BTreeSet<String>) -> Vec<String> {
    let stays = |name: &String| {
        !topics.contains(name)
            && mirror.topics.iter().any(|it| it.name == *name && state_of(it).is_read_only())
    };
    let mut warnings = Vec::new();
    for group in &mirror.groups {
        let id = &group.group_id;
        let dead_letters = &group.dead_letter_topic;
        for queue in &group.queue_topics {
            if topics.contains(queue) && stays(dead_letters) {
                warnings.push(format!(
                    "dead-letter topic {dead_letters} stays read-only, so the jobs that group {id} rejects in {queue} \
                     wait: cut it over too"
                ));
            } else if topics.contains(dead_letters) && stays(queue) {
                warnings.push(format!(
                    "topic {queue} stays at the source, from where the dead letters of group {id} no longer reach \
                     {dead_letters}: cut it over too"
                ));
            }
        }
    }
    warnings
}

/// A copy ignores its retention until it is opened, so an override can delete much at once.
pub fn retention_overrides(mirror: &MirrorDescription) -> Vec<String> {
    let overrides = mirror.settings.iter().flat_map(|settings| &settings.configs);
    let deleting = overrides.filter(|config| can_delete(&config.name, &config.value));
    let warnings = deleting.map(|config| {
        format!(
            "the mirror's override {}={} decides which records are deleted once the topics are open",
            config.name, config.value
        )
    });
    warnings.collect()
}
