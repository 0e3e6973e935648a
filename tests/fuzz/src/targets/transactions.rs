//! Records of transactions, as a coordinator reads them from its log.
//!
//! Input: records, as for groups.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_broker_groups::transactions::records;
use vltava_coordinator::OffsetKey;
use vltava_coordinator::transactions::{
    Context, Outcome, Output, Producer, Settings, TransactionRecord, TransactionState, Transactions, Version,
};
use vltava_model::{PartitionIndex, ProducerEpoch, ProducerId, Time};

use super::groups::{next, push};

pub(super) fn run(input: &[u8]) {
    let mut input = Bytes::copy_from_slice(input);
    let mut transactions = Transactions::new(Arc::new(Settings::default()));
    while let Some((key, value)) = next(&mut input) {
        let Ok(Some((id, record))) = records::decode(key, value) else { continue };
        let (key, value) = records::encode(&id, record.as_ref());
        assert_eq!(
            records::decode(key, value),
            Ok(Some((id.clone(), record.clone()))),
            "a record is read as it is written"
        );
        transactions.replay(id, record);
    }
    transactions.begin(Time::default(), 1);
    // Every transaction is aborted in the end, and every marker is written.
    let mut ids = 0;
    let mut fresh = || {
        ids += 1;
        Some(ProducerId::new(ids))
    };
    while let Some(now) = transactions.next_tick() {
        let mut context = Context { now, wall_ms: 1, next_producer_id: &mut fresh };
        let mut output = Output::default();
        transactions.tick(&mut context, &mut output);
        for marker in output.markers {
            let outcomes = marker.partitions.into_iter().map(|partition| (partition, Outcome::Written));
            let outcomes = outcomes.collect();
            transactions.on_marker_outcomes(
                &mut context,
                &marker.id,
                marker.number,
                outcomes,
                &mut Output::default(),
            );
        }
    }
    for (id, record) in transactions.list() {
        let is_idle = matches!(
            record.state,
            TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort
        );
        assert!(is_idle, "{id} never ends: {record:?}");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let key = |partition| OffsetKey { topic: "t".into(), partition: PartitionIndex::new(partition) };
    let states =
        TransactionState::ALL.into_iter().flat_map(|state| [(state, 3), (state, i16::MAX as u16 - 1)]);
    let mut seed = Vec::new();
    for (at, (state, epoch)) in states.enumerate() {
        let has_partitions = matches!(
            state,
            TransactionState::Ongoing | TransactionState::PrepareCommit | TransactionState::PrepareAbort
        );
        let record = TransactionRecord {
            producer: Producer { id: ProducerId::new(at as u64), epoch: ProducerEpoch::new(epoch) },
            previous_id: Some(ProducerId::new(1)),
            next_id: None,
            version: if at % 3 == 0 { Version::V1 } else { Version::V2 },
            timeout: Duration::from_secs(60),
            state,
            partitions: [key(0), key(1)].into_iter().filter(|_| has_partitions).collect(),
            updated_ms: 1,
            started_ms: Some(1),
            retries: Default::default(),
        };
        push(&mut seed, records::encode(&format!("id{at}").into(), Some(&record)));
    }
    push(&mut seed, records::encode(&"id0".into(), None));
    vec![seed]
}
