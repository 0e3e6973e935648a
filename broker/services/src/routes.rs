//! The gRPC services of a broker, and which of its listeners have them.

use std::convert::Infallible;
use std::error::Error;

use bytes::Bytes;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tonic::service::Routes;
use tower_service::Service;

/// Who may reach a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audience {
    /// Every gRPC listener has it.
    Clients,
    /// Only the listener `GRPC` has it.
    Brokers,
}

/// The services of one listener. The health service needs their names.
#[derive(Clone, Default)]
pub struct NamedRoutes {
    pub routes: Routes,
    pub names: Vec<&'static str>,
}

#[derive(Default)]
pub struct GrpcRoutes {
    /// For the listener `GRPC`.
    pub all: NamedRoutes,
    /// For the listeners that serve only clients.
    pub clients: NamedRoutes,
}

impl GrpcRoutes {
    pub fn add<S, B>(&mut self, audience: Audience, service: S)
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let clients = (audience == Audience::Clients).then_some(&mut self.clients);
        for listener in clients.into_iter().chain([&mut self.all]) {
            listener.names.push(S::NAME);
            listener.routes = std::mem::take(&mut listener.routes).add_service(service.clone());
        }
    }
}
