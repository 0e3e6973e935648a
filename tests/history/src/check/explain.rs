//! Describes the events that violations refer to by index, in a second pass over the history.

use std::collections::BTreeMap;

use super::verdict::Violations;
use crate::event::{
    Action, Event, InvalidRecord, Outcome, Poll, PolledRecords, Produce, SentOffset, TransactionEnds,
};

/// How many entries of a poll are described.
const POLL_ENTRIES_MAX: usize = 6;

/// Collects the descriptions of those events.
pub(super) struct EventDescriber {
    descriptions: BTreeMap<u64, String>,
    index: u64,
}

impl EventDescriber {
    pub(super) fn new(violations: &Violations) -> Self {
        let named = violations.detailed().iter().flat_map(|violation| &violation.events);
        Self { descriptions: named.map(|event| (*event, String::new())).collect(), index: 0 }
    }

    pub(super) fn observe(&mut self, event: &Event) {
        if let Some(text) = self.descriptions.get_mut(&self.index) {
            *text = format!("#{} {}", self.index, describe(event));
        }
        self.index += 1;
    }

    pub(super) fn finish(self, violations: &mut Violations) {
        for violation in violations.detailed_mut() {
            let texts = violation.events.iter().filter_map(|event| self.descriptions.get(event));
            violation.operations = texts.cloned().collect();
        }
    }
}

fn describe(event: &Event) -> String {
    match event {
        Event::Produce(produce) => describe_produce(produce),
        Event::Poll(poll) => describe_poll(poll),
        Event::Admin(admin) => {
            let action = match &admin.action {
                Action::CreateTopic { name, .. } => format!("creates {name}"),
                Action::DeleteTopic { topic } => format!("deletes topic {topic}"),
                Action::DeleteRecords { partition, before } => {
                    format!("deletes partition {partition}'s records below {before}")
                }
                Action::Other(what) => what.clone(),
            };
            format!(
                "[{} to {}] client {} {action}: {:?}",
                admin.invoked, admin.completed, admin.client, admin.outcome
            )
        }
        Event::TransactionBegins(begins) => {
            format!("[{}] producer {} begins a transaction", begins.at, begins.producer)
        }
        Event::TransactionEnds(ends) => {
            let TransactionEnds { producer, commits, invoked, completed, outcome } = ends;
            let act = if *commits { "commits" } else { "aborts" };
            format!("[{invoked} to {completed}] producer {producer} {act}: {outcome:?}")
        }
        Event::SentOffset(sent) => {
            let SentOffset { producer, consumer, partition, from, to, invoked, completed, outcome } = sent;
            format!(
                "[{invoked} to {completed}] producer {producer} sends offset {to} of partition {partition} for consumer {consumer}, which read from {from} on: {outcome:?}"
            )
        }
        other => format!("{other:?}"),
    }
}

fn describe_produce(produce: &Produce) -> String {
    let Produce { producer, partition, seq, count, acks, invoked, completed, outcome } = produce;
    let last = seq + u64::from(*count) - 1;
    let outcome = match outcome {
        Outcome::Ok(Some(offset)) => format!("acknowledged from offset {offset}"),
        Outcome::Ok(None) => "succeeded without an offset".to_owned(),
        Outcome::Failed(reason) => format!("definitely failed: {reason}"),
        Outcome::Unknown(reason) => format!("outcome unknown: {reason}"),
    };
    format!(
        "[{invoked} to {completed}] producer {producer} sent records {seq}..={last} to partition {partition}, acks {acks:?}: {outcome}"
    )
}

fn describe_poll(poll: &Poll) -> String {
    let mut text = format!(
        "[{} to {}] consumer {} read partition {} ({:?}), high watermark {:?}, log start {:?}:",
        poll.invoked,
        poll.completed,
        poll.consumer,
        poll.partition,
        poll.reading,
        poll.high_watermark.map(vltava_model::Offset::get),
        poll.log_start.map(vltava_model::Offset::get),
    );
    for seen in poll.seen.iter().take(POLL_ENTRIES_MAX) {
        let entry = match seen {
            PolledRecords::Records { offset, producer, seq, count } => {
                format!(" {offset}+{count} = producer {producer}'s {seq}..;")
            }
            PolledRecords::Invalid { offset, alien } => match &**alien {
                InvalidRecord::Corrupt(reason) => format!(" {offset} corrupt ({reason});"),
                InvalidRecord::Misplaced(payload) | InvalidRecord::Foreign(payload) => {
                    format!(" {offset} {payload};")
                }
            },
        };
        text.push_str(&entry);
    }
    if poll.seen.len() > POLL_ENTRIES_MAX {
        text.push_str(&format!(" and {} more runs", poll.seen.len() - POLL_ENTRIES_MAX));
    }
    text
}
