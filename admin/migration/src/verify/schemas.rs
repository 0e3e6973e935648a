//! Compares two schema registries whose topic is not mirrored, as after `vltava schemas import`.

use vltava_registry::{Registry, Replay, Subject, Visibility};

use super::Findings;

const BYTES_MAX: usize = 1 << 30;

#[derive(Debug, thiserror::Error)]
#[error("the registry's records exceed 1 GiB: mirror the topic _schemas instead")]
pub struct TooLarge;

/// The contents of one cluster's `_schemas`.
#[derive(Default)]
pub struct Schemas {
    registry: Registry,
    replay: Replay,
    bytes: usize,
    unreadable: u64,
}

impl Schemas {
    pub fn apply(&mut self, offset: u64, key: &[u8], value: Option<&[u8]>) -> Result<(), TooLarge> {
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        if self.bytes > BYTES_MAX {
            return Err(TooLarge);
        }
        self.unreadable += u64::from(self.replay.apply(&mut self.registry, offset, key, value).is_err());
        Ok(())
    }
}

/// Includes soft-deleted versions, because records may still have their ids. This cluster may have more schemas.
pub fn compare(source: &Schemas, local: &Schemas) -> Findings {
    let mut findings = Findings::default();
    let unreadable = source.unreadable + local.unreadable;
    if unreadable > 0 {
        findings
            .not_compared
            .push(format!("schemas: _schemas has {}", crate::counted(unreadable, "invalid record")));
    }
    if source.replay.has_doubtful_offsets() {
        findings.not_compared.push("schemas: Redpanda's records are not at their original offsets: use `vltava schemas import --dry-run`".to_owned());
        return findings;
    }
    let subjects = source.registry.subjects(&Subject::new(":*:"), Visibility::All);
    for version in subjects.into_iter().flat_map(|subject| source.registry.versions(subject, Visibility::All))
    {
        let schema = local.registry.schema(version.subject.context(), version.id);
        let problem = match local.registry.version(&version.subject, version.number) {
            _ if schema.is_some_and(|schema| schema.guid() != version.schema.guid()) => {
                "differs from the schema that has this id here"
            }
            None => "is missing here: mirror the topic _schemas, or run `vltava schemas import`",
            Some(copy) if copy.id != version.id => "has another id here",
            Some(copy) if copy.is_deleted != version.is_deleted => "is deleted in only one of the clusters",
            Some(_) => {
                findings.identical += 1;
                continue;
            }
        };
        let subject = version.subject.as_str();
        findings
            .differences
            .push(format!("schema {} (version {} of {subject}) {problem}", version.id, version.number));
    }
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn registry(id: u32, text: &str, is_deleted: bool) -> Schemas {
        let key = json!({ "keytype": "SCHEMA", "subject": ":.eu:s", "version": 1, "magic": 1 });
        let value =
            json!({ "subject": ":.eu:s", "version": 1, "id": id, "schema": text, "deleted": is_deleted });
        let mut schemas = Schemas::default();
        schemas.apply(0, key.to_string().as_bytes(), Some(value.to_string().as_bytes())).unwrap();
        schemas
    }

    #[test]
    fn every_version_needs_the_same_id_and_text() {
        let mut source = registry(7, "\"int\"", true);
        assert_eq!(compare(&source, &source).identical, 1);
        for (local, expected) in [
            (Schemas::default(), "is missing"),
            (registry(7, "\"long\"", true), "differs"),
            (registry(8, "\"int\"", true), "another id"),
            (registry(7, "\"int\"", false), "is deleted"),
        ] {
            assert!(compare(&source, &local).differences.concat().contains(expected), "{expected}");
        }
        source.apply(1, b"?", None).unwrap();
        assert_eq!(compare(&source, &source).result(), "incomplete");
    }
}
