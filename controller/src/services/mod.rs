//! The gRPC services of the CONTROLLER listener. They convert messages; decisions are made elsewhere.

/// Authorises a request, has `decide/<module>` decide it, and writes its changes to the audit log.
macro_rules! decide {
    ($self:ident, $request:ident, $module:ident, $operation:ident $(, $amend:path)?) => {{
        let caller = admit(&$request, Operation::$operation)?;
        let request = $request.into_inner();
        $(let request = {
            let mut amended = request;
            $amend(&caller, &mut amended);
            amended
        };)?
        let is_audited = caller.access.is_enabled();
        let decided = $self.queue.decide(move |view| {
            let decision = decide::$module::decide(view, &request)?;
            Ok($crate::services::changes::with_changes(view, decision, is_audited))
        });
        let (response, changes) = decided.await.map_err(|error| status_of(&error))?.response;
        log_changes(&caller, stringify!($module), &changes);
        Ok(Response::new(response))
    }};
}

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod authorisation;
pub(crate) mod changes;
pub(crate) mod controller;
mod delivery_author;
pub(crate) mod describe;
pub(crate) mod diagnostics;
pub(crate) mod raft;

use tonic::Status;
use vltava_proto::status;

use crate::decide::Refusal;
use crate::queue::QueueError;

/// The status of a request that got no decision.
fn status_of(error: &QueueError) -> Status {
    status::from_detail(error.detail())
}

fn refused(refusal: &Refusal) -> Status {
    status::from_refusal(refusal.clone())
}
