//! What requests and the self-healing task exchange during a term: disk reports, instructions and the status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use vltava_healing::{DiskReport, HealingInput, HealingPlan, LocalMove, RepairExample};
use vltava_metadata::Image;
use vltava_model::configs::{HealingConfig, HealingMode};
use vltava_model::{NodeId, TopicPartition};
use vltava_proto::v1::{DescribeHealingResponse, Repair, ReportDisksResponse};
use vltava_threads::lock;

#[derive(Debug, Default)]
pub(crate) struct HealingExchange {
    inbox: Mutex<HealingInbox>,
    /// `None` until the term's first round has ended.
    status: watch::Sender<Option<RoundStatus>>,
    /// Starts the next round early.
    pub wake: Notify,
}

#[derive(Debug, Default)]
struct HealingInbox {
    reports: BTreeMap<NodeId, DiskReport>,
    /// Moves that a broker receives in the response to its next report.
    unsent: BTreeMap<NodeId, Vec<LocalMove>>,
    wants_replicas: bool,
    present: BTreeSet<NodeId>,
    /// When an administrator cancelled each partition's automatic move.
    cancelled_at: BTreeMap<TopicPartition, Duration>,
    voter_repairs: Vec<Repair>,
}

#[derive(Debug)]
struct RoundStatus {
    mode: HealingMode,
    repairs: Vec<(Repair, Option<RepairExample>)>,
}

impl HealingExchange {
    /// Restarts a broker's delay, even if it is fenced again before the next round.
    pub fn record_presence(&self, node: NodeId) {
        lock(&self.inbox).present.insert(node);
    }

    pub fn postpone(&self, partitions: impl Iterator<Item = TopicPartition>, now: Duration) {
        lock(&self.inbox).cancelled_at.extend(partitions.map(|of| (of, now)));
    }

    pub fn resume_postponed(&self) {
        lock(&self.inbox).cancelled_at.clear();
        self.wake.notify_one();
    }

    pub fn set_voter_repairs(&self, repairs: Vec<Repair>) {
        lock(&self.inbox).voter_repairs = repairs;
    }

    pub fn record_report(
        &self,
        node: NodeId,
        mut report: DiskReport,
        mode: HealingMode,
    ) -> ReportDisksResponse {
        let is_healing_on = mode == HealingMode::On;
        let mut inbox = lock(&self.inbox);
        let moves = inbox.unsent.remove(&node).filter(|_| is_healing_on).unwrap_or_default();
        report.moves.extend(&moves);
        let has_replicas = report.has_replicas;
        let previous = inbox.reports.insert(node, report);
        if has_replicas && !previous.is_some_and(|it| it.has_replicas) {
            self.wake.notify_one();
        }
        let moves = moves.iter().map(LocalMove::to_proto).collect();
        ReportDisksResponse { wants_replicas: inbox.wants_replicas, moves, is_healing_on }
    }

    pub fn begin_round(&self, image: Arc<Image>, config: HealingConfig, now: Duration) -> HealingInput {
        let mut inbox = lock(&self.inbox);
        let live: BTreeSet<NodeId> = image.live_brokers().map(|broker| broker.node_id).collect();
        inbox.reports.retain(|node, _| live.contains(node));
        inbox.unsent.retain(|node, _| live.contains(node));
        inbox.cancelled_at.retain(|_, at| now < *at + config.broker_delay);
        let mut reports = inbox.reports.clone();
        for (node, report) in &mut reports {
            report.moves.extend(inbox.unsent.get(node).into_iter().flatten());
        }
        let postponed = inbox.cancelled_at.keys().copied().collect();
        HealingInput { image, config, now, reports, present: std::mem::take(&mut inbox.present), postponed }
    }

    pub fn end_round(&self, plan: &HealingPlan, mode: HealingMode) {
        let mut inbox = lock(&self.inbox);
        inbox.wants_replicas = plan.wants_replicas;
        for (node, moves) in &plan.local_moves {
            inbox.unsent.entry(*node).or_default().extend(moves);
        }
        let voter_repairs = inbox.voter_repairs.iter().filter(|_| mode != HealingMode::Off);
        let planned = plan.repairs.iter().cloned().zip(plan.examples.iter().cloned());
        let repairs = voter_repairs.map(|repair| (repair.clone(), None)).chain(planned).collect();
        self.status.send_replace(Some(RoundStatus { mode, repairs }));
    }

    /// Waits until a round has ended in this mode, so that a status never contradicts a change just made.
    pub async fn wait_for_mode(&self, mode: HealingMode) {
        let mut status = self.status.subscribe();
        while status.borrow_and_update().as_ref().is_none_or(|it| it.mode != mode) {
            self.wake.notify_one();
            status.changed().await.expect("the sender is part of this exchange");
        }
    }

    pub fn describe(
        &self,
        image: &Image,
        may_describe_topic: impl Fn(&str) -> bool,
    ) -> Option<DescribeHealingResponse> {
        let visible = |(repair, example): &(Repair, Option<RepairExample>)| match example {
            Some(example) if !may_describe_topic(&example.topic) => {
                Repair { description: example.anonymous_description.clone(), ..repair.clone() }
            }
            _ => repair.clone(),
        };
        self.status.borrow().as_ref().map(|status| DescribeHealingResponse {
            mode: status.mode.name().to_owned(),
            repairs: status.repairs.iter().map(visible).collect(),
            recent: image.healing().recent.clone(),
        })
    }
}
