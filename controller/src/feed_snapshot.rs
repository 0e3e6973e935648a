//! The snapshot for brokers that are too far behind the feed. It is encoded once for all that need it at the
//! same time, as when a cluster restarts.

use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use prost::Message;
use tokio::sync::OnceCell;
use vltava_metadata::Image;
use vltava_model::MetadataOffset;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::MetadataSnapshot;

use crate::feed::Feed;
use crate::state_machine::PublishedMetadata;

/// A part with partition records has about 200 kB. Parts must be small, because a broker gives up a session in
/// which no whole message arrives in time.
const RECORDS_PER_PART: usize = 2_000;

pub(crate) struct FeedSnapshot {
    image: Arc<Image>,
    parts: OnceCell<Vec<Bytes>>,
}

/// The snapshot that sessions are sending at the moment, if any.
#[derive(Default)]
pub(crate) struct SharedSnapshot(Mutex<Weak<FeedSnapshot>>);

impl SharedSnapshot {
    /// A snapshot after which the feed continues.
    pub fn get(&self, published: &PublishedMetadata, feed: &Feed) -> Arc<FeedSnapshot> {
        let mut shared = self.0.locked();
        let usable = shared.upgrade().filter(|snapshot| feed.start() <= snapshot.offset());
        let snapshot = usable
            .unwrap_or_else(|| Arc::new(FeedSnapshot { image: published.image(), parts: OnceCell::new() }));
        *shared = Arc::downgrade(&snapshot);
        snapshot
    }
}

impl FeedSnapshot {
    pub fn offset(&self) -> MetadataOffset {
        self.image.offset()
    }

    /// At least one encoded [`MetadataSnapshot`]. Concatenated, they are the encoding of the whole snapshot.
    pub async fn parts(&self) -> &[Bytes] {
        let encoding = async || {
            let image = self.image.clone();
            let encoded = vltava_threads::offload(move || encode(image.to_snapshot())).await;
            encoded.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
        };
        self.parts.get_or_init(encoding).await
    }
}

fn encode(MetadataSnapshot { offset, records }: MetadataSnapshot) -> Vec<Bytes> {
    let count = records.len().div_ceil(RECORDS_PER_PART).max(1);
    let mut records = records.into_iter();
    let next_part =
        |_| MetadataSnapshot { offset, records: records.by_ref().take(RECORDS_PER_PART).collect() };
    (0..count).map(next_part).map(|part| Bytes::from(part.encode_to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use vltava_metadata::record;

    use super::*;

    #[test]
    fn the_parts_add_up_to_the_whole_snapshot() {
        for (records, expected) in [(0, 1), (RECORDS_PER_PART, 1), (2 * RECORDS_PER_PART + 1, 3)] {
            let records = (0..records).map(|n| record::feature(&format!("f{n}"), 1)).collect();
            let whole = MetadataSnapshot { offset: 9, records };
            let parts = encode(whole.clone());
            assert_eq!(parts.len(), expected);
            let encoded: Vec<u8> = parts.concat();
            assert_eq!(MetadataSnapshot::decode(encoded.as_slice()).unwrap(), whole);
        }
    }

    #[test]
    fn a_snapshot_is_shared_while_the_feed_continues_after_it() {
        let published = PublishedMetadata::default();
        let feed = Feed::new(1000);
        let shared = SharedSnapshot::default();
        let first = shared.get(&published, &feed);
        assert!(Arc::ptr_eq(&first, &shared.get(&published, &feed)));
        feed.reset(MetadataOffset::new(5));
        assert!(!Arc::ptr_eq(&first, &shared.get(&published, &feed)));
    }
}
