//! The checks after each step: every application makes progress, and no record is lost, duplicated or skipped.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::admin::Offsets;
use super::application::{Application, Workload};
use super::ledger::{OPERATOR, StoredRecord};
use super::round::{POLL_INTERVAL, Round};
use super::topics::Topic;
use super::workloads::RunningApplication;
use crate::Fallible;

/// It covers a call that hangs and the client's replacement, or the expiry of a transaction or a session.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(100);

impl Round {
    /// Wakes the quiet applications. One that makes no progress is reported and stopped.
    pub async fn checkpoint(&mut self) -> Fallible<()> {
        self.context.report.note("a checkpoint begins");
        self.context.checkpoint.send_modify(|number| *number += 1);
        let number = *self.context.checkpoint.borrow();
        let is_behind = |it: &RunningApplication| {
            it.application.workload != Workload::Member && it.checkpoint.load(Ordering::SeqCst) < number
        };
        let deadline = Instant::now() + PROGRESS_TIMEOUT;
        while self.applications.iter().any(is_behind) && Instant::now() < deadline {
            self.nodes.check_running()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        for stalled in self.applications.extract_if(.., |it| is_behind(it)) {
            self.context.report.violation(&format!("{} makes no progress", stalled.application.name()));
        }
        self.verify(&Topic::ALL).await?;
        let records: usize = Topic::ALL.iter().map(|topic| self.context.ledger(*topic).acknowledged()).sum();
        self.context.report.log(&format!("checkpoint {number}: {records} acknowledged records"));
        Ok(())
    }

    /// Checks the topics' logs, and waits until their members have read and committed them.
    pub async fn verify(&mut self, topics: &[Topic]) -> Fallible<()> {
        let mut logs = Vec::new();
        for topic in topics {
            logs.push(self.read_log(*topic).await?);
        }
        let deadline = Instant::now() + PROGRESS_TIMEOUT;
        for (topic, log) in topics.iter().zip(logs) {
            let mut ends = Offsets::new();
            for record in &log {
                ends.insert(record.position.partition, record.position.offset.next());
            }
            let all = self.applications.iter().map(|it| it.application.clone());
            let members: Vec<_> =
                all.filter(|it| it.workload == Workload::Member && it.topic == *topic).collect();
            for member in members {
                self.wait_for_member(&member, &log, &ends, deadline).await?;
            }
            self.consumed.entry(*topic).or_default().extend(ends);
        }
        Ok(())
    }

    /// Reads a topic with a new consumer. An open transaction can hide acknowledged records for a while.
    async fn read_log(&mut self, topic: Topic) -> Fallible<Vec<StoredRecord>> {
        let name = topic.name();
        let required = self.context.ledger(topic).required();
        let deadline = Instant::now() + PROGRESS_TIMEOUT;
        loop {
            let log = self.admin.scan(&name).await?;
            log.iter().for_each(|record| self.context.receive(topic, OPERATOR, record));
            let present: BTreeSet<&String> = log.iter().map(|record| &record.value).collect();
            let missing: Vec<&String> = required.iter().filter(|value| !present.contains(value)).collect();
            if !missing.is_empty() && topic.is_transactional && Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            let mut violations = self.context.ledger(topic).check_log();
            violations.extend(missing.iter().map(|value| format!("{value} was acknowledged, but is lost")));
            violations.iter().for_each(|it| self.context.report.violation(&format!("{name}: {it}")));
            return Ok(log);
        }
    }

    async fn wait_for_member(
        &mut self,
        member: &Application,
        log: &[StoredRecord],
        ends: &Offsets,
        deadline: Instant,
    ) -> Fallible<()> {
        let group = member.group();
        loop {
            let committed = self.admin.offsets(&format!("group-offsets {group}")).await?;
            let is_committed =
                ends.iter().all(|(index, end)| committed.get(index).is_some_and(|it| it >= end));
            let unread =
                log.iter().find(|it| !self.context.ledger(member.topic).has_received(&group, it.position));
            let problem = match unread {
                None if is_committed => {
                    self.context
                        .committed
                        .send_modify(|groups| groups.entry(group).or_default().extend(ends));
                    return Ok(());
                }
                None => format!("has committed {committed:?} instead of {ends:?}"),
                Some(record) => {
                    format!("has not received {}; it has committed {committed:?}", record.position)
                }
            };
            if Instant::now() > deadline {
                self.context.report.violation(&format!("{} {problem}", member.name()));
                self.applications.retain(|it| it.application.name() != member.name());
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
