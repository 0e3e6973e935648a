//! What a reader can see while a shard publishes offsets.

use std::sync::Arc;

use vltava_model::Offset;

include!(concat!(env!("OUT_DIR"), "/published_offsets.rs"));

#[test]
fn the_high_watermark_exposes_no_open_transaction_and_no_missing_record() {
    loom::model(|| {
        let offsets = Arc::new(published_offsets::PublishedOffsets::new());
        let published = offsets.clone();
        let reader = loom::thread::spawn(move || {
            assert!(published.last_stable() <= Offset::new(3), "a reader sees an open transaction");
            assert!(published.high_watermark() <= published.log_end(), "a reader sees a missing record");
        });
        offsets.set(Offset::ZERO, Offset::new(2), Offset::new(3));
        offsets.set_first_unstable(Some(Offset::new(3)));
        offsets.set(Offset::new(1), Offset::new(5), Offset::new(5));
        reader.join().unwrap();
    });
}
