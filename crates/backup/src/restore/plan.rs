//! Which topics are restored, under which names and configs. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use vltava_model::TopicId;
use vltava_model::configs::RestoreSource;
use vltava_model::configs::table::{
    DELETE_PROTECTION, DELIVER_SET_BY, DELIVER_TO, RESTORE_IN_PROGRESS, RESTORE_SOURCE,
};
use vltava_proto::v1::{CatalogTopic, NewTopic, TopicDescription};

use super::{Part, RestoreOptions};
use crate::BackupError;
use crate::backup::{Backup, BackupId, id_of};

/// In a message.
const NAMES_MAX: usize = 10;

pub(super) struct PlannedTopic<'a> {
    pub source: &'a CatalogTopic,
    pub name: String,
    pub state: TopicState,
    replication_factor: u32,
    /// Those that it is to have in the end.
    pub configs: HashMap<String, String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TopicState {
    New,
    /// By an earlier run of the same restore.
    Restoring(TopicId),
    Restored,
    /// Another topic has the name.
    Taken,
}

impl PlannedTopic<'_> {
    pub fn new_topic(&self) -> NewTopic {
        let mut configs = self.configs.clone();
        // Not before the end: it has to be possible to give a restore up.
        configs.remove(DELETE_PROTECTION.name());
        configs.insert(RESTORE_IN_PROGRESS.name().to_owned(), "true".to_owned());
        NewTopic {
            name: self.name.clone(),
            partition_count: self.source.partitions.len() as u32,
            replication_factor: self.replication_factor,
            configs,
            assignments: Vec::new(),
        }
    }

    pub fn state_with(&self, existing: Option<&TopicDescription>) -> TopicState {
        let Some(topic) = existing else { return TopicState::New };
        let source = RESTORE_SOURCE.name();
        let is_own = topic.configs.get(source) == self.configs.get(source);
        match TopicId::from_slice(&topic.topic_id).filter(|_| is_own) {
            Some(id) if is_restoring(topic) => TopicState::Restoring(id),
            Some(_) => TopicState::Restored,
            None => TopicState::Taken,
        }
    }
}

fn is_restoring(topic: &TopicDescription) -> bool {
    topic
        .configs
        .get(RESTORE_IN_PROGRESS.name())
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

pub(super) fn some_of(names: &[&str]) -> String {
    match names.len().checked_sub(NAMES_MAX).filter(|more| *more > 0) {
        Some(more) => format!("{} and {more} more", names[..NAMES_MAX].join(", ")),
        None => names.join(", "),
    }
}

/// Two restores with the same label give a topic the same records, but for those that a cluster has uploaded meanwhile.
fn label(backup: &Backup, until_ms: Option<i64>) -> String {
    let until = until_ms.map_or_else(String::new, |ms| format!("-until-{ms}"));
    match backup.id {
        BackupId::Number(number) => format!("backup-{number}-of-{}{until}", backup.summary.created_ms),
        BackupId::Cluster(cluster) => format!("cluster-{cluster}{until}"),
    }
}

fn select<'a>(
    backup: &'a Backup,
    names: &[String],
    notes: &mut Vec<String>,
) -> Result<Vec<&'a CatalogTopic>, BackupError> {
    let all: BTreeMap<&str, _> =
        backup.catalog.topics.iter().chain(&backup.leftovers).map(|it| (it.name.as_str(), it)).collect();
    if names.is_empty() {
        let leftovers: Vec<_> = backup.leftovers.iter().map(|it| it.name.as_str()).collect();
        if !leftovers.is_empty() {
            notes.push(format!("the store also has records of topics that the cluster no longer had, which --topic restores: {}", some_of(&leftovers)));
        }
        let mut topics: Vec<_> = backup.catalog.topics.iter().collect();
        topics.sort_by_key(|topic| &topic.name);
        return Ok(topics);
    }
    let find = |name: &String| {
        let known = || some_of(&Vec::from_iter(all.keys().copied()));
        all.get(name.as_str()).copied().ok_or_else(|| {
            BackupError::NotFound(format!("backup {} has no topic {name}, but: {}", backup.id, known()))
        })
    };
    BTreeSet::from_iter(names).into_iter().map(find).collect()
}

/// Fails if a name is taken, unless such topics are to be skipped.
pub(super) fn plan<'a>(
    backup: &'a Backup,
    options: &RestoreOptions,
    existing: &[TopicDescription],
    notes: &mut Vec<String>,
) -> Result<Vec<PlannedTopic<'a>>, BackupError> {
    let sources = select(backup, &options.topics, notes)?;
    if options.new_name.is_some() && sources.len() != 1 {
        return Err(BackupError::Usage(
            "--as gives one topic another name: choose it with --topic".to_owned(),
        ));
    }
    let existing: BTreeMap<&str, _> = existing.iter().map(|topic| (topic.name.as_str(), topic)).collect();
    let mut planned = Vec::new();
    for source in sources {
        let name = options.new_name.clone().unwrap_or_else(|| source.name.clone());
        let mut configs = source.configs.clone();
        if name != source.name
            && configs.remove(DELIVER_TO.name()).is_some()
            && options.configs.iter().all(|(key, _)| key != DELIVER_TO.name())
        {
            notes.push(format!("{name} has no deliver.to, since {} may deliver the same records: set it if they are to be delivered", source.name));
        }
        configs.extend(options.configs.iter().cloned());
        let earlier = source.configs.get(RESTORE_SOURCE.name()).and_then(|text| RestoreSource::parse(text));
        let origin = RestoreSource::new(&label(backup, options.until_ms), id_of(source), earlier.as_ref());
        configs.insert(RESTORE_SOURCE.name().to_owned(), origin.to_string());
        configs.retain(|key, _| key != RESTORE_IN_PROGRESS.name() && key != DELIVER_SET_BY.name());
        let replication_factor = options.replication_factor.unwrap_or(source.replication_factor);
        let mut topic = PlannedTopic { source, name, state: TopicState::New, replication_factor, configs };
        topic.state = topic.state_with(existing.get(topic.name.as_str()).copied());
        planned.push(topic);
    }
    let taken: Vec<_> =
        planned.iter().filter(|it| it.state == TopicState::Taken).map(|it| it.name.as_str()).collect();
    if taken.is_empty() || options.skipped.contains(&Part::Existing) {
        return Ok(planned);
    }
    let unfinished = taken.iter().map(|name| existing[name]).find(|topic| is_restoring(topic));
    let source = unfinished
        .and_then(|topic| Some((topic, RestoreSource::parse(topic.configs.get(RESTORE_SOURCE.name())?)?)));
    Err(BackupError::Exists(match source {
        Some((topic, source)) => format!(
            "topic {} is partly restored from {}, not from {}: go on with that --backup and --until, or delete the topic",
            topic.name,
            source.backup,
            label(backup, options.until_ms)
        ),
        None => format!(
            "nothing was restored, since the cluster has {}: restore under another name (--topic with --as), leave out what \
             exists (--skip existing), or delete it first",
            some_of(&taken)
        ),
    }))
}
