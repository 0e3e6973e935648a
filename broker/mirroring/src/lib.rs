//! Mirrors of other clusters.
//!
//! | module | contents |
//! |---|---|
//! | `mirror` | copies mirrored partitions from their sources |
//! | `mirror_control` | a mirror's topics, configs, groups, status and cutover |

mod mirror;
mod mirror_control;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use vltava_broker_core::channel::MAX_MESSAGE_BYTES;
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::feature::BrokerFeature;
use vltava_broker_services::routes::{Audience, GrpcRoutes};
use vltava_broker_services::services::Services;
use vltava_model::Refusal;
use vltava_node::metrics::Sample;
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::v1::mirror_admin_server::MirrorAdminServer;
use vltava_proto::v1::mirror_peer_server::MirrorPeerServer;
use vltava_proto::v1::{BrokerCondition, NewTopic};

use self::mirror::Mirrors;
use self::mirror_control::service::MirrorService;
use self::mirror_control::view::TopicFilter;
use self::mirror_control::{MirrorControl, export, local_status, rounds};

pub struct MirroringFeature {
    state: Arc<BrokerState>,
    mirrors: Arc<Mirrors>,
    control: Arc<MirrorControl>,
}

impl MirroringFeature {
    pub fn new(services: &Services) -> Self {
        let Services { state, groups, transactions, schedules, .. } = services.clone();
        let mirrors = Arc::new(Mirrors::new(state.clone()));
        let control = Arc::new(MirrorControl::new(groups, transactions, schedules, mirrors.clone()));
        Self { state, mirrors, control }
    }
}

impl BrokerFeature for MirroringFeature {
    fn add_services(&self, routes: &mut GrpcRoutes) {
        let admin = MirrorAdminServer::new(MirrorService(self.control.clone()))
            .max_decoding_message_size(ADMIN_REQUEST_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let peer = MirrorPeerServer::new(MirrorService(self.control.clone()))
            .max_decoding_message_size(ADMIN_REQUEST_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        routes.add(Audience::Clients, admin);
        routes.add(Audience::Brokers, peer);
    }

    fn tasks(&self) -> Vec<BoxFuture<'static, ()>> {
        vec![Box::pin(rounds::run(self.control.clone())), Box::pin(mirror::run(self.mirrors.clone()))]
    }

    fn samples(&self) -> Vec<Sample> {
        local_status::samples(&self.control).into_iter().chain(mirror::samples(&self.mirrors)).collect()
    }

    fn report(&self, condition: &mut BrokerCondition) {
        condition.mirror_problems = local_status::all_problems(&self.control);
        condition.read_only_partitions = local_status::read_only_partitions(&self.state.image());
    }

    fn remove_reserved(&self, topics: &mut Vec<NewTopic>) {
        if !topics.is_empty() {
            let mirrors = TopicFilter::reserved(&self.state.image());
            topics.retain(|topic| !mirrors.iter().any(|mirror| mirror.matches(&topic.name)));
        }
    }

    fn export<'a>(
        &'a self,
        caller: &'a Caller,
        body: Bytes,
    ) -> Option<BoxFuture<'a, Result<Bytes, Refusal>>> {
        Some(Box::pin(export::export(&self.control, caller, body)))
    }
}
