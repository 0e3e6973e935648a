//! Copies of a whole registry: backups, restores and failovers.

use std::collections::BTreeSet;

use crate::record::Key;
use crate::{DEFAULT_CONTEXT, Error, NUMBER_MAX, Record, Registry, Version};

impl Registry {
    /// Records that rebuild this registry, with its highest ids, when they are applied to an empty one.
    pub fn export(&self) -> Vec<Record> {
        Self::default().missing_records(self, 0)
    }

    /// Raises the highest id of every context by `count`.
    pub fn skip_ids(&self, count: u32) -> Vec<Record> {
        self.raise_highest_ids(self, count)
    }

    /// Adds what `backup` has and this registry lacks, and reserves `skip` ids after the backup's highest.
    /// Existing versions, configs and modes stay as they are, so merging again changes nothing.
    ///
    /// # Errors
    /// If an id or a version stands for different schemas in the two registries.
    pub fn merge(&self, backup: &Self, skip: u32) -> Result<Vec<Record>, Error> {
        let mut conflicts = backup.every_version().filter_map(|version| self.conflict(version));
        if let Some(first) = conflicts.next() {
            return Err(Error::not_permitted(format!(
                "the backup's schemas conflict with this cluster's: {first} (conflicting versions: {})",
                conflicts.count() + 1
            )));
        }
        Ok(self.complete(self.missing_records(backup, skip)))
    }

    fn every_version(&self) -> impl Iterator<Item = &Version> {
        self.subjects.values().flat_map(|versions| versions.iter())
    }

    fn conflict(&self, Version { subject, number, id, schema, .. }: &Version) -> Option<String> {
        let name = subject.as_str();
        if self.schema(subject.context(), *id).is_some_and(|own| !own.is_equivalent(schema)) {
            return Some(format!("the id {id} of subject {name:?} belongs to another schema here"));
        }
        let own = self.version(subject, *number).filter(|own| own.id != *id)?;
        Some(format!(
            "version {number} of subject {name:?} has the id {id} in the backup and {} here",
            own.id
        ))
    }

    fn raise_highest_ids(&self, source: &Self, skip: u32) -> Vec<Record> {
        let names: BTreeSet<&str> =
            source.contexts.keys().map(String::as_str).chain([DEFAULT_CONTEXT]).collect();
        let records = names.into_iter().filter_map(|name| {
            let id = source.highest_id(name).saturating_add(skip).min(NUMBER_MAX);
            (id > self.highest_id(name)).then(|| Record::highest_id(name, id))
        });
        records.collect()
    }

    fn missing_records(&self, source: &Self, skip: u32) -> Vec<Record> {
        // The ids come first, so that no registration can take one of them after an interrupted merge.
        let mut records = self.raise_highest_ids(source, skip);
        for name in source.contexts() {
            if name != DEFAULT_CONTEXT && !self.has_key(&Key::Context(name.to_owned())) {
                records.push(Record::context(name));
            }
        }
        let mut versions: Vec<&Version> =
            source.every_version().filter(|version| !self.has_key(&version.key())).collect();
        // A schema normally has a higher id than those that it refers to.
        versions.sort_by_key(|version| version.id);
        for version in versions {
            // An id has one text, even if the source has formatted it differently.
            let schema =
                self.schema(version.subject.context(), version.id).unwrap_or(&version.schema).clone();
            records.push(Record::version(&Version { schema, ..version.clone() }));
        }
        let configs = source.configs.iter().filter(|(scope, _)| self.config(scope).is_none());
        records.extend(configs.map(|(scope, config)| Record::config(scope, config)));
        let modes = source.modes.iter().filter(|(scope, _)| self.mode(scope).is_none());
        records.extend(modes.map(|(scope, mode)| Record::mode(scope, *mode)));
        records
    }
}
