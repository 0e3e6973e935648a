//! How a feature takes part in a broker. The listeners know features only through this trait, so a change to a feature
//! does not recompile them.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use vltava_broker_core::requests::Caller;
use vltava_model::Refusal;
use vltava_node::metrics::Sample;
use vltava_proto::v1::{BrokerCondition, NewTopic};

use crate::routes::GrpcRoutes;

/// A future is compiled in the crate that polls it. Boxed ones stay in the feature's crate.
pub trait BrokerFeature: Send + Sync {
    fn add_services(&self, routes: &mut GrpcRoutes);

    /// The tasks that run for as long as the broker does.
    fn tasks(&self) -> Vec<BoxFuture<'static, ()>> {
        Vec::new()
    }

    fn samples(&self) -> Vec<Sample> {
        Vec::new()
    }

    /// Fills in the feature's part of what `cluster health` reads from this broker.
    fn report(&self, _condition: &mut BrokerCondition) {}

    /// Removes the topics that a client must not auto-create, because the feature will create them.
    fn remove_reserved(&self, _topics: &mut Vec<NewTopic>) {}

    /// Answers Vltava's own Kafka API, `VltavaExport`, if it belongs to this feature.
    fn export<'a>(
        &'a self,
        _caller: &'a Caller,
        _body: Bytes,
    ) -> Option<BoxFuture<'a, Result<Bytes, Refusal>>> {
        None
    }
}
