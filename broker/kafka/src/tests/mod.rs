//! Tests of the Kafka listener as a whole: authorisation of each API, quotas, error codes, and connection
//! setup.

/// A message with these fields, and defaults for the others.
macro_rules! message {
    ($module:ident::$name:ident { $($field:ident: $value:expr),* $(,)? }) => {
        vltava_kafka::messages::$module::$name { $($field: $value,)* ..Default::default() }
    };
}

mod authentication;
mod authorisation;
mod broker;
mod disabled_features;
mod error_codes;
mod errors;
mod heartbeat_interval;
mod incremental_fetch;
mod loggers;
mod quotas;
mod shutdown;
mod streamed_fetch;
mod validation;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use vltava_access::{Access, AccessSettings};
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::groups::requests::ask;
use vltava_broker_services::feature::BrokerFeature;
use vltava_broker_services::routes::GrpcRoutes;
use vltava_broker_services::services::Services;
use vltava_broker_testing as testing;
use vltava_coordinator::GroupId;
use vltava_metadata::{Image, record};
use vltava_model::Refusal;
use vltava_model::access::{Acl, QuotaEntity, QuotaKey, ScramMechanism};
use vltava_model::{ClusterId, Level};
use vltava_proto::v1::MetadataRecord;
use vltava_security::acls;
use vltava_security::sasl::scram;
use vltava_storage::MemoryStorage;

use crate::server::KafkaServer;

/// With an authorizer.
fn settings() -> AccessSettings {
    let acls = acls::AuthorizerSettings { enabled: true, ..acls::AuthorizerSettings::default() };
    AccessSettings { acls, ..AccessSettings::default() }
}

/// A user's SCRAM credential.
fn user(name: &str, password: &str) -> MetadataRecord {
    let salt = b"salt"[..].into();
    let credential = scram::credential(ScramMechanism::Sha256, password, salt, scram::ITERATIONS);
    record::scram(name, &credential.expect("it is acceptable"))
}

fn quota(user: &str, key: QuotaKey, limit: f64) -> MetadataRecord {
    let entity = QuotaEntity::Client { user: Some(Some(user.into())), client_id: None };
    record::quota(&entity, key, Some(limit))
}

/// Applies access records to `access`, without a broker.
fn follow(access: &Access, records: impl IntoIterator<Item = MetadataRecord>) {
    let first = [record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST)];
    let records: Vec<_> = first.into_iter().chain(records).collect();
    let empty = Image::empty();
    let image = empty.replayed(empty.offset(), &records).expect("the records are valid");
    access.apply_metadata(image.access());
}

/// The state of a broker that uses `access`.
fn state_with(
    access: &Arc<Access>,
    change: impl FnOnce(&mut vltava_broker_core::options::BrokerOptions),
) -> Arc<BrokerState> {
    let storage = MemoryStorage::new();
    let directories = Arc::new(testing::open(&storage));
    directories.replay_done();
    let mut options = testing::options(&storage);
    options.listener_access.access = access.clone();
    change(&mut options);
    Arc::new(BrokerState::new(options, directories).expect("its directories are new"))
}

fn server(state: Arc<BrokerState>) -> Arc<KafkaServer> {
    let services = Services::new(state);
    let exporter: Box<dyn BrokerFeature> = Box::new(GroupExporter(services.groups.clone()));
    Arc::new(KafkaServer::new(Services { features: Arc::new([exporter]), ..services }))
}

/// Stands in for mirroring. It takes the body of an export request as the id of a group, and asks its coordinator.
struct GroupExporter(Arc<GroupCoordinators>);

impl BrokerFeature for GroupExporter {
    fn add_services(&self, _: &mut GrpcRoutes) {}

    fn export<'a>(
        &'a self,
        caller: &'a Caller,
        body: Bytes,
    ) -> Option<BoxFuture<'a, Result<Bytes, Refusal>>> {
        let group = GroupId::from(str::from_utf8(&body).unwrap());
        Some(Box::pin(async move { ask(&self.0, caller, Operation::Describe, &group, |_| body).await }))
    }
}
