//! The replicated state machine: committed entries become the image that everything reads. It decides
//! nothing.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use prost::Message;
use tokio::sync::watch;
use vltava_metadata::Image;
use vltava_model::{Level, MetadataOffset};
use vltava_proto::v1::{MetadataEntry, MetadataSnapshot};
use vltava_raft_store::{ApplyError, EncodeSnapshot, RaftMembership, RestoreError, StateMachine};

use crate::feed::Feed;

/// The committed and applied state of this node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct PublishedMetadata {
    image: Arc<ArcSwap<Image>>,
    offset: watch::Sender<MetadataOffset>,
}

impl PublishedMetadata {
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Watches the offset of the newest image. The image is published before its offset.
    pub fn offsets(&self) -> watch::Receiver<MetadataOffset> {
        self.offset.subscribe()
    }

    fn publish(&self, image: Image) {
        let offset = image.offset();
        self.image.store(Arc::new(image));
        self.offset.send_replace(offset);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ApplyOutcome {
    Applied,
    /// It was decided on an older state, by a controller that lost leadership meanwhile. It changed nothing
    /// on any node.
    Stale,
}

impl ApplyOutcome {
    fn to_bytes(self) -> Bytes {
        Bytes::from_static(match self {
            Self::Applied => b"",
            Self::Stale => b"stale",
        })
    }

    /// Decodes the state machine's response.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        if bytes.is_empty() { Self::Applied } else { Self::Stale }
    }
}

/// Applies entries to the image and pushes them to the feed.
#[derive(Debug)]
pub(crate) struct MetadataStateMachine {
    image: Image,
    published: PublishedMetadata,
    feed: Arc<Feed>,
}

impl MetadataStateMachine {
    pub(crate) fn new(published: PublishedMetadata, feed: Arc<Feed>) -> Self {
        Self { image: Image::empty(), published, feed }
    }
}

impl StateMachine for MetadataStateMachine {
    fn apply(&mut self, log_index: u64, command: &[u8]) -> Result<Bytes, ApplyError> {
        let fail = |why: String| ApplyError(format!("metadata entry {log_index}: {why}"));
        let entry = MetadataEntry::decode(command).map_err(|error| fail(error.to_string()))?;
        let base = MetadataOffset::new(entry.base_offset);
        if base < self.image.offset() {
            // The proposer lost and regained leadership between deciding and proposing. Every node sees the
            // same.
            tracing::warn!(
                log_index, %base, expected = %self.image.offset(),
                "a stale metadata entry is refused: the active controller changed while the entry was \
                 proposed, so it has no effect. No action is needed"
            );
            return Ok(ApplyOutcome::Stale.to_bytes());
        }
        self.image = self.image.replayed(base, &entry.records).map_err(|error| fail(error.to_string()))?;
        self.feed.push(base, entry.records.len(), command);
        self.published.publish(self.image.clone());
        Ok(ApplyOutcome::Applied.to_bytes())
    }

    fn snapshot(&self) -> EncodeSnapshot {
        let image = self.image.clone();
        Box::new(move || image.to_snapshot().encode_to_vec())
    }

    fn snapshot_version(&self) -> u32 {
        if self.image.level() == Level::FIRST { 1 } else { 2 }
    }

    fn restore(&mut self, log_index: u64, snapshot: &[u8]) -> Result<(), RestoreError> {
        let describe = |why: String| format!("metadata snapshot at entry {log_index}: {why}");
        let snapshot = MetadataSnapshot::decode(snapshot)
            .map_err(|error| RestoreError::Damaged(describe(error.to_string())))?;
        self.image = Image::from_snapshot(&snapshot).map_err(|error| {
            let what = describe(error.to_string());
            if error.needs_later_release() {
                RestoreError::NeedsLaterRelease(what)
            } else {
                RestoreError::Damaged(what)
            }
        })?;
        self.feed.reset(self.image.offset());
        self.published.publish(self.image.clone());
        Ok(())
    }

    fn membership(&mut self, _log_index: u64, _membership: &RaftMembership) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::record;

    fn machine() -> (MetadataStateMachine, PublishedMetadata) {
        let published = PublishedMetadata::default();
        (MetadataStateMachine::new(published.clone(), Arc::new(Feed::new(1 << 20))), published)
    }

    fn entry(base: u64, level: u32) -> Vec<u8> {
        MetadataEntry { base_offset: base, records: vec![record::feature("f", level)] }.encode_to_vec()
    }

    #[test]
    fn entries_are_applied_and_published_in_order() {
        let (mut machine, published) = machine();
        assert_eq!(ApplyOutcome::from_bytes(&machine.apply(1, &entry(0, 1)).unwrap()), ApplyOutcome::Applied);
        assert_eq!(ApplyOutcome::from_bytes(&machine.apply(2, &entry(1, 2)).unwrap()), ApplyOutcome::Applied);
        assert_eq!(published.image().features().level("f"), Some(2));
        assert_eq!(*published.offsets().borrow(), MetadataOffset::new(2));
    }

    #[test]
    fn a_stale_entry_changes_nothing_and_a_gap_is_fatal() {
        let (mut machine, published) = machine();
        machine.apply(1, &entry(0, 1)).unwrap();
        assert_eq!(ApplyOutcome::from_bytes(&machine.apply(2, &entry(0, 9)).unwrap()), ApplyOutcome::Stale);
        assert_eq!(published.image().features().level("f"), Some(1));
        assert!(machine.apply(3, &entry(2, 9)).is_err(), "records are missing");
        assert!(machine.apply(3, b"\xff\xff").is_err(), "garbage");
        assert_eq!(published.image().offset(), MetadataOffset::new(1));
    }

    #[test]
    fn a_snapshot_replaces_everything() {
        let (mut source, _) = machine();
        source.apply(1, &entry(0, 7)).unwrap();
        let bytes = source.snapshot()();
        let (mut target, published) = machine();
        target.restore(1, &bytes).unwrap();
        assert_eq!(published.image().features().level("f"), Some(7));
        assert_eq!(target.snapshot()(), bytes, "equal states give equal bytes");
        assert!(target.restore(1, b"\xff").is_err());
    }
}
