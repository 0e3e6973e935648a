//! Compares two registries, and orders the writes that make the target contain the source. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use vltava_schemas::client::{Config, SubjectVersion, VersionKey, context_prefix};

use super::settings::{self, Change};
use super::snapshot::{GLOBAL_CONTEXT, Snapshot};

/// Like the level, they decide which versions are accepted and which rules these get.
const COMPARED_SETTINGS: [&str; 8] = [
    "compatibilityPolicy",
    "compatibilityGroup",
    "normalize",
    "validateFields",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

#[derive(Default, Debug)]
pub struct Plan<'a> {
    pub steps: Vec<Step<'a>>,
    /// Nothing may be written if there are any.
    pub conflicts: Vec<String>,
    /// How the source's subjects differ in the target in ways that no step corrects.
    pub differences: Vec<String>,
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    Register(&'a SubjectVersion),
    SoftDelete(&'a VersionKey),
    /// Keeps the target from allocating the ids of permanently deleted schemas, which records may still carry.
    ReserveIds {
        context: &'a str,
        highest: u32,
    },
    /// Cleans up after an import that was killed during `ReserveIds`.
    DeletePlaceholder {
        context: &'a str,
    },
    Configure {
        scope: &'a str,
        config: &'a Config,
    },
    SetLevel {
        scope: &'a str,
        level: &'a str,
    },
    /// `None` makes the scope inherit its mode.
    SetMode {
        scope: &'a str,
        mode: Option<&'a str>,
    },
}

impl<'a> Plan<'a> {
    pub fn new(source: &'a Snapshot, target: &Snapshot) -> Self {
        let mut plan = Self {
            conflicts: conflicts(source, target),
            differences: differences(source, target),
            ..Self::default()
        };
        let own_subjects = &target.subjects() - &source.subjects();
        for context in BTreeSet::from_iter(source.subjects().into_iter().map(context_prefix)) {
            if own_subjects.contains(placeholder_subject(context).as_str()) {
                plan.steps.push(Step::DeletePlaceholder { context });
            }
        }
        // The highest ids come first, so that producers cannot take the source's ids after an interruption. A placeholder
        // never gets the id of an existing schema, because a consumer could cache it.
        for (context, &highest) in &source.highest_ids {
            let ids =
                source.versions.values().filter(|it| context_prefix(&it.subject) == context).map(|it| it.id);
            if ids.chain(target.highest_ids.get(context).copied()).all(|id| id < highest) {
                plan.steps.push(Step::ReserveIds { context, highest });
            }
        }
        let order = dependency_order(source);
        let missing = order.iter().filter(|key| !target.versions.contains_key(key));
        plan.steps.extend(missing.map(|key| Step::Register(&source.versions[key])));
        // A version can only be deleted after those that refer to it.
        let deleted = order
            .into_iter()
            .rev()
            .filter(|key| source.deleted.contains(key) && !target.deleted.contains(key));
        plan.steps.extend(deleted.map(Step::SoftDelete));
        let is_alias =
            |subject: &str| target.configs.get(subject).is_some_and(|config| config.alias().is_some());
        let redirected = plan.steps.iter().filter(|step| is_alias(step.scope()));
        plan.conflicts.extend(
            redirected.map(|step| format!("cannot {step}: remove the subject's alias in the target first")),
        );
        // Last, because deleting a subject's last version removes its configuration.
        plan.add_settings(source, target, own_subjects);
        plan
    }

    fn add_settings(&mut self, source: &'a Snapshot, target: &Snapshot, mut own_subjects: BTreeSet<&str>) {
        own_subjects.retain(|subject| *subject != placeholder_subject(context_prefix(subject)));
        let own_contexts = BTreeSet::from_iter(own_subjects.into_iter().map(context_prefix));
        let is_shared = |scope: &str| {
            own_contexts.contains(scope) || (scope == GLOBAL_CONTEXT && !own_contexts.is_empty())
        };
        let mut configured = BTreeSet::new();
        for (scope, config) in &source.configs {
            if target.configs.get(scope).is_some_and(|current| includes(current, config)) {
                continue;
            }
            if is_shared(scope) {
                self.notes.push(format!(
                    "the configuration of {} was not copied, because it also applies to the target's own subjects; the source has {}",
                    scope_name(scope),
                    serde_json::json!(config)
                ));
            } else {
                configured.insert(scope.as_str());
                self.steps.push(Step::Configure { scope, config });
            }
        }
        for Change { scope, value, .. } in settings::changes(&source.levels, &target.levels, is_shared) {
            if !configured.contains(scope) {
                self.steps.push(Step::SetLevel { scope, level: value });
            }
        }
        for subject in source.subjects() {
            let own = |scope: &str| source.configs.get(scope).filter(|_| configured.contains(scope));
            let scopes = [subject, context_prefix(subject), GLOBAL_CONTEXT];
            let differing = Vec::from_iter(COMPARED_SETTINGS.into_iter().filter(|name| {
                inherited(name, scopes.iter().filter_map(|scope| source.configs.get(*scope)))
                    != inherited(
                        name,
                        scopes
                            .iter()
                            .flat_map(|scope| own(scope).into_iter().chain(target.configs.get(*scope))),
                    )
            }));
            if !differing.is_empty() {
                self.differences.push(format!(
                    "{subject} has another {} in the target: change that with PUT or DELETE /config",
                    differing.join(", ")
                ));
            }
        }
        // An import that was killed has left this mode behind, so it is not the choice of the target's own subjects.
        let is_shared = |scope: &str| {
            is_shared(scope) && target.modes.get(scope).is_none_or(|mode| mode.effective != "IMPORT")
        };
        for Change { scope, value, is_inherited } in
            settings::mode_changes(&source.modes, &target.modes, is_shared)
        {
            self.steps.push(Step::SetMode { scope, mode: (!is_inherited).then_some(value) });
        }
    }

    pub fn registrations(&self) -> usize {
        self.steps.iter().filter(|step| matches!(step, Step::Register(_))).count()
    }
}

impl<'a> Step<'a> {
    /// The subject or context that the step changes.
    pub fn scope(self) -> &'a str {
        match self {
            Self::Register(version) => &version.subject,
            Self::SoftDelete(key) => &key.subject,
            Self::ReserveIds { context: scope, .. }
            | Self::DeletePlaceholder { context: scope }
            | Self::SetLevel { scope, .. }
            | Self::SetMode { scope, .. }
            | Self::Configure { scope, .. } => scope,
        }
    }
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Register(version) => write!(out, "register {} with id {}", version.key(), version.id),
            Self::SoftDelete(key) => write!(out, "soft-delete {key}"),
            Self::ReserveIds { context, highest } => {
                write!(out, "reserve the ids up to {highest} in {}", scope_name(context))
            }
            Self::DeletePlaceholder { context } => write!(out, "delete {}", placeholder_subject(context)),
            Self::Configure { scope, config } => match &config.compatibility {
                Some(level) => write!(out, "configure {} with the level {level}", scope_name(scope)),
                None => write!(out, "configure {}", scope_name(scope)),
            },
            Self::SetLevel { scope, level } => {
                write!(out, "set the level of {} to {level}", scope_name(scope))
            }
            Self::SetMode { scope, mode: Some(mode) } => {
                write!(out, "set the mode of {} to {mode}", scope_name(scope))
            }
            Self::SetMode { scope, mode: None } => write!(out, "remove the mode of {}", scope_name(scope)),
        }
    }
}

/// The API raises the highest id only by a registration, so this subject exists for a moment.
pub fn placeholder_subject(context: &str) -> String {
    format!("{context}vltava-import-reserved-id")
}

pub const fn scope_name(scope: &str) -> &str {
    if scope.is_empty() { "the registry" } else { scope }
}

/// The first value that `configs` give a setting, unless that is the default.
fn inherited<'a>(name: &str, mut configs: impl Iterator<Item = &'a Config>) -> Option<Value> {
    let value = configs.find_map(|config| config.others.get(name).filter(|value| !value.is_null()))?;
    without_defaults(value).filter(|value| value != "STRICT")
}

/// An update merges settings, so the target may have more of them.
fn includes(current: &Config, wanted: &Config) -> bool {
    (wanted.compatibility.is_none() || current.compatibility == wanted.compatibility)
        && wanted.others.iter().all(|(name, value)| {
            value.is_null()
                || current
                    .others
                    .get(name)
                    .is_some_and(|current| without_defaults(current) == without_defaults(value))
        })
}

/// Registries differ in whether they print empty and false members of metadata and rules.
fn without_defaults(value: &Value) -> Option<Value> {
    match value {
        Value::Null | Value::Bool(false) => None,
        Value::Array(items) => (!items.is_empty()).then(|| items.iter().map(without_defaults).collect()),
        Value::Object(members) => {
            let kept =
                members.iter().filter_map(|(name, value)| Some((name.clone(), without_defaults(value)?)));
            Some(serde_json::Map::from_iter(kept)).filter(|kept| !kept.is_empty()).map(Value::Object)
        }
        other => Some(other.clone()),
    }
}

fn differences(source: &Snapshot, target: &Snapshot) -> Vec<String> {
    let subjects = source.subjects();
    let ids = BTreeSet::from_iter(source.versions.values().map(|it| (&it.subject, it.id)));
    let copies = target.versions.iter().filter(|(key, _)| subjects.contains(key.subject.as_str()));
    let differences = copies.filter_map(|(key, copy)| {
        let problem = match source.versions.get(key) {
            // Registering a soft-deleted schema again removes its old version.
            None if target.deleted.contains(key) && ids.contains(&(&key.subject, copy.id)) => return None,
            None => "exists only in the target: that is expected if its producers have moved already",
            // That is a conflict.
            Some(original) if original.id != copy.id || !is_same_schema(original, copy) => return None,
            Some(_) if target.deleted.contains(key) && !source.deleted.contains(key) => {
                "is soft-deleted only in the target: to replace it, delete it permanently and import again at once"
            }
            Some(original) if contract(original) != contract(copy) => {
                "has other metadata or rules in the target: to replace it, delete it permanently and import again at once"
            }
            Some(original) if original.guid.is_some() && original.guid != copy.guid => {
                "has another GUID in the target, so records that name it in a header cannot be read: mirror _schemas instead"
            }
            Some(_) => return None,
        };
        Some(format!("{key} {problem}"))
    });
    differences.collect()
}

fn contract(version: &SubjectVersion) -> [Option<Value>; 2] {
    [&version.definition.metadata, &version.definition.rule_set]
        .map(|part| part.as_ref().and_then(without_defaults))
}

fn conflicts(source: &Snapshot, target: &Snapshot) -> Vec<String> {
    let by_id =
        BTreeMap::from_iter(target.versions.values().map(|it| ((context_prefix(&it.subject), it.id), it)));
    let mut conflicts = Vec::new();
    for (key, version) in &source.versions {
        let id = version.id;
        if let Some(other) = target.versions.get(key).filter(|other| other.id != id) {
            conflicts.push(format!("{key} has id {id} in the source, but id {} in the target", other.id));
        } else if let Some(other) =
            by_id.get(&(context_prefix(&key.subject), id)).filter(|other| !is_same_schema(version, other))
        {
            conflicts.push(format!(
                "id {id} is {key} in the source, but a different schema in the target ({})",
                other.key()
            ));
        }
    }
    conflicts
}

/// Registries differ in how they print metadata and rules, which do not affect the encoding.
pub fn is_same_schema(left: &SubjectVersion, right: &SubjectVersion) -> bool {
    left.definition.type_name() == right.definition.type_name()
        && has_same_references(left, right)
        && (left.definition.schema == right.definition.schema
            || left.definition.pretty_text() == right.definition.pretty_text())
}

pub fn has_same_references(left: &SubjectVersion, right: &SubjectVersion) -> bool {
    referenced_keys(left).eq(referenced_keys(right))
}

fn referenced_keys(version: &SubjectVersion) -> impl Iterator<Item = VersionKey> {
    version.definition.references().iter().map(|reference| {
        let subject = reference.qualified_subject(&version.subject);
        VersionKey {
            subject: subject.strip_prefix(":.:").unwrap_or(&subject).to_owned(),
            version: u32::try_from(reference.version).unwrap_or(u32::MAX),
        }
    })
}

/// Puts each version after its references and its subject's earlier versions, and the highest id of each context as early
/// as that allows. Chains can be long, so it does not recurse.
fn dependency_order(source: &Snapshot) -> Vec<&VersionKey> {
    let mut order = Vec::new();
    let mut visited = BTreeSet::new();
    let mut highest = BTreeMap::new();
    for (key, version) in &source.versions {
        let best = highest.entry(context_prefix(&key.subject)).or_insert(key);
        if version.id > source.versions[*best].id {
            *best = key;
        }
    }
    for root in highest.into_values().chain(source.versions.keys()) {
        let mut path = Vec::from_iter(visited.insert(root).then_some(root));
        while let Some(&key) = path.last() {
            let previous = VersionKey { version: key.version.saturating_sub(1), ..key.clone() };
            let mut dependencies =
                referenced_keys(&source.versions[key]).chain([previous]).filter_map(|bound| {
                    source
                        .versions
                        .range(..=&bound)
                        .next_back()
                        .map(|(key, _)| key)
                        .filter(|key| key.subject == bound.subject)
                });
            match dependencies.find(|dependency| visited.insert(*dependency)) {
                Some(dependency) => path.push(dependency),
                None => order.extend(path.pop()),
            }
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use vltava_schemas::client::{Definition, Reference};

    use super::*;

    fn version(subject: &str, version: u32, id: u32, schema: &str) -> SubjectVersion {
        let definition = Definition { schema: schema.to_owned(), ..Definition::default() };
        SubjectVersion { subject: subject.to_owned(), version, id, guid: None, definition }
    }

    fn snapshot(versions: impl IntoIterator<Item = SubjectVersion>) -> Snapshot {
        Snapshot { versions: versions.into_iter().map(|it| (it.key(), it)).collect(), ..Snapshot::default() }
    }

    #[test]
    fn references_are_registered_first_and_deleted_last() {
        let mut referrer = version(":.c:a", 1, 1, "1");
        referrer.definition.references =
            Some(vec![Reference { name: "Z".into(), subject: "z".into(), version: 4 }]);
        let referred = version(":.c:z", 4, 7, "2");
        let deleted = [referrer.key(), referred.key()].into();
        let highest_ids = [(":.c:".to_owned(), 20)].into();
        let source =
            Snapshot { deleted, highest_ids, ..snapshot([referrer, referred, version(":.c:z", 2, 9, "3")]) };
        assert_eq!(
            Vec::from_iter(Plan::new(&source, &Snapshot::default()).steps.iter().map(Step::to_string)),
            [
                "reserve the ids up to 20 in :.c:",
                "register version 2 of :.c:z with id 9",
                "register version 4 of :.c:z with id 7",
                "register version 1 of :.c:a with id 1",
                "soft-delete version 1 of :.c:a",
                "soft-delete version 4 of :.c:z",
            ]
        );
        assert!(Plan::new(&source, &source).steps.is_empty());
    }

    #[test]
    fn an_id_or_a_version_with_another_meaning_is_a_conflict() {
        let source = snapshot([version("a", 1, 1, r#"["int"]"#)]);
        for (existing, count) in [
            (version("a", 1, 2, r#"["int"]"#), 1),
            (version("b", 1, 1, r#"["long"]"#), 1),
            (version("b", 1, 1, r#"[ "int" ]"#), 0),
            (version(":.c:a", 1, 1, r#"["long"]"#), 0),
        ] {
            assert_eq!(
                Plan::new(&source, &snapshot([existing.clone()])).conflicts.len(),
                count,
                "{existing:?}"
            );
        }
    }

    #[test]
    fn what_no_step_corrects_is_a_difference() {
        let original = SubjectVersion { guid: Some("1".into()), ..version("a", 1, 1, "1") };
        let with_rules = |rules: Value| {
            let mut copy = original.clone();
            copy.definition.rule_set = Some(serde_json::json!({ "domainRules": rules }));
            snapshot([copy])
        };
        let source = snapshot([original.clone()]);
        for (target, expected) in [
            (snapshot([original.clone(), version("own", 1, 2, "2")]), ""),
            (with_rules(serde_json::json!([])), ""),
            (with_rules(serde_json::json!([{ "name": "mask" }])), "other metadata or rules"),
            (snapshot([version("a", 2, 2, "2")]), "version 2 of a exists only"),
            (Snapshot { deleted: [original.key()].into(), ..source.clone() }, "soft-deleted only"),
            (snapshot([SubjectVersion { guid: Some("2".into()), ..original.clone() }]), "another GUID"),
        ] {
            let found = Plan::new(&source, &target).differences.concat();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{expected}: {found}"
            );
        }
    }

    #[test]
    fn the_global_level_is_kept_for_the_targets_own_subjects() {
        let config = Config { compatibility: Some("NONE".into()), ..Config::default() };
        let source = Snapshot { configs: [(String::new(), config)].into(), ..Snapshot::default() };
        assert_eq!(Plan::new(&source, &Snapshot::default()).steps.len(), 1);
        let plan = Plan::new(&source, &snapshot([version("own", 1, 1, "1")]));
        assert!(plan.steps.is_empty() && plan.notes[0].contains("NONE"), "{plan:?}");
    }

    #[test]
    fn the_highest_id_of_each_context_is_registered_first() {
        let source = snapshot(
            [(":.c:a", 1), (":.c:b", 2), ("a", 1), ("b", 2)]
                .map(|(subject, id)| version(subject, 1, id, "1")),
        );
        let steps = Plan::new(&source, &Snapshot::default()).steps;
        assert_eq!(Vec::from_iter(steps.into_iter().map(Step::scope)), ["b", ":.c:b", ":.c:a", "a"]);
    }

    #[test]
    fn a_leftover_placeholder_is_deleted_and_does_not_make_the_context_shared() {
        let copied = version("a", 1, 1, "1");
        let target = snapshot([copied.clone(), version(&placeholder_subject(""), 1, 2, "2")]);
        let source = Snapshot { configs: [(String::new(), Config::default())].into(), ..snapshot([copied]) };
        assert_eq!(
            Vec::from_iter(Plan::new(&source, &target).steps.iter().map(Step::to_string)),
            ["delete vltava-import-reserved-id", "configure the registry"]
        );
    }

    #[test]
    fn a_deleted_version_that_the_source_registered_again_is_no_difference() {
        let old = version("a", 1, 1, "1");
        let target = Snapshot { deleted: [old.key()].into(), ..snapshot([old]) };
        assert!(differences(&snapshot([version("a", 2, 1, "1")]), &target).is_empty());
        assert_eq!(differences(&snapshot([version("a", 2, 2, "2")]), &target).len(), 1);
    }

    #[test]
    fn field_validation_that_a_shared_context_lacks_is_a_difference() {
        let mut config = Config::default();
        config.others.insert("validateFields".into(), true.into());
        let source =
            Snapshot { configs: [(String::new(), config)].into(), ..snapshot([version("a", 1, 1, "1")]) };
        let plan = Plan::new(&source, &snapshot([version("own", 1, 2, "2")]));
        assert!(plan.differences.concat().contains("validateFields"), "{plan:?}");
    }

    #[test]
    fn references_are_found_in_the_snapshot() {
        let source = snapshot([version("a", 1, 7, "1"), version("a", 3, 8, "2"), version("b", 1, 9, "3")]);
        let ids = [1, 2, -1].map(|number| source.referenced(":.:a", number).map(|it| it.id));
        assert_eq!(ids, [Some(7), None, Some(8)]);
    }
}
