//! What a broker keeps outside the cluster.
//!
//! | module | contents |
//! |---|---|
//! | `tiering` | uploads to tiered storage, and remote retention |
//! | [`backup`] | exports for backups, imports for restores, and the catalog in the remote store |

pub mod backup;
mod tiering;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_core::channel::MAX_MESSAGE_BYTES;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_grpc::listener::client_limit;
use vltava_broker_queues::schedules::Schedules;
use vltava_broker_services::feature::BrokerFeature;
use vltava_broker_services::routes::{Audience, GrpcRoutes};
use vltava_broker_services::services::Services;
use vltava_node::metrics::Sample;
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::v1::BrokerCondition;
use vltava_proto::v1::backup_server::BackupServer;
use vltava_proto::v1::store_admin_server::StoreAdminServer;
use vltava_transport::WithResponseGuards;

use self::backup::service::BackupService;
use self::tiering::service::StoreAdminService;
use self::tiering::status;

pub struct TieringFeature {
    state: Arc<BrokerState>,
    groups: Arc<GroupCoordinators>,
    schedules: Arc<Schedules>,
}

impl TieringFeature {
    pub fn new(services: &Services) -> Self {
        let Services { state, groups, schedules, .. } = services.clone();
        Self { state, groups, schedules }
    }
}

impl BrokerFeature for TieringFeature {
    fn add_services(&self, routes: &mut GrpcRoutes) {
        let store_admin = StoreAdminServer::new(StoreAdminService(self.state.clone()))
            .max_decoding_message_size(ADMIN_REQUEST_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let backup = BackupService {
            state: self.state.clone(),
            groups: self.groups.clone(),
            schedules: self.schedules.clone(),
        };
        let backup = BackupServer::new(backup)
            .max_decoding_message_size(client_limit(&self.state))
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        routes.add(Audience::Clients, store_admin);
        routes.add(Audience::Clients, WithResponseGuards(backup));
    }

    fn tasks(&self) -> Vec<BoxFuture<'static, ()>> {
        vec![
            Box::pin(backup::remote_catalog::run(self.groups.clone(), self.schedules.clone())),
            Box::pin(tiering::identity::run(self.state.clone())),
            Box::pin(tiering::tasks::run(self.state.clone())),
            Box::pin(tiering::upkeep::run(self.state.clone())),
        ]
    }

    fn samples(&self) -> Vec<Sample> {
        status::samples(&self.state)
    }

    fn report(&self, condition: &mut BrokerCondition) {
        condition.tiering_problems = status::problems(&self.state);
        condition.remote_requests = status::requests(&self.state);
        condition.catalog_error = status::catalog_error(&self.state).unwrap_or_default();
        condition.store_identity_error = status::identity_error(&self.state).unwrap_or_default();
    }
}
