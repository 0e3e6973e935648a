//! A broker's part in the schema registry. Every broker applies `_schemas` to its own copy, and the topic's leader
//! is the only writer.
//!
//! | module | contents |
//! |---|---|
//! | `feature`, `service` | what the registry adds to a broker; its gRPC services |
//! | `reader` | keeps this broker's copy up to date |
//! | `store` | what the REST API reads from and writes to; forwards writes to the leader |
//! | `writer` | runs one change at a time on the leader |
//! | `decide` | the writer's decisions, without I/O |
//! | `topic` | creation, ownership and configs of the topic |
//! | [`id_reservation`] | prevents the reuse of ids after the topic has lost records |
//! | `external` | detects another registry that writes to the topic |
//! | [`snapshots`] | export and import for backups |
//! | [`status`] | metrics, and the warning for `cluster health` |

mod decide;
mod external;
mod feature;
pub mod id_reservation;
mod reader;
mod service;
pub mod snapshots;
pub mod status;
mod store;
mod topic;
mod writer;

use std::sync::{Arc, Mutex, OnceLock};

use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc};
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{CallSchemaRegistryRequest, CallSchemaRegistryResponse};
use vltava_registry::Planner;

pub use self::feature::RegistryFeature;
use self::status::RegistryStatus;
pub use self::store::TopicStore;
use self::writer::{Job, Writer};

/// Further writes wait for a place until their timeout.
const WRITE_QUEUE: usize = 64;

pub type RestHandler = Box<
    dyn Fn(Caller, CallSchemaRegistryRequest) -> BoxFuture<'static, CallSchemaRegistryResponse> + Send + Sync,
>;

/// The parts that know HTTP and schema formats. The node supplies them, so that the broker depends on neither.
pub struct RegistryApi {
    pub planner: Box<dyn Planner>,
    pub handler: RestHandler,
}

vltava_model::send_and_sync! {
    pub struct SchemaRegistry {
        pub state: Arc<BrokerState>,
        pub store: Arc<TopicStore>,
        pub status: Arc<RegistryStatus>,
        /// A snapshot takes as much memory as the registry, so only few are transferred at once.
        pub transfers: Arc<Semaphore>,
        api: OnceLock<RegistryApi>,
        /// Taken by [`Self::run`].
        jobs: Mutex<Option<mpsc::Receiver<Job>>>,
    }
}

impl SchemaRegistry {
    pub fn new(state: Arc<BrokerState>) -> Self {
        let (sender, jobs) = mpsc::channel(WRITE_QUEUE);
        Self {
            store: Arc::new(TopicStore::new(state.clone(), sender)),
            state,
            status: Arc::default(),
            transfers: Arc::new(Semaphore::new(2)),
            api: OnceLock::new(),
            jobs: Mutex::new(Some(jobs)),
        }
    }

    pub fn install(&self, api: RegistryApi) {
        self.api.get_or_init(|| api);
    }

    /// Runs for as long as the broker does.
    pub async fn run(self: Arc<Self>) {
        let jobs = self.jobs.locked().take();
        let jobs = jobs.expect("a broker runs its registry once");
        tokio::join!(
            reader::run(&self.state, &self.status),
            Writer::new(&self).run(jobs),
            self.store.maintain_topic(),
            topic::SCHEMAS.keep_replicated(self.state.clone()),
        );
    }

    /// Runs a call of the REST API for a gRPC client.
    pub async fn call(
        &self,
        caller: &Caller,
        request: CallSchemaRegistryRequest,
    ) -> Result<CallSchemaRegistryResponse, Refusal> {
        if !self.state.image().has_schema_registry() {
            let message = "this cluster has no schema registry: add \"SCHEMA_REGISTRY://HOST:8081\" to `listeners` in a \
                           broker's config file, and restart it";
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
        }
        let response = (self.api()?.handler)(caller.clone(), request);
        Ok(response.await)
    }

    fn api(&self) -> Result<&RegistryApi, Refusal> {
        self.api
            .get()
            .ok_or_else(|| Refusal::new(ErrorCode::BrokerNotAvailable, "the schema registry is starting"))
    }
}
