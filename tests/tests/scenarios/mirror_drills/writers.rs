//! Producers that can move to another cluster with their ids and sequence numbers, as after a change of DNS.

use std::collections::BTreeMap;

use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::produce_request::ProduceRequest;
use vltava_kafka::messages::produce_response::ProduceResponse;
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp, RecordHeader};
use vltava_model::{ProducerEpoch, ProducerId, Sequence};
use vltava_tests::Cluster;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::now_ms;
use vltava_tests::fixtures::transactional_producer::ask;

use super::ledger::Entry;

/// Returns the entry with its offset, unless the cluster refuses the request.
pub fn send(cluster: &Cluster, request: &ProduceRequest, entry: Entry) -> Option<Entry> {
    let code = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
    let response = ask(cluster, || Ok(1), 12, request, code);
    let offset = response.responses[0].partition_responses[0].base_offset as u64;
    (code(&response) == 0).then_some(Entry { offset, ..entry })
}

/// After a refusal, it continues with a new producer id.
#[derive(Default)]
pub struct IdempotentWriter {
    id: Option<ProducerId>,
    sequences: BTreeMap<(&'static str, i32), u32>,
}

impl IdempotentWriter {
    pub fn write(&mut self, cluster: &Cluster, entry: Entry, headers: &[RecordHeader]) -> Option<Entry> {
        self.write_encoded(cluster, entry.clone(), entry.value.as_bytes(), headers)
    }

    pub fn write_encoded(
        &mut self,
        cluster: &Cluster,
        entry: Entry,
        value: &[u8],
        headers: &[RecordHeader],
    ) -> Option<Entry> {
        let id = *self.id.get_or_insert_with(|| {
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            let response = ask(cluster, || Ok(1), 4, &request, |response| response.error_code);
            assert_eq!(response.error_code, 0);
            ProducerId::new(response.producer_id as u64)
        });
        let sequence = self.sequences.entry((entry.topic, entry.partition)).or_default();
        let stamp =
            ProducerStamp { id, epoch: ProducerEpoch::new(0), base_sequence: Sequence::new(*sequence) };
        *sequence += 1;
        let mut batch = BatchBuilder::new(Compression::None).producer(stamp);
        batch.append(now_ms(), Some(entry.key.as_bytes()), Some(value), headers).expect("it is small");
        let request = requests::produce(entry.topic, [0; 16], entry.partition, batch.build());
        let acknowledged = send(cluster, &request, entry);
        if acknowledged.is_none() {
            *self = Self::default();
        }
        acknowledged
    }
}
