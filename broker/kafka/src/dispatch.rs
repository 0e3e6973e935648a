//! Calls the handler of a request's API.

use vltava_kafka::Request;
use vltava_model::{ErrorCode, Refusal};

use super::apis::{unsupported_request, with_apis};
use super::context::{Context, PendingReply, Reply};
use super::groups::{
    admin, commits, consumers, members, offsets as group_offsets, streams_describe, streams_heartbeat,
};
use super::throttle::timed;
use super::transactions::{admin as transactions, producers};
use super::{
    acls, authentication, cluster, configs, delegation_tokens, feature_updates, fetch, log_dir_moves,
    metadata, mirror_export, offsets, quorum, quotas, reassignments, replicas, share, telemetry, topics,
    users, versions,
};

/// Runs a handler when it is the request's turn, and encodes its response.
macro_rules! respond {
    ($context:ident, $request:ident, $handler:path) => {
        Box::pin(async move {
            let (mut body, spent) = timed($handler(&$context, $request)).await;
            $context.record_request_time(spent);
            $context.reply(&mut body)
        })
    };
}

macro_rules! dispatch {
    ($($api:ident => $handler:path,)*) => {
        /// Starts a request other than Produce. Its handler runs once the responses before it have been
        /// written.
        #[deny(unreachable_patterns)]
        pub fn begin(context: Context, request: Request) -> PendingReply {
            match request {
                // Only advertised versions are decoded, and Produce has its own path.
                Request::Produce(_) | unsupported_request!() => Box::pin(async move {
                    let message = format!("{} has no handler", context.key.name());
                    Reply::Close(Refusal::new(ErrorCode::UnsupportedVersion, message))
                }),
                $(Request::$api(request) => respond!(context, request, $handler),)*
            }
        }
    };
}

with_apis!(dispatch);
