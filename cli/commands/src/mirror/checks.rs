//! Turns the findings about a cutover into errors and warnings.

use std::collections::BTreeSet;

use clap::Args;
use vltava_mirror::cutover::obstacles::{Cutover, LOSS_REMEDY};
use vltava_proto::v1::MirrorDescription;

use super::report::some_of;
use super::selection::TopicArgs;
use crate::exit::{CliError, CliResult};

#[derive(Args, Debug)]
pub struct PlannedCutoverArgs {
    #[command(flatten)]
    pub selection: TopicArgs,
    /// Cut over even if the copy has missed offsets or tombstones, or a group's position has diverged
    #[arg(long)]
    pub accept_loss: bool,
}

impl PlannedCutoverArgs {
    /// Fails for what waiting would not resolve.
    pub fn check(&self, cutover: &Cutover<'_>) -> CliResult {
        fail_for(&cutover.obstacles())?;
        self.check_losses(cutover)
    }

    pub fn check_losses(&self, cutover: &Cutover<'_>) -> CliResult {
        let losses = cutover.losses();
        if losses.is_empty() || self.accept_loss {
            return Ok(());
        }
        Err(CliError::failed(format!("{}; {LOSS_REMEDY}", some_of(&losses, "; "))))
    }
}

pub fn cutover<'a>(
    selection: &TopicArgs,
    mirror: &'a MirrorDescription,
    topics: &'a BTreeSet<String>,
) -> Cutover<'a> {
    Cutover { mirror, topics, is_whole_mirror: selection.topics.is_empty() }
}

pub fn fail_for(blockers: &[String]) -> CliResult {
    if blockers.is_empty() { Ok(()) } else { Err(CliError::failed(some_of(blockers, "; "))) }
}

pub fn retention_warnings(cutover: &Cutover<'_>) -> Vec<String> {
    let overrides = match cutover.overrides() {
        Ok(overrides) => cutover.retention_overrides(&overrides),
        Err(refusal) => return vec![format!("the mirror's overrides were not checked: {}", refusal.message)],
    };
    let warnings = overrides.iter().map(|(config, topics)| {
        let topics = some_of(topics, ", ");
        format!("the mirror's override {config} decides which records are deleted once these topics accept writes: {topics}")
    });
    warnings.collect()
}
