//! The client of a call that another broker may have relayed, and its permission to keep reading.

use tonic::{Request, Status};
use vltava_access::grpc::original_caller;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_model::Refusal;
use vltava_proto::status::from_refusal;

/// The client for which a broker has relayed the request, or otherwise the request's sender.
pub fn client_of<T>(request: &Request<T>) -> Result<Caller, Status> {
    original_caller(request).map_err(from_refusal)
}

/// Checks that the caller of an open stream may still read. Only a refusal goes into the audit log.
pub fn check_read(caller: &Caller, resource: &Resource<'_>) -> Result<(), Refusal> {
    if may(caller, Operation::Read, resource) { Ok(()) } else { authorise(caller, Operation::Read, resource) }
}
