//! Reads everything from a registry that an import copies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::{StreamExt, stream};
use vltava_schemas::client::{
    Config, Deleted, RegistryClient, RegistryError, SubjectVersion, Version, VersionKey, context_prefix,
    optional,
};

use crate::progress_line::ProgressLine;
use crate::schemas::list::CONCURRENT_REQUESTS;

/// Its configuration is the default for all contexts.
pub const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";
/// A snapshot is held in memory.
const SCHEMA_BYTES_MAX: usize = 2 << 30;

#[derive(Clone, Default, Debug)]
pub struct Snapshot {
    pub versions: BTreeMap<VersionKey, SubjectVersion>,
    /// The soft-deleted ones among `versions`.
    pub deleted: BTreeSet<VersionKey>,
    /// By subject or context prefix.
    pub configs: BTreeMap<String, Config>,
    /// By context prefix. It exceeds the ids in `versions` after a permanent deletion.
    pub highest_ids: BTreeMap<String, u32>,
    /// By subject or context prefix, as far as the registry reports them.
    pub levels: BTreeMap<String, Setting>,
    pub modes: BTreeMap<String, Setting>,
}

#[derive(Clone, Debug)]
pub struct Setting {
    pub effective: String,
    /// Registries also report some inherited values as a scope's own, so only `false` is certain.
    pub may_be_own: bool,
}

#[derive(Clone, Copy)]
pub enum Side<'a> {
    Source,
    SourceWithoutModes,
    /// The settings of this source's scopes are read even if they have no versions in the target.
    TargetOf(&'a Snapshot),
}

impl Snapshot {
    /// `action` starts the progress message.
    pub async fn read(
        registry: &RegistryClient,
        side: Side<'_>,
        action: &str,
    ) -> Result<Self, RegistryError> {
        let start = Instant::now();
        let mut progress = ProgressLine::new();
        let mut subjects = registry.subjects(Deleted::Include).await?;
        if let Side::TargetOf(source) = side {
            subjects.extend(source.subjects().into_iter().map(str::to_owned));
        }
        let mut parts = stream::iter(&subjects)
            .map(|subject| Self::read_subject(registry, side, subject))
            .buffer_unordered(CONCURRENT_REQUESTS)
            .enumerate();
        let mut snapshot = Self::default();
        let mut bytes = 0;
        while let Some((index, part)) = parts.next().await {
            let part = part?;
            bytes += part.versions.values().map(|it| it.definition.schema.len()).sum::<usize>();
            if bytes > SCHEMA_BYTES_MAX {
                return Err(RegistryError::Unusable(format!(
                    "its schemas exceed {} GiB",
                    SCHEMA_BYTES_MAX >> 30
                )));
            }
            snapshot.versions.extend(part.versions);
            snapshot.deleted.extend(part.deleted);
            snapshot.configs.extend(part.configs);
            snapshot.levels.extend(part.levels);
            snapshot.modes.extend(part.modes);
            progress
                .show(start.elapsed(), &format!("{action}: {} of {} subjects", index + 1, subjects.len()));
        }
        let samples =
            BTreeMap::from_iter(snapshot.versions.values().map(|it| (context_prefix(&it.subject), it)));
        for (context, sample) in &samples {
            snapshot
                .highest_ids
                .extend(registry.highest_id(sample).await?.map(|id| ((*context).to_owned(), id)));
        }
        for context in
            BTreeSet::from_iter(subjects.iter().map(|it| context_prefix(it)).chain(["", GLOBAL_CONTEXT]))
        {
            match snapshot.read_settings(registry, side, context).await {
                // Older registries reject the name.
                Err(RegistryError::Rejected { status: 400 | 404 | 422, .. }) if context == GLOBAL_CONTEXT => {
                }
                result => result?,
            }
        }
        Ok(snapshot)
    }

    async fn read_settings(
        &mut self,
        registry: &RegistryClient,
        side: Side<'_>,
        scope: &str,
    ) -> Result<(), RegistryError> {
        let config = registry.own_config(scope).await?;
        let may_be_own = config.is_some();
        // To a registry without contexts, this name is an unknown subject.
        if scope == GLOBAL_CONTEXT && !may_be_own {
            return Ok(());
        }
        let level = optional(registry.effective_config(scope).await)?.and_then(|it| it.compatibility);
        if let Some(config) = config {
            // Without a level of its own, Confluent's default context reports the server's instead of the global one.
            let compatibility = level.clone().or(config.compatibility);
            self.configs.insert(scope.to_owned(), Config { compatibility, ..config });
        }
        self.levels.extend(level.map(|effective| (scope.to_owned(), Setting { effective, may_be_own })));
        if matches!(side, Side::SourceWithoutModes) {
            return Ok(());
        }
        let effective = match registry.effective_mode(scope).await {
            // Older releases of Karapace and Redpanda have no modes.
            Err(RegistryError::Rejected { status: 404 | 405, .. }) => return Ok(()),
            Err(error @ RegistryError::Rejected { .. })
                if matches!(side, Side::Source) && scope != GLOBAL_CONTEXT =>
            {
                return Err(RegistryError::Unusable(format!(
                    "GET /mode was refused, so allow it or add --without-modes: {error}"
                )));
            }
            result => result?,
        };
        let may_be_own = registry.own_mode(scope).await?.is_some();
        self.modes.insert(scope.to_owned(), Setting { effective, may_be_own });
        Ok(())
    }

    async fn read_subject(
        registry: &RegistryClient,
        side: Side<'_>,
        subject: &str,
    ) -> Result<Self, RegistryError> {
        let mut part = Self::default();
        part.read_settings(registry, side, subject).await?;
        let is_alias = part.configs.get(subject).and_then(Config::alias).is_some();
        // The live versions are listed last, so that one that is registered meanwhile is not mistaken for a deleted one.
        let mut all = Vec::new();
        let live: BTreeSet<u32> = if is_alias {
            all = registry.own_versions(subject, Deleted::Include).await?;
            registry.own_versions(subject, Deleted::Exclude).await?.iter().map(|it| it.version).collect()
        } else {
            for number in registry.versions(subject, Deleted::Include).await? {
                all.push(registry.version(subject, Version::Number(number), Deleted::Include).await?);
            }
            registry.versions(subject, Deleted::Exclude).await?
        };
        for found in all {
            let version = SubjectVersion { subject: subject.to_owned(), ..found };
            if !live.contains(&version.version) {
                part.deleted.insert(version.key());
            }
            part.versions.insert(version.key(), version);
        }
        Ok(part)
    }

    /// The version that a reference names. A negative number stands for the latest one.
    pub fn referenced(&self, subject: &str, number: i64) -> Option<&SubjectVersion> {
        let subject = subject.strip_prefix(":.:").unwrap_or(subject);
        let key = |version| VersionKey { subject: subject.to_owned(), version };
        if let Ok(number) = u32::try_from(number) {
            return self.versions.get(&key(number));
        }
        let mut versions = self.versions.range(key(0)..=key(u32::MAX));
        versions.rfind(|(key, _)| !self.deleted.contains(key)).map(|(_, version)| version)
    }

    /// A subject's settings go with its last version.
    pub fn remove(&mut self, key: &VersionKey) {
        self.versions.remove(key);
        self.deleted.remove(key);
        let bound = |version| VersionKey { version, ..key.clone() };
        if self.versions.range(bound(0)..=bound(u32::MAX)).next().is_none() {
            self.configs.remove(&key.subject);
            self.levels.remove(&key.subject);
            self.modes.remove(&key.subject);
        }
    }

    pub fn subjects(&self) -> BTreeSet<&str> {
        self.versions.keys().map(|key| key.subject.as_str()).collect()
    }
}
