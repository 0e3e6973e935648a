//! Decides which scopes need a value of their own, so that each inherits or has the source's level and mode.

use std::collections::BTreeMap;

use vltava_schemas::client::context_prefix;

use super::snapshot::{GLOBAL_CONTEXT, Setting};

const READONLY: &str = "READONLY";

#[derive(PartialEq, Eq, Debug)]
pub struct Change<'a> {
    pub scope: &'a str,
    pub value: &'a str,
    /// The enclosing scope will have this value too.
    pub is_inherited: bool,
}

/// Wider scopes come first. Those that are `is_shared` with the target's own subjects keep their values.
pub fn changes<'a>(
    source: &'a BTreeMap<String, Setting>,
    target: &BTreeMap<String, Setting>,
    is_shared: impl Fn(&str) -> bool,
) -> Vec<Change<'a>> {
    let mut scopes = Vec::from_iter(source.iter().filter(|(scope, _)| !is_shared(scope)));
    scopes.sort_by_key(|(scope, _)| std::iter::successors(parent(scope), |scope| parent(scope)).count());
    let before = |scope: &str| target.get(scope).map(|setting| setting.effective.as_str());
    let mut after = BTreeMap::new();
    let mut changes = Vec::new();
    for (scope, Setting { effective: value, .. }) in scopes {
        let inherited_before = parent(scope).and_then(before);
        let inherited = parent(scope).and_then(|parent| after.get(parent).copied()).or(inherited_before);
        let is_inherited = inherited == Some(value);
        let is_correct = match target.get(scope).filter(|current| current.may_be_own) {
            // A value that equals the enclosing scope's may follow it when that changes.
            Some(current) => current.effective == *value && (is_inherited || inherited_before != Some(value)),
            None => is_inherited,
        };
        if !is_correct {
            changes.push(Change { scope, value, is_inherited });
        }
        after.insert(scope.as_str(), value.as_str());
    }
    changes
}

/// Like [`changes`], but a locked subject keeps its own mode in a frozen context, so that it outlasts the freeze.
pub fn mode_changes<'a>(
    source: &'a BTreeMap<String, Setting>,
    target: &BTreeMap<String, Setting>,
    is_shared: impl Fn(&str) -> bool,
) -> Vec<Change<'a>> {
    let mut changes = changes(source, target, is_shared);
    let is_subject = |scope: &str| context_prefix(scope) != scope;
    // Otherwise the source may be one that reports every inherited mode as the subject's own.
    if source.iter().any(|(scope, mode)| is_subject(scope) && !mode.may_be_own) {
        let is_locked = |modes: &BTreeMap<String, Setting>, scope: &str| {
            is_subject(scope)
                && modes.get(scope).is_some_and(|mode| mode.may_be_own && mode.effective == READONLY)
        };
        changes.retain(|change| !is_locked(source, change.scope));
        let missing = source.keys().filter(|scope| is_locked(source, scope) && !is_locked(target, scope));
        changes.extend(missing.map(|scope| Change { scope, value: READONLY, is_inherited: false }));
    }
    changes
}

fn parent(scope: &str) -> Option<&str> {
    let context = context_prefix(scope);
    (scope != GLOBAL_CONTEXT).then_some(if context == scope { GLOBAL_CONTEXT } else { context })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPES: [&str; 3] = [GLOBAL_CONTEXT, "", "s"];

    /// What a registry with these own values reports. The wider two scopes always claim to have one.
    fn reported(own: [Option<&str>; 3]) -> BTreeMap<String, Setting> {
        BTreeMap::from_iter((0..3).map(|index| {
            let effective = own[..=index].iter().rev().flatten().next().unwrap_or(&"BACKWARD").to_string();
            (SCOPES[index].to_owned(), Setting { effective, may_be_own: index < 2 || own[index].is_some() })
        }))
    }

    #[test]
    fn a_subject_gets_the_sources_value_from_every_combination_of_settings() {
        let values = [None, Some("BACKWARD"), Some("NONE")];
        let all = Vec::from_iter((0..27).map(|n| [values[n % 3], values[n / 3 % 3], values[n / 9]]));
        for source in all.iter().copied().map(reported) {
            for (&before, shared) in all.iter().flat_map(|own| [0, 1, 2].map(|shared| (own, shared))) {
                let is_shared = |scope: &str| SCOPES[..shared].contains(&scope);
                let mut after = before;
                for change in changes(&source, &reported(before), is_shared) {
                    let index = SCOPES.iter().position(|scope| *scope == change.scope).unwrap();
                    after[index] = (!change.is_inherited).then_some(change.value);
                }
                assert_eq!(
                    reported(after)["s"].effective,
                    source["s"].effective,
                    "{source:?} into {before:?}"
                );
                assert_eq!(after[..shared], before[..shared]);
                assert_eq!(changes(&source, &reported(after), is_shared), []);
            }
        }
    }

    #[test]
    fn a_locked_subject_keeps_its_own_mode_in_a_frozen_registry() {
        let target = reported([None, Some(READONLY), None]);
        let mut source = reported([None, Some(READONLY), Some(READONLY)]);
        assert_eq!(mode_changes(&source, &target, |_| false), []);
        source.insert("inherits".into(), target["s"].clone());
        assert_eq!(
            mode_changes(&source, &target, |_| false),
            [Change { scope: "s", value: READONLY, is_inherited: false }]
        );
        assert_eq!(mode_changes(&source, &source, |_| false), []);
    }
}
