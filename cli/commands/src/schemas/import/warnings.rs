//! What an import copies faithfully, but will not work as it did in the source.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;
use vltava_schemas::client::{SubjectVersion, context_prefix, resolve_locally};
use vltava_schemas::{EngineError, SchemaEngine, Validation};

use super::plan::{Step, scope_name};
use super::snapshot::Snapshot;
use super::writer::IMPORT;
use crate::exit::{CliError, CliResult};
use crate::progress_line::ProgressLine;
use crate::text::{one_line, shell_word};

const NAMES_LISTED: usize = 5;

pub fn encryption(source: &Snapshot) -> Option<String> {
    let versions = source.versions.values().filter(|it| it.definition.rule_set.iter().any(has_encryption));
    let configs = source.configs.iter().filter(|(_, config)| config.others.values().any(has_encryption));
    let mut scopes = Vec::from_iter(
        versions.map(|it| it.subject.as_str()).chain(configs.map(|(scope, _)| scope_name(scope))),
    );
    scopes.sort_unstable();
    scopes.dedup();
    summary(
        "encryption rules need a DEK registry, which the cluster lacks, so keep the clients of these at the source",
        &scopes,
    )
}

pub fn read_only(steps: &[Step<'_>]) -> Option<String> {
    let frozen = steps
        .iter()
        .filter(|step| matches!(step, Step::SetMode { mode: Some(mode), .. } if *mode != "READWRITE"));
    summary(
        "these get the source's mode and refuse new schemas, which --without-modes avoids and \
         `vltava schemas config [NAME] --mode READWRITE` undoes for each",
        &Vec::from_iter(frozen.map(|step| scope_name(step.scope()))),
    )
}

/// These modes may be the source's, or those of an earlier run that was killed.
pub fn remaining_modes(target: &Snapshot) -> Vec<String> {
    let blocked = target.modes.iter().filter(|(scope, mode)| {
        let is_context = context_prefix(scope) == scope.as_str();
        mode.may_be_own && (mode.effective == IMPORT || (is_context && mode.effective != "READWRITE"))
    });
    blocked.map(|(scope, mode)| mode_warning(scope, &mode.effective)).collect()
}

fn mode_warning(scope: &str, mode: &str) -> String {
    let operand = if scope.is_empty() { String::new() } else { format!(" {}", shell_word(scope)) };
    format!(
        "{} is in the mode {mode}, and refuses new schemas until you run `vltava schemas config{operand} --mode READWRITE`",
        one_line(scope_name(scope))
    )
}

fn has_encryption(rule_set: &Value) -> bool {
    let mut rules =
        ["domainRules", "encodingRules"].into_iter().filter_map(|name| rule_set[name].as_array()).flatten();
    rules.any(|rule| rule["type"].as_str().is_some_and(|name| name.starts_with("ENCRYPT")))
}

/// Parses the versions that the steps register.
pub async fn defects(engine: &SchemaEngine, source: &Snapshot, steps: &[Step<'_>]) -> CliResult<Vec<String>> {
    let mut by_advice = BTreeMap::<_, Vec<_>>::new();
    let start = Instant::now();
    let mut progress = ProgressLine::new();
    for (index, step) in steps.iter().enumerate() {
        progress.show(start.elapsed(), &format!("checking: {} of {} changes", index + 1, steps.len()));
        if let Step::Register(version) = step
            && let Some(advice) = advice(source, engine, version).await?
        {
            by_advice.entry(advice).or_default().push(version.key().to_string());
        }
    }
    Ok(by_advice.iter().filter_map(|(advice, names)| summary(advice, names)).collect())
}

async fn advice(
    source: &Snapshot,
    engine: &SchemaEngine,
    version: &SubjectVersion,
) -> CliResult<Option<&'static str>> {
    const IRREGULAR: &str = "these schemas break their specification; their subjects can evolve, but a new subject with such \
        a schema needs validateNewSchemas=false (`vltava schemas config --validate-new-schemas false`)";
    const UNREADABLE: &str = "the cluster cannot parse these schemas, so it can neither decode their records nor compare new versions with them";
    let Some(texts) = resolve_locally(version, |subject, number| source.referenced(subject, number)).await
    else {
        return Ok(Some(UNREADABLE));
    };
    for (validation, advice) in [(Validation::Strict, None), (Validation::Lenient, Some(IRREGULAR))] {
        match engine.analyze(&texts, validation).await {
            Ok(_) => return Ok(advice),
            Err(EngineError::Unavailable(reason)) => return Err(CliError::failed(reason)),
            Err(EngineError::Invalid(_) | EngineError::TooLarge(_)) => {}
        }
    }
    Ok(Some(UNREADABLE))
}

fn summary(text: &str, names: &[impl AsRef<str>]) -> Option<String> {
    let listed = Vec::from_iter(names.iter().take(NAMES_LISTED).map(AsRef::as_ref)).join(", ");
    match names.len() {
        0 => None,
        1..=NAMES_LISTED => Some(format!("{text}: {listed}")),
        count => Some(format!("{text}: {listed} and {} more", count - NAMES_LISTED)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::Setting;
    use super::*;

    #[test]
    fn a_subject_that_was_left_in_import_mode_is_noted() {
        let modes = [("left", IMPORT, true), ("inherits", IMPORT, false), ("locked", "READONLY", true)].map(
            |(scope, mode, may_be_own)| (scope.to_owned(), Setting { effective: mode.into(), may_be_own }),
        );
        let target = Snapshot { modes: modes.into(), ..Snapshot::default() };
        assert_eq!(remaining_modes(&target), [mode_warning("left", IMPORT)]);
    }
}
