//! What the requests of both protocols use: the broker's state, and the coordinators that run here.

use std::sync::Arc;

use vltava_broker_core::state::BrokerState;

use crate::groups::GroupCoordinators;
use crate::mirror::Mirrors;
use crate::mirror_control::MirrorControl;
use crate::queues::Queues;
use crate::schedules::Schedules;
use crate::schema_registry::SchemaRegistry;
use crate::transactions::TransactionCoordinators;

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

impl Services {
    pub fn new(state: Arc<BrokerState>) -> Self {
        let groups = Arc::new(GroupCoordinators::new(state.clone()));
        let transactions = Arc::new(TransactionCoordinators::new(groups.clone()));
        let mirrors = Arc::new(Mirrors::new(state.clone()));
        let queues = Arc::new(Queues::new(groups.clone()));
        let schedules = Arc::new(Schedules::new(state.clone()));
        let schema_registry = Arc::new(SchemaRegistry::new(state.clone()));
        let mirror_control = Arc::new(MirrorControl::new(groups.clone(), schedules.clone(), mirrors.clone()));
        Self { state, mirror_control, groups, mirrors, queues, schedules, schema_registry, transactions }
    }
}
