//! Where compaction can have removed a producer's last batches.

use super::*;

const PRODUCER: ProducerId = ProducerId::new(7);

/// A batch of the producer with a timestamp from 1970, and then enough others to seal its segment.
fn written(storage: &MemoryStorage) -> Log {
    let mut log = open(storage, RecoveryInput::default());
    let stamp = ProducerStamp { id: PRODUCER, epoch: ProducerEpoch::ZERO, base_sequence: Sequence::ZERO };
    let mut builder = BatchBuilder::new(Compression::None).producer(stamp);
    builder.append(1, Some(b"own"), Some(b"v"), &[]).unwrap();
    log.append(&positioned(builder, 0, 1), 5).unwrap();
    for _ in 0..30 {
        append(&mut log, 1, &[("other", Some("v"))]);
    }
    log
}

fn may_lack(log: &Log) -> bool {
    log.may_lack_last_batches(log.producers().get(PRODUCER).unwrap())
}

#[test]
fn a_logs_own_compaction_counts_only_for_an_expired_producer() {
    for is_compacted_first in [false, true] {
        let mut log = written(&MemoryStorage::new());
        let expire = |log: &mut Log| log.expire_producers(HOUR_MS, Duration::from_secs(1));
        if is_compacted_first {
            compact(&mut log, settings(0));
        } else {
            expire(&mut log);
        }
        assert!(!may_lack(&log));
        compact(&mut log, settings(0));
        expire(&mut log);
        assert!(may_lack(&log));
    }
}

#[test]
fn a_copy_may_lack_batches_only_if_its_source_was_compacted() {
    for is_compacted in [false, true] {
        let mut source = written(&MemoryStorage::new());
        if is_compacted {
            compact(&mut source, settings(0));
        }
        let mut copy = open(&MemoryStorage::new(), RecoveryInput::default());
        for batch in batches(&source) {
            copy.append(&batch, 5).unwrap();
        }
        assert_eq!(may_lack(&copy), is_compacted);
    }
}
