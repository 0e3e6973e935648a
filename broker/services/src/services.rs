//! What the requests of both protocols use: the broker's state, and the coordinators and features that run here.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_core::shard::Shards;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::transactions::TransactionCoordinators;
use vltava_broker_queues::queues::Queues;
use vltava_broker_queues::schedules::Schedules;

use crate::feature::BrokerFeature;
use crate::{compaction, maintenance};

vltava_model::send_and_sync! {
    #[derive(Clone)]
    pub struct Services {
        pub state: Arc<BrokerState>,
        pub groups: Arc<GroupCoordinators>,
        pub queues: Arc<Queues>,
        pub schedules: Arc<Schedules>,
        pub transactions: Arc<TransactionCoordinators>,
        pub features: Arc<[Box<dyn BrokerFeature>]>,
    }
}

impl Services {
    /// Without features, which are built from the result.
    pub fn new(state: Arc<BrokerState>) -> Self {
        let groups = Arc::new(GroupCoordinators::new(state.clone()));
        let transactions = Arc::new(TransactionCoordinators::new(groups.clone()));
        let queues = Arc::new(Queues::new(groups.clone()));
        let schedules = Arc::new(Schedules::new(state.clone()));
        Self { state, groups, queues, schedules, transactions, features: Arc::new([]) }
    }

    /// The tasks that run for as long as the broker does.
    pub fn background_tasks(&self, shards: &Shards) -> Vec<BoxFuture<'static, ()>> {
        let mut tasks = vltava_broker_groups::tasks(&self.groups, &self.transactions);
        tasks.extend(vltava_broker_queues::tasks(&self.groups, &self.queues, &self.schedules));
        tasks.push(Box::pin(maintenance::run(self.groups.clone(), shards.clone())));
        tasks.push(Box::pin(compaction::run(self.schedules.clone())));
        tasks.extend(self.features.iter().flat_map(|feature| feature.tasks()));
        tasks
    }
}
