//! What the requests of both protocols use: the broker's state, and the coordinators that run here.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_core::state::BrokerState;

use crate::groups::GroupCoordinators;
use crate::mirror::Mirrors;
use crate::mirror_control::MirrorControl;
use crate::queues::Queues;
use crate::schedules::Schedules;
use crate::schema_registry::SchemaRegistry;
use crate::transactions::TransactionCoordinators;
use crate::{backup, compaction, groups, mirror, mirror_control, queues, schedules, tiering, transactions};

vltava_model::send_and_sync! {
    #[derive(Clone)]
    pub struct Services {
        pub state: Arc<BrokerState>,
        pub groups: Arc<GroupCoordinators>,
        pub mirrors: Arc<Mirrors>,
        pub mirror_control: Arc<MirrorControl>,
        pub queues: Arc<Queues>,
        pub schedules: Arc<Schedules>,
        pub schema_registry: Arc<SchemaRegistry>,
        pub transactions: Arc<TransactionCoordinators>,
    }
}

impl Services {
    pub fn new(state: Arc<BrokerState>) -> Self {
        let groups = Arc::new(GroupCoordinators::new(state.clone()));
        let transactions = Arc::new(TransactionCoordinators::new(groups.clone()));
        let mirrors = Arc::new(Mirrors::new(state.clone()));
        let queues = Arc::new(Queues::new(groups.clone()));
        let schedules = Arc::new(Schedules::new(state.clone()));
        let schema_registry = Arc::new(SchemaRegistry::new(state.clone()));
        let mirror_control = Arc::new(MirrorControl::new(
            groups.clone(),
            transactions.clone(),
            schedules.clone(),
            mirrors.clone(),
        ));
        Self { state, mirror_control, groups, mirrors, queues, schedules, schema_registry, transactions }
    }

    /// The tasks that run for as long as the broker does. They are boxed here, so that they are compiled with this
    /// crate's optimizations and share its generic code.
    pub fn background_tasks(&self) -> Vec<BoxFuture<'static, ()>> {
        vec![
            Box::pin(compaction::run(self.schedules.clone())),
            Box::pin(self.groups.clone().run()),
            Box::pin(groups::topic::OFFSETS.keep_replicated(self.state.clone())),
            Box::pin(backup::remote_catalog::run(self.groups.clone(), self.schedules.clone())),
            Box::pin(queues::dead_letters::monitor::run(self.groups.clone())),
            Box::pin(groups::lag::run(self.groups.clone())),
            Box::pin(queues::host::run_all(self.queues.clone())),
            Box::pin(mirror_control::rounds::run(self.mirror_control.clone())),
            Box::pin(self.schedules.clone().keep_states()),
            Box::pin(schedules::tasks::run(self.schedules.clone())),
            Box::pin(mirror::run(self.mirrors.clone())),
            Box::pin(self.schema_registry.clone().run()),
            Box::pin(tiering::identity::run(self.state.clone())),
            Box::pin(tiering::tasks::run(self.state.clone())),
            Box::pin(tiering::upkeep::run(self.state.clone())),
            Box::pin(self.transactions.clone().run()),
            Box::pin(transactions::TOPIC.keep_replicated(self.state.clone())),
            Box::pin(transactions::open::run(self.transactions.clone())),
        ]
    }
}
