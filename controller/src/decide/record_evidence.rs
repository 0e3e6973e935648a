//! Records the evidence by which old disks are recognised: each activation of a controller, how far the voters' logs
//! reach, and which removed topics all brokers have deleted.

use std::collections::BTreeMap;

use rand::RngExt;
use vltava_metadata::{Image, record};
use vltava_model::MetadataOffset;
use vltava_proto::v1::{ActivationRecord, HealingRecord, MetadataRecord, VoterProgress};
use vltava_raft_store::VoterId;

use super::View;
use crate::liveness::Liveness;
use crate::raft::reverts::stored_index;

/// The record with which a controller must begin when it first becomes active in a term.
pub(crate) fn activation(view: &View) -> MetadataRecord {
    let record = ActivationRecord { id: view.random().random(), metadata_offset: view.image.offset().get() };
    record::activation(record)
}

/// The record of the voters' progress, if it has changed. `acknowledged` has every voter.
pub(crate) fn voter_progress(
    image: &Image,
    acknowledged: &BTreeMap<VoterId, Option<u64>>,
) -> Option<MetadataRecord> {
    // The previous record is itself an entry, which must not cause the next one.
    let is_news = |(voter, index): (&VoterId, &Option<u64>)| {
        *index > stored_index(image, *voter).map(|known| known + 1)
    };
    // Only another voter can use the record.
    if acknowledged.len() < 2 || !acknowledged.iter().any(is_news) {
        return None;
    }
    let progress = acknowledged.iter().filter_map(|(voter, index)| {
        let directory_id = voter.directory.to_be_bytes().to_vec().into();
        Some(VoterProgress { directory_id, index: stored_index(image, *voter).max(*index)? })
    });
    Some(record::healing(HealingRecord { voter_progress: progress.collect(), ..image.healing().clone() }))
}

/// The record that drops the ids of removed topics, if all registered brokers have deleted some of them.
pub(crate) fn confirmed_removals(image: &Image, liveness: &Liveness) -> Option<MetadataRecord> {
    let (oldest, _) = image.removed_topics().iter().next()?;
    let of_brokers = image.brokers().map(|broker| liveness.deleted_up_to(broker.node_id, broker.incarnation));
    let confirmed = of_brokers.fold(image.offset(), MetadataOffset::min);
    (confirmed > oldest).then(|| record::removals_confirmed(confirmed))
}
