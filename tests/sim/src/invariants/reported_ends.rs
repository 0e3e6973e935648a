//! No leader tells a reader that its partition ends below an offset that was committed before the request.
//!
//! A client of its own asks the leaders, above all those whose high watermark is behind. Ordinary consumers rarely
//! arrive in those moments, and cannot tell the current leader from a deposed one, which may be behind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use vltava_broker_core::channel;
use vltava_load::Run;
use vltava_load::end_query::EndQuery;
use vltava_load::workload::mirror::FAILBACK_PREFIX;
use vltava_model::{NodeId, Offset, TopicPartition};
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{FetchRequest, ListOffsetsRequest, OffsetQuery};
use vltava_transport::Dialer;

use crate::load::TEMPORARY_PREFIX;
use crate::programs;
use crate::random::pick;

const INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_millis(700);

/// While no leader is behind, one is asked in one of this many intervals.
const ROUTINE_ODDS: u32 = 10;

/// A leader as it was last seen while its epoch was the newest.
#[derive(Clone, Debug)]
pub struct LeaderView {
    pub node: NodeId,
    /// Its offset is the leader's high watermark.
    pub query: EndQuery,
    pub committed: Offset,
}

#[derive(Clone, Copy, Debug)]
enum Api {
    KafkaFetch,
    KafkaListOffsets,
    GrpcFetch,
    GrpcListOffsets,
}

/// Clones share the leaders.
#[derive(Clone, Default)]
pub struct ReportedEnds(Arc<Mutex<BTreeMap<TopicPartition, LeaderView>>>);

impl ReportedEnds {
    pub fn observe(&self, leader: LeaderView) {
        // Kafka's ListOffsets has no topic id, so it cannot tell a recreated topic from its predecessor.
        if !leader.query.topic.starts_with(TEMPORARY_PREFIX)
            && !leader.query.topic.starts_with(FAILBACK_PREFIX)
        {
            self.leaders().insert(leader.query.partition, leader);
        }
    }

    pub fn forget(&self, partition: TopicPartition) {
        self.leaders().remove(&partition);
    }

    /// Asks leaders until the run is stopped.
    pub async fn check(self, run: Run) {
        let mut random = run.random("reported ends");
        while run.sleep(INTERVAL).await {
            let is_routine = random.random_ratio(1, ROUTINE_ODDS);
            let is_wanted = |leader: &&LeaderView| is_routine || leader.query.offset < leader.committed;
            let Some(leader) = self.leaders().values().filter(is_wanted).choose(&mut random).cloned() else {
                continue;
            };
            let api = pick(
                &mut random,
                &[Api::KafkaFetch, Api::KafkaListOffsets, Api::GrpcFetch, Api::GrpcListOffsets],
            );
            if let Ok(Some(end)) = tokio::time::timeout(TIMEOUT, ask(&leader, api)).await
                && end < leader.committed
            {
                return run.report(format!("stale end: {api:?} returned {end} at {}: {leader:?}", run.now()));
            }
        }
    }

    fn leaders(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, LeaderView>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The end that the leader reports. Any error is a legal answer, and gives `None`.
async fn ask(leader: &LeaderView, api: Api) -> Option<Offset> {
    let address = |port| format!("{}:{port}", programs::broker_name(leader.node.get()));
    let grpc = || channel::lazy(&Dialer::default(), &address(programs::BROKER_PORT)).ok().map(LogClient::new);
    let query = &leader.query;
    let topic_id = query.partition.topic.to_wire();
    let partition = query.partition.partition.get();
    match api {
        Api::KafkaFetch => query.fetch(&address(programs::KAFKA_PORT)).await,
        Api::KafkaListOffsets => query.list_offsets(&address(programs::KAFKA_PORT)).await,
        Api::GrpcFetch => {
            let request = FetchRequest {
                topic_id,
                partition,
                offset: query.offset.get(),
                max_bytes: 1,
                ..Default::default()
            };
            Some(Offset::new(grpc()?.fetch(request).await.ok()?.into_inner().high_watermark))
        }
        Api::GrpcListOffsets => {
            let partitions = vec![OffsetQuery { partition, at: None }];
            let request = ListOffsetsRequest {
                topic: query.topic.to_string(),
                topic_id,
                partitions,
                ..Default::default()
            };
            let response = grpc()?.list_offsets(request).await.ok()?.into_inner();
            response.partitions.first().filter(|answer| answer.error.is_none())?.offset.map(Offset::new)
        }
    }
}
