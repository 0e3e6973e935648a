//! Which topics are restored, under which names and configs. Does no I/O.

use std::collections::{BTreeMap, HashMap};

use vltava_model::TopicId;
use vltava_model::configs::RestoreSource;
use vltava_model::configs::table::{
    DELETE_PROTECTION, DELIVER_SET_BY, DELIVER_TO, RESTORE_IN_PROGRESS, RESTORE_SOURCE,
};
use vltava_proto::v1::{CatalogTopic, NewTopic, TopicDescription};

use super::defaults::{ConfigValues, Defaults};
use super::{Part, RestoreOptions};
use crate::BackupError;
use crate::backup::{Backup, id_of};
use crate::error::some_of;

pub(super) struct PlannedTopic<'a> {
    pub source: &'a CatalogTopic,
    pub name: String,
    pub state: TopicState,
    replication_factor: u32,
    /// Those that it is to have in the end.
    pub configs: HashMap<String, String>,
    /// The old cluster's defaults that must still apply.
    pub inherited: ConfigValues,
    /// The values that were added to `configs` because this cluster has other defaults.
    pub pinned: ConfigValues,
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
    /// `pending_defaults` stand in for cluster configs that are not set yet.
    pub fn new_topic(&self, pending_defaults: Option<&ConfigValues>) -> NewTopic {
        let mut configs = HashMap::from_iter(pending_defaults.cloned().unwrap_or_default());
        configs.extend(self.configs.clone());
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

/// The backup has all named topics.
fn select<'a>(
    backup: &'a Backup,
    names: &[String],
    notes: &mut Vec<String>,
) -> Result<Vec<&'a CatalogTopic>, BackupError> {
    let mut topics: Vec<_> = names.iter().filter_map(|name| backup.topic(name)).collect();
    if names.is_empty() {
        topics.extend(&backup.catalog.topics);
        let deleted = some_of(backup.leftovers.iter().map(|it| format!("{} (id {})", it.name, id_of(it))));
        if !deleted.is_empty() {
            notes.push(format!("--topic with a name or id restores these deleted topics: {deleted}"));
        }
        let excluded = &backup.summary.omissions.excluded_topics;
        let excluded = some_of(excluded.iter().filter(|name| backup.topic(name).is_none()));
        if !excluded.is_empty() {
            notes.push(format!("these topics were excluded from the backup: {excluded}"));
        }
    }
    topics.sort_by_key(|topic| &topic.name);
    topics.dedup_by_key(|topic| id_of(topic));
    match topics.windows(2).find(|pair| pair[0].name == pair[1].name) {
        Some(pair) => Err(BackupError::Usage(format!(
            "two of the topics are named {}: restore them separately, with --as",
            pair[0].name
        ))),
        None => Ok(topics),
    }
}

/// Fails if a name is taken, unless such topics are to be skipped.
pub(super) fn plan<'a>(
    backup: &'a Backup,
    label: &str,
    defaults: &Defaults,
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
        let origin = RestoreSource::new(label, id_of(source), earlier.as_ref());
        configs.insert(RESTORE_SOURCE.name().to_owned(), origin.to_string());
        configs.retain(|key, _| key != RESTORE_IN_PROGRESS.name() && key != DELIVER_SET_BY.name());
        let inherited = defaults.inherited(source, &configs);
        let mut pinned = inherited.clone();
        pinned.retain(|key, value| defaults.differs(key, value));
        configs.extend(pinned.clone());
        for (key, value) in defaults.capped_local_limits(&configs) {
            if options.configs.iter().all(|(given, _)| *given != key) {
                notes.push(format!(
                    "{name} has {key}={value}, because its value exceeded the retention of the whole log"
                ));
                pinned.remove(&key);
                configs.insert(key, value);
            }
        }
        let replication_factor = options.replication_factor.unwrap_or(source.replication_factor);
        let mut topic = PlannedTopic {
            source,
            name,
            state: TopicState::New,
            replication_factor,
            configs,
            inherited,
            pinned,
        };
        topic.state = topic.state_with(existing.get(topic.name.as_str()).copied());
        planned.push(topic);
    }
    let taken: Vec<_> =
        planned.iter().filter(|it| it.state == TopicState::Taken).map(|it| it.name.as_str()).collect();
    let unfinished = taken.iter().map(|name| existing[name]).find(|topic| is_restoring(topic));
    // A half-restored topic is closed to clients, so skipping it would not leave a usable cluster.
    if taken.is_empty() || (options.skipped.contains(&Part::Existing) && unfinished.is_none()) {
        return Ok(planned);
    }
    let source = unfinished
        .and_then(|topic| Some((topic, RestoreSource::parse(topic.configs.get(RESTORE_SOURCE.name())?)?)));
    Err(BackupError::Exists(match source {
        Some((topic, source)) => format!(
            "topic {} is partly restored from {}, not from {}: resume with that --backup, --until and --tier, or delete the topic",
            topic.name, source.backup, label
        ),
        None => format!(
            "nothing was restored, since the cluster has {}: restore under another name (--topic with --as), leave out what \
             exists (--skip existing), or delete it first",
            some_of(&taken)
        ),
    }))
}
