//! Identifies a history of the metadata, so that a broker notices controllers that have lost committed records (ADR 60).
//!
//! Offsets alone cannot show that, because such controllers assign them again. But their first record after the loss
//! has a new random id.

use imbl::OrdMap;
use vltava_model::{Level, MetadataOffset};
use vltava_proto::v1::{ActivationRecord, MetadataPosition};

use super::Image;

/// A broker that has missed more activations is not checked.
const ACTIVATIONS_MAX: usize = 1_000;

/// The ids of the latest activations, by their offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Activations(OrdMap<MetadataOffset, u64>);

impl Activations {
    /// `None` if that activation is no longer kept.
    fn id_before(&self, offset: MetadataOffset) -> Option<u64> {
        let latest = self.0.range(..offset).next_back().map(|(_, id)| *id);
        latest.or((self.0.len() < ACTIVATIONS_MAX).then_some(0))
    }
}

impl Image {
    /// The oldest comes first.
    pub fn activations(&self) -> impl Iterator<Item = ActivationRecord> {
        self.activations
            .0
            .iter()
            .map(|(offset, id)| ActivationRecord { id: *id, metadata_offset: offset.get() })
    }

    /// `None` below the feature level that records activations.
    pub fn position(&self) -> Option<MetadataPosition> {
        let activation_id = self.activations.id_before(self.offset)?;
        (self.level() >= Level::REVERT_DETECTION)
            .then_some(MetadataPosition { activation_id, metadata_offset: self.offset.get() })
    }

    /// Whether this image includes all records of an image that had this position.
    pub fn continues(&self, position: MetadataPosition) -> bool {
        let offset = MetadataOffset::new(position.metadata_offset);
        self.level() >= Level::REVERT_DETECTION
            && offset <= self.offset
            && self.activations.id_before(offset).is_none_or(|id| id == position.activation_id)
    }

    pub(super) fn replay_activation(&mut self, record: &ActivationRecord) {
        let activations = &mut self.activations.0;
        activations.insert(MetadataOffset::new(record.metadata_offset), record.id);
        if activations.len() > ACTIVATIONS_MAX {
            *activations = activations.without_min().1;
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::ClusterId;

    use super::*;
    use crate::record;

    fn new_cluster(level: Level) -> Image {
        let records = [record::cluster(ClusterId::new(5)), record::level(level)];
        Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap()
    }

    fn activate(image: &Image, id: u64) -> Image {
        let record = record::activation(ActivationRecord { id, metadata_offset: image.offset().get() });
        image.replayed(image.offset(), &[record]).unwrap()
    }

    fn change(image: &Image) -> Image {
        image.replayed(image.offset(), &[record::removals_confirmed(MetadataOffset::ZERO)]).unwrap()
    }

    #[test]
    fn a_reverted_history_does_not_continue_the_lost_one_even_when_it_is_longer() {
        let upgraded = new_cluster(Level::HIGHEST);
        for snapshot in [activate(&upgraded, 1), upgraded] {
            let reverted = change(&change(&activate(&snapshot, 2)));
            assert!(reverted.continues(snapshot.position().unwrap()));
            for lost in [change(&snapshot), activate(&snapshot, 3)] {
                let position = lost.position().unwrap();
                assert!(lost.continues(position) && activate(&lost, 4).continues(position));
                assert!(!snapshot.continues(position) && !reverted.continues(position));
            }
        }
    }

    #[test]
    fn metadata_from_before_the_upgrade_continues_no_position() {
        let old = new_cluster(Level::FIRST);
        assert_eq!(old.position(), None);
        assert!(!old.continues(new_cluster(Level::HIGHEST).position().unwrap()));
    }

    #[test]
    fn snapshots_keep_the_latest_activations_and_older_positions_are_trusted() {
        let first = activate(&new_cluster(Level::HIGHEST), 1);
        let last = (0..ACTIVATIONS_MAX as u64).fold(first.clone(), |image, id| activate(&image, id + 2));
        let mut loaded = Image::empty();
        loaded.load_snapshot(&last.to_snapshot()).unwrap();
        assert_eq!(loaded.activations().count(), ACTIVATIONS_MAX);
        assert_eq!(loaded.position(), last.position());
        assert!(loaded.continues(first.position().unwrap()));
    }
}
