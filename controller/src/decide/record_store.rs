//! Records a remote store and its manifests as the cluster's own: at first use, or on an operator's request.

use std::collections::BTreeSet;

use vltava_metadata::{LeaderRecovery, PartitionImage, RecordedStore, RecordedTier, TopicImage, record};
use vltava_model::tier::TierAdoption;
use vltava_model::{ErrorCode, NodeId, StoreId};
use vltava_proto::v1::{MetadataRecord, RecordStoreRequest, RecordStoreResponse};

use super::record_manifest::read_tier;
use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View, offset_after};
use crate::election_rules::{ElectionRules, UncleanElection};

/// Applies the whole request or nothing.
///
/// # Errors
/// INVALID_UPDATE_VERSION if the metadata changed after the broker's comparison; ELIGIBLE_LEADERS_NOT_AVAILABLE if no
/// broker can lead a partition that is to resume.
pub fn decide(view: &View, request: &RecordStoreRequest) -> Result<Decision<RecordStoreResponse>, Refusal> {
    let store = RecordedStore::from_record(&request.store.clone().unwrap_or_default()).map_err(invalid)?;
    let tiers = view.image.tiers();
    if tiers.store_id() != StoreId::from_slice(&request.previous_store_id) {
        return Err(outdated());
    }
    let mut records = Vec::new();
    let mut named = BTreeSet::new();
    for change in &request.partitions {
        let tier = read_tier(change.tier.as_ref())?;
        if !named.insert(tier.partition) {
            return Err(invalid("a partition is named twice"));
        }
        let topic = view.image.stored_topic(tier.partition.topic).ok_or_else(outdated)?;
        let partition = topic.partition(tier.partition.partition).ok_or_else(outdated)?;
        if tiers.progress(tier.partition).unwrap_or_default().manifest.number != change.previous_manifest {
            return Err(outdated());
        }
        records.push(record::tier(tier));
        let Some(adoption) = tier.progress.adoption else { continue };
        if partition.leader_epoch.get() != change.previous_leader_epoch {
            return Err(outdated());
        }
        let after = match adoption {
            TierAdoption::ResumeAtEnd { .. } => with_sole_leader(view, topic, tier, partition)?,
            TierAdoption::Continue | TierAdoption::Supersede { .. } => PartitionImage::clone(partition),
        };
        records.push(raise_epoch(tier, partition, after)?);
    }
    if tiers.store() != Some(&store) {
        records.push(record::remote_store(&store));
    }
    let metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response: RecordStoreResponse { metadata_offset } })
}

/// The leader's log is about to restart at the store's end, so no other replica is in sync or eligible until it has
/// followed.
fn with_sole_leader(
    view: &View,
    topic: &TopicImage,
    tier: RecordedTier,
    before: &PartitionImage,
) -> Result<PartitionImage, Refusal> {
    let rules = ElectionRules { unclean: UncleanElection::Forced, ..TopicRules::of(view, topic).elections() };
    let may_lead = |node: NodeId| view.may_lead(node, before);
    let elected = view.change(before, rules, &may_lead).build().unwrap_or_else(|| before.clone());
    let Some(leader) = elected.leader else {
        let what = format!(
            "no running broker has a replica of {0}-{1}: start one of its brokers, even with an empty disk, or assign \
             another with `vltava topics reassign {0} --partition {1} --to BROKERS`, and retry",
            topic.name, tier.partition.partition
        );
        return Err(Refusal::new(ErrorCode::EligibleLeadersNotAvailable, what));
    };
    Ok(PartitionImage {
        isr: vec![leader],
        elr: Vec::new(),
        leader_recovery: LeaderRecovery::Recovering,
        ..elected
    })
}

/// The new epoch fences the leader's requests from before the adoption, and exceeds every epoch in the manifest.
fn raise_epoch(
    tier: RecordedTier,
    before: &PartitionImage,
    mut after: PartitionImage,
) -> Result<MetadataRecord, Refusal> {
    let stored = tier.progress.manifest.leader_epoch;
    if stored.get() >= i32::MAX.cast_unsigned() {
        return Err(invalid(
            "the store has the highest possible leader epoch: restore it into a new cluster with `vltava backup restore`",
        ));
    }
    after.leader_epoch = before.leader_epoch.max(stored).next();
    if after.leader_recovery == LeaderRecovery::Recovering {
        after.unclean_epoch = Some(after.leader_epoch);
    }
    after.partition_epoch = before.partition_epoch.next();
    Ok(record::partition(tier.partition, &after))
}

fn invalid(what: impl ToString) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what.to_string())
}

fn outdated() -> Refusal {
    Refusal::new(
        ErrorCode::InvalidUpdateVersion,
        "the cluster changed while the store was being compared with it: retry",
    )
}
