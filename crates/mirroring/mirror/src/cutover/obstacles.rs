//! What a cutover would lose or leave unusable, judged from the mirror's description.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::Refusal;
use vltava_proto::v1::{
    MirrorDescription, MirrorGroupState, MirrorProblem, MirrorProblemKind as Kind, MirrorState,
    MirrorTopicStatus, MirroredTopicRecord,
};

use super::evidence::{MISSED_TOMBSTONES, missed_offsets};
use super::{failure, is_pending};
use crate::Overrides;
use crate::retention::can_delete;

pub const LOSS_REMEDY: &str = "to cut over in spite of this, add --accept-loss";
const SKIPPED_INPUT: &str = "a consumer group may be past input whose output is lost, with or without transactions: if it \
                             writes to another topic, move it back with `vltava groups reset-offsets` before you start it";

/// The topics of a mirror that move together.
pub struct Cutover<'a> {
    pub mirror: &'a MirrorDescription,
    pub topics: &'a BTreeSet<String>,
    /// Whether the user named no topics, and so expects all that the mirror selects to move.
    pub is_whole_mirror: bool,
}

impl Cutover<'_> {
    pub fn pending(&self) -> impl Iterator<Item = &MirrorTopicStatus> {
        self.mirror.topics.iter().filter(|topic| is_pending(topic) && self.topics.contains(&topic.name))
    }

    /// What neither waiting nor `--accept-loss` resolves.
    pub fn obstacles(&self) -> Vec<String> {
        // For a topic that exists, the broker decides during the promotion.
        let is_missing = |it: &&MirrorProblem| !it.topic.is_empty() && !self.topics.contains(&it.topic);
        let missing = self.uncopied().filter(|it| self.is_whole_mirror && is_missing(it));
        let mut obstacles =
            Vec::from_iter(missing.map(|it| format!("topic {} is not copied: {}", it.topic, it.cause)));
        obstacles
            .extend(self.pending().filter_map(|topic| state_obstacle(&topic.name, topic.record.as_ref()?)));
        for difference in self.late_starts() {
            obstacles.push(format!(
                "the copy lacks old records ({difference}): run `vltava mirror resync --topic`, or delete them at the source"
            ));
        }
        obstacles
    }

    fn uncopied(&self) -> impl Iterator<Item = &MirrorProblem> {
        self.mirror.problems.iter().filter(|problem| problem.kind() == Kind::NotCopied)
    }

    /// The configs and groups on which the last step of a promotion would fail. A reversal must know them before it
    /// stops the primary.
    pub fn uncopied_state(&self) -> Vec<String> {
        let is_needed = |it: &&MirrorProblem| self.is_whole_mirror || self.topics.contains(&it.topic);
        self.uncopied().filter(is_needed).map(describe).collect()
    }

    /// The evidence that the copy differs from its source, although their logs may end at the same offsets.
    pub fn losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        for topic in self.pending() {
            let may_lack_tombstones = topic.partitions.iter().any(|it| it.may_lack_tombstones);
            losses.extend(
                topic.record.iter().flat_map(|it| topic_losses(&topic.name, it, may_lack_tombstones)),
            );
        }
        let pending: BTreeSet<_> = self.pending().map(|topic| &topic.name).collect();
        losses.extend(
            self.mirror.problems.iter().filter(|it| pending.contains(&it.topic)).filter_map(diverged_group),
        );
        losses
    }

    /// The partitions that lack their source's oldest records. Scheduled topics are exempt, because each cluster removes
    /// delivered records on its own.
    pub fn late_starts(&self) -> Vec<String> {
        let mut partitions = Vec::new();
        for topic in self.pending().filter(|topic| topic.deliver_to.is_empty()) {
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

    /// The known gaps of the topics and groups, and the queues that the cutover separates from their dead letters.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.split_queues();
        for problem in &self.mirror.problems {
            let is_relevant = match problem.kind() {
                Kind::MissedOffsets | Kind::LateWrites | Kind::Warning => {
                    self.is_whole_mirror || problem.topic.is_empty() || self.topics.contains(&problem.topic)
                }
                Kind::NotCopied => !problem.group_id.is_empty(),
                _ => false,
            };
            warnings.extend(is_relevant.then(|| describe(problem)));
        }
        for group in &self.mirror.groups {
            if group.state() == MirrorGroupState::Moved && !group.reason.is_empty() {
                warnings.push(format!("group {}: {}", group.group_id, group.reason));
            }
        }
        warnings
    }

    /// What only a failover accepts: copies that had stopped before it, and groups that are ahead of their results.
    pub fn failover_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.pending().filter_map(|topic| {
            let reason = failure(topic)?;
            Some(format!(
                "topic {} had failed, so it may lack any of the source's records: {reason}",
                topic.name
            ))
        }));
        // A lost source stalls every topic for the same reason.
        let mut stalled: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for problem in &self.mirror.problems {
            if problem.kind() == Kind::Stalled && self.topics.contains(&problem.topic) {
                stalled.entry(&problem.cause).or_default().insert(&problem.topic);
            }
        }
        for (cause, topics) in stalled {
            warnings.push(format!("the copy of {} had stalled: {cause}", Vec::from_iter(topics).join(", ")));
        }
        if self.mirror.settings.as_ref().is_some_and(|it| !it.groups.is_empty()) {
            warnings.push(SKIPPED_INPUT.to_owned());
        }
        warnings
    }

    fn split_queues(&self) -> Vec<String> {
        let Self { mirror, topics, .. } = self;
        let staying = mirror.topics.iter().filter(|it| is_pending(it) && !topics.contains(&it.name));
        let staying: BTreeSet<_> = staying.map(|topic| &topic.name).collect();
        let mut warnings = Vec::new();
        for group in &mirror.groups {
            let id = &group.group_id;
            let dead_letters = &group.dead_letter_topic;
            for queue in &group.queue_topics {
                if topics.contains(queue) && staying.contains(dead_letters) {
                    warnings.push(format!(
                    "dead-letter topic {dead_letters} stays read-only, so the jobs that group {id} rejects in {queue} \
                     wait: cut it over too"
                ));
                } else if topics.contains(dead_letters) && staying.contains(queue) {
                    warnings.push(format!(
                    "topic {queue} stays at the source, from where the dead letters of group {id} no longer reach \
                     {dead_letters}: cut it over too"
                ));
                }
            }
        }
        warnings
    }

    /// # Errors
    /// When a later release has stored a pattern that this one cannot parse.
    pub fn overrides(&self) -> Result<Overrides, Refusal> {
        let configs = self.mirror.settings.iter().flat_map(|settings| &settings.configs);
        Overrides::new(configs.map(|config| (&config.name, &config.value)))
    }

    /// The overrides that decide which records are deleted, as `NAME=VALUE` with their topics. A copy ignores its
    /// retention until it is opened, so they can delete much at once.
    pub fn retention_overrides(&self, overrides: &Overrides) -> BTreeMap<String, Vec<&str>> {
        let mut topics: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for topic in self.pending() {
            for (name, value) in overrides.of_topic(&topic.name) {
                if can_delete(&name, &value) {
                    topics.entry(format!("{name}={value}")).or_default().push(&topic.name);
                }
            }
        }
        topics
    }
}

fn state_obstacle(name: &str, record: &MirroredTopicRecord) -> Option<String> {
    Some(match record.state() {
        _ if record.demoted => format!(
            "topic {name} was stopped here as a primary: repeat or abort `vltava mirror reverse` in the other cluster, or \
             repeat `resync` here"
        ),
        MirrorState::Stopped if record.failover => {
            format!("the failover of topic {name} has not finished: repeat it, or resume the topic first")
        }
        MirrorState::Following | MirrorState::Stopped | MirrorState::Promoted => return None,
        MirrorState::Paused => format!("topic {name} is paused: resume or resync it first"),
        _ => format!("topic {name} has failed: resume or resync it first"),
    })
}

/// `may_lack_tombstones` comes from the topic's leaders, which may not have stored it yet.
pub fn topic_losses(name: &str, record: &MirroredTopicRecord, may_lack_tombstones: bool) -> Vec<String> {
    let tombstones =
        (record.may_lack_tombstones || may_lack_tombstones).then(|| MISSED_TOMBSTONES.to_owned());
    let causes = missed_offsets(&record.missed).into_iter().chain(tombstones);
    causes.map(|cause| format!("topic {name}: {cause}")).collect()
}

/// Only a group whose position has diverged from the source's gets a warning that also names a topic.
pub fn diverged_group(problem: &MirrorProblem) -> Option<String> {
    let is_diverged =
        problem.kind() == Kind::Warning && !problem.topic.is_empty() && !problem.group_id.is_empty();
    is_diverged.then(|| describe(problem))
}

pub fn describe(problem: &MirrorProblem) -> String {
    match (problem.topic.as_str(), problem.group_id.as_str()) {
        ("", "") => problem.cause.clone(),
        ("", group) => format!("group {group}: {}", problem.cause),
        (topic, _) => format!("topic {topic}: {}", problem.cause),
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{MirrorGroupStatus, MirrorPartitionStatus, MissedOffsets};

    use super::*;

    /// Topics `a` and `b` follow.
    fn mirror() -> MirrorDescription {
        let topics = ["a", "b"].map(|name| MirrorTopicStatus {
            name: name.into(),
            record: Some(MirroredTopicRecord { state: MirrorState::Following.into(), ..Default::default() }),
            partitions: vec![MirrorPartitionStatus { log_start_offset: Some(5), ..Default::default() }],
            ..Default::default()
        });
        MirrorDescription { topics: topics.into(), ..Default::default() }
    }

    fn record_of_a(mirror: &mut MirrorDescription) -> &mut MirroredTopicRecord {
        mirror.topics[0].record.as_mut().unwrap()
    }

    fn problem(kind: Kind, topic: &str, group: &str) -> MirrorProblem {
        MirrorProblem { kind: kind.into(), topic: topic.into(), group_id: group.into(), ..Default::default() }
    }

    /// The number of findings in a cutover of `a`, of `b`, and of the whole mirror.
    fn counts(mirror: &MirrorDescription, find: fn(&Cutover<'_>) -> Vec<String>) -> [usize; 3] {
        ["a", "b", "ab"].map(|names| {
            let topics = &names.chars().map(String::from).collect();
            find(&Cutover { mirror, topics, is_whole_mirror: names == "ab" }).len()
        })
    }

    #[test]
    fn each_kind_of_loss_blocks_its_topic_until_that_is_promoted() {
        let kinds: [fn(&mut MirrorDescription); 4] = [
            |it| record_of_a(it).missed.push(MissedOffsets { partition: 0, start: 1, end: 2 }),
            |it| record_of_a(it).may_lack_tombstones = true,
            |it| it.topics[0].partitions[0].may_lack_tombstones = true,
            |it| it.problems.push(problem(Kind::Warning, "a", "billing")),
        ];
        for add_loss in kinds {
            let mut mirror = mirror();
            mirror.problems = vec![problem(Kind::Warning, "a", ""), problem(Kind::Warning, "", "workers")];
            add_loss(&mut mirror);
            assert_eq!(counts(&mirror, |it| it.losses()), [1, 0, 1]);
            assert_eq!(counts(&mirror, |it| it.obstacles()), [0; 3], "a flag can override it");
            record_of_a(&mut mirror).set_state(MirrorState::Promoted);
            assert_eq!(counts(&mirror, |it| it.losses()), [0; 3]);
        }
    }

    #[test]
    fn only_a_complete_copy_can_continue_an_interrupted_promotion() {
        let mut stopped = mirror();
        record_of_a(&mut stopped).set_state(MirrorState::Stopped);
        assert_eq!(counts(&stopped, |it| it.obstacles()), [0; 3]);
        let changes: [fn(&mut MirrorDescription); 5] = [
            |it| record_of_a(it).set_state(MirrorState::Paused),
            |it| record_of_a(it).set_state(MirrorState::Failed),
            |it| record_of_a(it).failover = true,
            |it| record_of_a(it).demoted = true,
            |it| it.topics[0].partitions[0].source_log_start_offset = Some(4),
        ];
        for change in changes {
            let mut mirror = stopped.clone();
            change(&mut mirror);
            assert_eq!(counts(&mirror, |it| it.obstacles()), [1, 0, 1]);
        }
    }

    #[test]
    fn what_is_not_copied_blocks_only_the_cutovers_that_include_it() {
        let mut mirror = mirror();
        let subjects = [("a", ""), ("missing", ""), ("", "billing")];
        mirror.problems = subjects.map(|(topic, group)| problem(Kind::NotCopied, topic, group)).into();
        assert_eq!(counts(&mirror, |it| it.obstacles()), [0, 0, 1]);
        assert_eq!(counts(&mirror, |it| it.uncopied_state()), [1, 0, 3]);
    }

    #[test]
    fn separating_a_queue_from_its_dead_letters_is_a_warning() {
        let group = MirrorGroupStatus {
            queue_topics: vec!["a".into()],
            dead_letter_topic: "b".into(),
            ..Default::default()
        };
        assert_eq!(
            counts(&MirrorDescription { groups: vec![group], ..mirror() }, |it| it.warnings()),
            [1, 1, 0]
        );
    }

    #[test]
    fn a_failover_names_failed_and_stalled_topics() {
        let mut mirror = mirror();
        assert_eq!(counts(&mirror, |it| it.failover_warnings()), [0; 3]);
        record_of_a(&mut mirror).set_state(MirrorState::Failed);
        assert_eq!(counts(&mirror, |it| it.failover_warnings()), [1, 0, 1]);
        mirror.problems = vec![problem(Kind::Stalled, "b", "")];
        assert_eq!(counts(&mirror, |it| it.failover_warnings()), [1, 1, 2]);
        mirror.settings.get_or_insert_default().groups.push(".*".to_owned());
        assert_eq!(counts(&mirror, |it| it.failover_warnings()), [2, 2, 3]);
    }
}
