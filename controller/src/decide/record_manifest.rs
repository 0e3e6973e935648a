//! Records the next manifest of a tiered partition for its leader.

use vltava_metadata::{RecordedTier, record};
use vltava_model::{ErrorCode, StoreId};
use vltava_proto::v1::{RecordManifestRequest, RecordManifestResponse, TierRecord};

use super::{Decision, Refusal, View, offset_after};

/// Accepts only the successor of the recorded manifest, so a delayed request can't move the record back. A retry
/// changes nothing.
///
/// # Errors
/// FENCED_LEADER_EPOCH for a former leader; INVALID_UPDATE_VERSION for another store or manifest.
pub fn decide(
    view: &View,
    request: &RecordManifestRequest,
) -> Result<Decision<RecordManifestResponse>, Refusal> {
    let tier = read_tier(request.tier.as_ref())?;
    if view.image.partition(tier.partition).is_none_or(|it| it.leader_epoch.get() != request.leader_epoch) {
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, "the broker no longer leads the partition"));
    }
    let tiers = view.image.tiers();
    let recorded = match tiers.progress(tier.partition) {
        Some(progress) if tiers.store_id() == StoreId::from_slice(&request.store_id) => progress.manifest,
        _ => return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, "another remote store was adopted")),
    };
    let reported = tier.progress.manifest;
    let records = if reported == recorded {
        Vec::new()
    } else if recorded.number.checked_add(1) == Some(reported.number) && tier.progress.adoption.is_none() {
        vec![record::tier(tier)]
    } else {
        let what =
            format!("manifest {} does not follow the recorded manifest {}", reported.number, recorded.number);
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what));
    };
    let metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response: RecordManifestResponse { metadata_offset } })
}

pub(super) fn read_tier(record: Option<&TierRecord>) -> Result<RecordedTier, Refusal> {
    RecordedTier::from_record(&record.cloned().unwrap_or_default())
        .map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))
}
