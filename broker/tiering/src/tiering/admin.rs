//! The operator's requests about the remote store: check it, adopt it, and recover partitions from it.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::SemaphorePermit;
use vltava_broker_core::remote_store::RemoteStore;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{PartitionImage, TopicImage};
use vltava_model::tier::TierAdoption;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, Refusal, StoreId, TopicPartition};
use vltava_proto::v1::{
    AdoptStoreRequest, CheckStoreRequest, RecoverPartitionsRequest, StoreFinding, StoreReport,
};
use vltava_remote_log::StoreError;
use vltava_remote_log::adoption::RecordLoss;
use vltava_remote_log::history::HistoryMismatch;

use super::error::{IdentityMismatch, TieringError};
use super::survey::{Survey, SurveyDepth, SurveyedPartition};
use super::{claim, identity, local_tiers, unknown_logs};

/// One request's survey of this broker's store.
struct StoreInspection<'a> {
    state: &'a Arc<BrokerState>,
    remote: &'a RemoteStore,
    caller: &'a Caller,
    survey: Survey<'a>,
    _permit: SemaphorePermit<'a>,
}

/// The store of another broker.
struct PeerStore {
    node: NodeId,
    url: String,
    error: Option<String>,
}

pub async fn check(
    state: &Arc<BrokerState>,
    caller: &Caller,
    _: CheckStoreRequest,
) -> Result<StoreReport, Refusal> {
    let inspection = StoreInspection::begin(state, caller, Operation::Describe).await?;
    let mut findings = Vec::from_iter(inspection.identity_finding().await?);
    if !findings.is_empty() {
        inspection.check_peers_agree().await?;
    }
    let partitions = inspection.survey.compare_all().await?;
    findings.extend(inspection.adoption_findings(&partitions).await?);
    if findings.is_empty() && identity::check_not_diverged(state, inspection.remote).is_err() {
        // The partition that showed it was deleted since.
        let problem = HistoryMismatch::Diverged.to_string();
        findings.push(StoreFinding {
            problem,
            action: "Catalogs are written again.".to_owned(),
            ..StoreFinding::default()
        });
    }
    if findings.is_empty() {
        findings.extend(inspection.peer_stores().await?.into_iter().filter_map(|peer| {
            Some(StoreFinding {
                problem: format!("broker {} can't use its store: {}", peer.node, peer.error?),
                ..StoreFinding::default()
            })
        }));
    }
    findings.extend(partitions.iter().filter_map(|it| {
        let problem = RecordLoss::Gap(it.gap.clone()?).to_string().trim_end_matches('.').to_owned();
        Some(inspection.finding(it, problem, String::new()))
    }));
    Ok(inspection.report(&partitions, findings))
}

pub async fn adopt(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: AdoptStoreRequest,
) -> Result<StoreReport, Refusal> {
    let inspection = StoreInspection::begin(state, caller, Operation::Alter).await?;
    let StoreInspection { remote, survey, .. } = &inspection;
    let identity = inspection.identity_finding().await?;
    inspection.check_target(&request.url)?;
    if identity.is_some() {
        inspection.check_peers_agree().await?;
    }
    let partitions = survey.compare_all().await?;
    let findings = identity.into_iter().chain(inspection.adoption_findings(&partitions).await?);
    let report = inspection.report(&partitions, findings.collect());
    if loses_data(&report) && !request.accept_data_loss {
        return Ok(report);
    }
    let is_first = survey.image.tiers().store().is_none();
    let changed = partitions.iter().filter(|it| is_first || it.difference.is_some());
    let changes =
        changed.map(|it| survey.change(it, it.difference.as_ref().map(|it| it.plan.adoption))).collect();
    // A new id makes every other copy of the store foreign to this cluster, and this store foreign to other copies of it.
    let id = StoreId::new(rand::random());
    remote.check_conditions(state.cluster_id()).await.map_err(TieringError::from)?;
    vltava_remote_log::identity::replace(&remote.store, state.cluster_id(), id)
        .await
        .map_err(TieringError::from)?;
    survey.record(caller, survey.store_with_id(id), changes).await?;
    tracing::warn!(
        store = report.url,
        loses_data = loses_data(&report),
        "an operator has adopted the remote store"
    );
    Ok(StoreReport { is_applied: true, ..report })
}

pub async fn recover(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: RecoverPartitionsRequest,
) -> Result<StoreReport, Refusal> {
    let inspection = StoreInspection::begin(state, caller, Operation::Alter).await?;
    let StoreInspection { remote, survey, .. } = &inspection;
    let Some(topic) = survey.image.topic_named(&request.topic) else {
        return Err(Refusal::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic {} does not exist", request.topic),
        ));
    };
    if !state.topic_config(topic.id).tiering.is_enabled() {
        return Err(invalid(format!(
            "topic {} does not use tiered storage: restore it with `vltava backup restore`",
            topic.name
        )));
    }
    let leaderless = leaderless(topic, &request.partitions)?;
    identity::verify(state, remote).await?;
    let Some(store) = survey.image.tiers().store().cloned() else {
        return Err(invalid("the cluster has not recorded its store yet: see `vltava store check`"));
    };
    let partitions = survey.compare(leaderless).await?;
    // Lost segments only leave a gap, but other manifests than the recorded ones would resume the log at a wrong offset.
    let has_other_manifest = |it: &&SurveyedPartition| {
        it.difference.as_ref().is_some_and(|it| !matches!(it.mismatch, HistoryMismatch::Incomplete { .. }))
    };
    if let Some(error) = partitions.iter().filter(has_other_manifest).find_map(|it| survey.error_of(it)) {
        return Err(error.into());
    }
    let report =
        inspection.report(&partitions, partitions.iter().map(|it| inspection.recovery_finding(it)).collect());
    if request.dry_run || (loses_data(&report) && !request.accept_data_loss) {
        return Ok(report);
    }
    let resume = |it: &SurveyedPartition| {
        survey.change(it, Some(TierAdoption::ResumeAtEnd { log_end_max: it.found.end }))
    };
    survey.record(caller, store, partitions.iter().map(resume).collect()).await?;
    Ok(StoreReport { is_applied: true, ..report })
}

fn leaderless(topic: &TopicImage, named: &[u32]) -> Result<Vec<TopicPartition>, Refusal> {
    let name = &topic.name;
    let named: BTreeSet<_> = named.iter().copied().map(PartitionIndex::new).collect();
    for index in &named {
        let Some(partition) = topic.partition(*index) else {
            return Err(Refusal::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("topic {name} has no partition {index}"),
            ));
        };
        if let Some(leader) = partition.leader {
            return Err(invalid(format!("{name}-{index} needs no recovery: broker {leader} leads it")));
        }
    }
    let selected = topic
        .partitions()
        .filter(|(index, it)| it.leader.is_none() && (named.is_empty() || named.contains(index)));
    let selected: Vec<_> = selected.map(|(index, _)| topic.topic_partition(index)).collect();
    if selected.is_empty() {
        return Err(invalid(format!("topic {name} needs no recovery: all of its partitions have a leader")));
    }
    Ok(selected)
}

/// A broker that may still have every committed record, if it comes back or its replica is repaired.
fn complete_replica(partition: &PartitionImage) -> Option<NodeId> {
    let repairable = partition.damaged.iter().filter(|it| it.was_eligible).map(|it| &it.node);
    partition.isr.iter().chain(&partition.elr).chain(repairable).next().copied()
}

fn loses_data(report: &StoreReport) -> bool {
    report.findings.iter().any(|finding| finding.loses_data)
}

fn invalid(what: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what.into())
}

impl<'a> StoreInspection<'a> {
    async fn begin(
        state: &'a Arc<BrokerState>,
        caller: &'a Caller,
        operation: Operation,
    ) -> Result<Self, Refusal> {
        authorise(caller, operation, &Resource::Cluster)?;
        let node = state.node_id;
        let Some(remote) = state.remote.as_deref() else {
            return Err(invalid(format!(
                "broker {node} has no store: set remote.log.storage.url in its config file, and restart it"
            )));
        };
        let Ok(permit) = remote.surveys.try_acquire() else {
            return Err(Refusal::new(
                ErrorCode::BrokerNotAvailable,
                format!("broker {node} is already examining the store: retry later"),
            ));
        };
        if !state.read_index.catch_up().await {
            return Err(Refusal::new(
                ErrorCode::BrokerNotAvailable,
                format!("broker {node} can't reach the active controller"),
            ));
        }
        Ok(Self {
            state,
            remote,
            caller,
            survey: Survey::new(state, remote, SurveyDepth::Segments),
            _permit: permit,
        })
    }

    async fn peer_stores(&self) -> Result<Vec<PeerStore>, Refusal> {
        let peers: Vec<_> = self
            .survey
            .image
            .active_brokers()
            .map(|it| it.node_id)
            .filter(|node| *node != self.state.node_id)
            .collect();
        let mut stores = Vec::new();
        for node in peers {
            let peer = local_tiers::ask(self.state, node, Vec::new()).await?;
            let error = match peer.url.is_empty() {
                true => Some("remote.log.storage.url is not set".to_owned()),
                false => Some(peer.identity_error).filter(|error| !error.is_empty()),
            };
            stores.push(PeerStore { node, url: peer.url, error });
        }
        Ok(stores)
    }

    /// Refuses to adopt another store than the operator means.
    fn check_target(&self, url: &str) -> Result<(), Refusal> {
        let node = self.state.node_id;
        let own = self.remote.store.url();
        if url != own {
            return Err(invalid(format!(
                "broker {node} uses the store {own}, not {url}: set remote.log.storage.url on every broker and restart them first"
            )));
        }
        Ok(())
    }

    /// For a store with the wrong identity: fails if it is wrong only here, like an empty mount point on this broker alone.
    async fn check_peers_agree(&self) -> Result<(), Refusal> {
        let node = self.state.node_id;
        let own = self.remote.store.url();
        if let Some(peer) = self.peer_stores().await?.iter().find(|peer| peer.error.is_none()) {
            return Err(invalid(format!(
                "broker {} still finds the cluster's store at {}, but broker {node} does not find it at {own}: give all \
                 brokers the same store first. After a recent change, retry in 15 seconds",
                peer.node, peer.url
            )));
        }
        Ok(())
    }

    async fn identity_finding(&self) -> Result<Option<StoreFinding>, TieringError> {
        let (problem, loses_data) = match identity::find_mismatch(self.state, self.remote).await {
            Ok(None) => return Ok(None),
            Ok(Some(mismatch)) => {
                let is_of_earlier_cluster = mismatch == IdentityMismatch::EarlierCluster
                    || claim::is_of_earlier_cluster(self.state, self.remote, false).await?;
                (mismatch.to_string(), is_of_earlier_cluster)
            }
            Err(error @ TieringError::Store(StoreError::Damaged { .. })) => {
                (error.to_string(), self.survey.image.tiers().store().is_none())
            }
            Err(error) => return Err(error),
        };
        let action = match loses_data {
            true => {
                "This cluster's catalogs replace those in the store, so the other cluster's groups, users and configs can no longer be restored."
            }
            false => "The store gets a new identity, and can't be merged with another copy afterwards.",
        };
        Ok(Some(StoreFinding { problem, action: action.to_owned(), loses_data, ..StoreFinding::default() }))
    }

    async fn adoption_findings(
        &self,
        partitions: &[SurveyedPartition],
    ) -> Result<Vec<StoreFinding>, TieringError> {
        let mut findings: Vec<_> = partitions.iter().filter_map(|it| self.adoption_finding(it)).collect();
        // Without a rollback, unknown folders are leftovers of deleted topics.
        if partitions
            .iter()
            .filter_map(|it| it.difference.as_ref())
            .any(|it| it.mismatch == HistoryMismatch::Diverged)
        {
            findings.extend(
                unknown_logs::find(&self.remote.store, self.state.cluster_id(), &self.survey.image).await?,
            );
        }
        Ok(findings)
    }

    fn adoption_finding(&self, surveyed: &SurveyedPartition) -> Option<StoreFinding> {
        let difference = surveyed.difference.as_ref()?;
        let action = match difference.plan.adoption {
            TierAdoption::ResumeAtEnd { .. } => {
                format!("The log resumes at offset {}, after the store's last record.", surveyed.found.end)
            }
            TierAdoption::Continue | TierAdoption::Supersede { .. } => {
                "The partition continues with its local log.".to_owned()
            }
        };
        Some(self.finding(surveyed, difference.mismatch.to_string(), action))
    }

    fn recovery_finding(&self, surveyed: &SurveyedPartition) -> StoreFinding {
        let complete = complete_replica(self.survey.partition(surveyed.partition));
        let problem = match complete {
            Some(node) => format!("it has no leader, but broker {node} may still have all of its records"),
            None => "no replica has all of its records".to_owned(),
        };
        let action = format!(
            "The store's records below offset {} are kept. Later records are lost unless the new leader has them, and \
             their offsets are assigned again.",
            surveyed.found.end
        );
        let has_none = surveyed.found.log_start == surveyed.found.end;
        let action = if has_none {
            format!(
                "The store has none of its records, so it may restart empty at offset {}.",
                surveyed.found.end
            )
        } else {
            action
        };
        let finding = self.finding(surveyed, problem, action);
        StoreFinding { loses_data: finding.loses_data || complete.is_some(), ..finding }
    }

    fn finding(&self, surveyed: &SurveyedPartition, problem: String, action: String) -> StoreFinding {
        let topic = self.survey.topic_name(surveyed.partition);
        let losses = surveyed.difference.as_ref().map_or(&[][..], |it| &it.plan.losses);
        let is_deleted = self.survey.image.topic(surveyed.partition.topic).is_none();
        let problem = if is_deleted {
            format!("{problem} (the topic is deleted, and can still be undeleted)")
        } else {
            problem
        };
        StoreFinding {
            topic: topic.to_owned(),
            partition: Some(surveyed.partition.partition.get()),
            problem,
            action: losses.iter().fold(action, |text, loss| format!("{text} {loss}")),
            loses_data: !losses.is_empty(),
        }
    }

    fn report(&self, partitions: &[SurveyedPartition], mut findings: Vec<StoreFinding>) -> StoreReport {
        for finding in &mut findings {
            if !may(self.caller, Operation::Describe, &Resource::Topic(&finding.topic)) {
                finding.topic.clear();
            }
        }
        StoreReport {
            broker_id: self.state.node_id.get(),
            url: self.remote.store.url().to_owned(),
            partitions: partitions.len() as u32,
            findings,
            is_applied: false,
        }
    }
}
