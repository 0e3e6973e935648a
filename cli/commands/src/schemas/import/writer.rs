//! Applies the steps of an import. Meanwhile the target is in the mode `IMPORT`, so no producer can take one of the ids.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::FutureExt;
use vltava_schemas::client::{
    Config, Definition, RegistryClient, RegistryError, SubjectVersion, context_prefix,
};

use super::plan::{Step, placeholder_subject, scope_name};
use super::snapshot::GLOBAL_CONTEXT;
use crate::client::FirstError;
use crate::exit::{CliError, CliResult};
use crate::progress_line::ProgressLine;
use crate::signals::Signals;
use crate::text::one_line;

pub const IMPORT: &str = "IMPORT";

struct Writer<'a> {
    target: &'a RegistryClient,
    signals: &'a Signals,
    /// The own modes to restore, by scope.
    earlier_modes: BTreeMap<&'a str, Option<String>>,
    refusals: Vec<String>,
}

/// Returns the steps that the target refused, with the reasons: one invalid schema does not hold up the others.
pub async fn apply(target: &RegistryClient, steps: &[Step<'_>], signals: &Signals) -> CliResult<Vec<String>> {
    let mut writer = Writer { target, signals, earlier_modes: BTreeMap::new(), refusals: Vec::new() };
    let mut errors = FirstError::default();
    let (mode_steps, steps): (Vec<_>, Vec<_>) =
        steps.iter().partition(|step| matches!(step, Step::SetMode { .. }));
    if let Err(error) = writer.write(&steps).await {
        errors.add(error.context("the import is incomplete, and resumes when you run it again"));
    }
    for (scope, mode) in &writer.earlier_modes {
        if let Err(error) = target.set_mode(scope, mode.as_deref()).await {
            errors.add(CliError::from(error).context(format!(
                "{} is still in the mode IMPORT and refuses new schemas, so run the import again",
                one_line(scope_name(scope))
            )));
        }
    }
    errors.into_result()?;
    for step in mode_steps {
        writer.attempt(step).await?;
    }
    Ok(writer.refusals)
}

impl<'a> Writer<'a> {
    async fn write(&mut self, steps: &[Step<'a>]) -> CliResult {
        let start = Instant::now();
        let mut progress = ProgressLine::new();
        let mut prepared = BTreeSet::new();
        // No narrower scope can leave this mode, which an earlier import may have copied.
        if !steps.is_empty() && self.target.effective_mode(GLOBAL_CONTEXT).await? == "READONLY_OVERRIDE" {
            self.enter_import_mode(GLOBAL_CONTEXT).await?;
        }
        for (index, &step) in steps.iter().enumerate() {
            if let Some(signal) = self.signals.first().now_or_never() {
                return Err(CliError::failed(format!("interrupted by {}", signal.name())));
            }
            for scope in [context_prefix(step.scope()), step.scope()] {
                if prepared.insert(scope) {
                    self.enter_import_mode(scope).await?;
                }
            }
            self.attempt(step).await?;
            progress.show(start.elapsed(), &format!("importing: {} of {} changes", index + 1, steps.len()));
        }
        Ok(())
    }

    async fn attempt(&mut self, step: Step<'_>) -> Result<(), RegistryError> {
        match self.run(step).await {
            Err(error) if error.status().is_some() => self.refusals.push(format!("cannot {step}: {error}")),
            result => result?,
        }
        Ok(())
    }

    async fn enter_import_mode(&mut self, scope: &'a str) -> Result<(), RegistryError> {
        if self.target.effective_mode(scope).await? == IMPORT {
            return Ok(());
        }
        let earlier = self.target.own_mode(scope).await?;
        // The default context reports READWRITE also if it has no mode. Storing that would override a later global mode.
        let inherits = scope.is_empty() && earlier == Some(self.target.effective_mode(GLOBAL_CONTEXT).await?);
        let earlier = earlier.filter(|_| !inherits);
        let result = self.target.set_mode(scope, Some(IMPORT)).await;
        // After a timeout the mode may have changed all the same.
        if !matches!(result, Err(RegistryError::Rejected { .. })) {
            self.earlier_modes.insert(scope, earlier);
        }
        result
    }

    async fn run(&self, step: Step<'_>) -> Result<(), RegistryError> {
        match step {
            Step::Register(version) => self.target.import(version).await,
            Step::SoftDelete(key) => self.target.delete(&key.subject, Some(key.version), false).await,
            Step::Configure { scope, config } => {
                // The target refuses it, and the verification notes that it is missing.
                let mut config = config.clone();
                config.others.remove("aliasForDeks");
                self.target.set_config(scope, Some(&config)).await
            }
            Step::SetLevel { scope, level } => {
                let config = Config { compatibility: Some(level.to_owned()), ..Config::default() };
                self.target.set_config(scope, Some(&config)).await
            }
            Step::SetMode { scope, mode } => self.target.set_mode(scope, mode).await,
            Step::DeletePlaceholder { context } => {
                self.target.delete(&placeholder_subject(context), None, true).await
            }
            Step::ReserveIds { context, highest } => {
                let schema = r#"{"type":"fixed","name":"vltava.ReservedId","size":1}"#.to_owned();
                let placeholder = SubjectVersion {
                    subject: placeholder_subject(context),
                    version: 1,
                    id: highest,
                    guid: None,
                    definition: Definition { schema, ..Definition::default() },
                };
                self.target.import(&placeholder).await?;
                self.target.delete(&placeholder.subject, None, true).await
            }
        }
    }
}
