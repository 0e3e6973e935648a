//! The state of self-healing during one controller term, and the order of a round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::NodeId;
use vltava_model::configs::HealingMode;
use vltava_planner::Placer;

use crate::absences::Absences;
use crate::ledger::SpaceLedger;
use crate::plan::{HealingInput, HealingPlan};
use crate::progress::RepairProgress;
use crate::rebalance::AutoRebalance;
use crate::rebuild::Rebuilder;
use crate::relief::DiskRelief;
use crate::reports::DiskReport;
use crate::round::{HealingRound, planner_cluster};
use crate::status::RepairTally;
use crate::survey::DamageSurvey;
use crate::{review, spread};

/// How long placement waits for the reports of all brokers. Without that, the first to report would get every replica.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct Healer {
    absences: Absences,
    survey: DamageSurvey,
    rebuilder: Rebuilder,
    relief: DiskRelief,
    rebalance: AutoRebalance,
    progress: RepairProgress,
    /// Since when the sizes of replicas have been wanted, but not reported by every broker.
    awaits_reports_since: Option<Duration>,
}

impl Healer {
    /// Plans one round. In a healthy cluster whose metadata is unchanged, it visits no partition.
    pub fn plan(&mut self, input: &HealingInput) -> HealingPlan {
        let image = &*input.image;
        let is_off = input.config.mode == HealingMode::Off;
        self.absences.update(input);
        if !is_off {
            self.survey.update(image, input.now);
        }
        let mut reports: BTreeMap<NodeId, &DiskReport> =
            input.reports.iter().map(|(node, it)| (*node, it)).collect();
        reports.retain(|node, report| report.is_current(*node, image, input.now));
        let is_complete = image
            .active_brokers()
            .all(|broker| reports.get(&broker.node_id).is_some_and(|it| it.has_replicas));
        let awaited_since = self.awaits_reports_since.unwrap_or(input.now);
        let ledger = match is_complete || input.now >= awaited_since + REPORT_TIMEOUT {
            true => SpaceLedger::new(image, input.config, &reports),
            false => SpaceLedger::new(image, input.config, &BTreeMap::new()),
        };
        let cluster = planner_cluster(input, &self.survey, &ledger);
        let mut round = HealingRound {
            input,
            image,
            absences: &self.absences,
            survey: &self.survey,
            reports: &reports,
            cluster: &cluster,
            placer: Placer::new(&cluster),
            ledger,
            claimed: BTreeSet::new(),
            tally: RepairTally::default(),
            plan: HealingPlan::default(),
        };
        review::review(&mut round);
        if !is_off {
            self.rebuilder.plan(&mut round);
            self.relief.plan(&mut round);
            spread::plan(&mut round);
            self.rebalance.plan(&mut round);
            (round.plan.repairs, round.plan.examples) = round.tally.describe(image);
        }
        let HealingRound { mut plan, tally, .. } = round;
        plan.ended = self.progress.update(&mut plan.repairs, &tally.withdrawn, input.now);
        if is_off {
            plan.ended.iter_mut().for_each(|ended| ended.is_complete = false);
        } else {
            plan.absences = self.absences.checkpoint(input);
        }
        self.awaits_reports_since = (plan.wants_replicas && !is_complete).then_some(awaited_since);
        plan
    }
}
