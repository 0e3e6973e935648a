//! The console's own threads. Its requests decompress batches, filter records and write large responses, which must not
//! delay the threads that serve Kafka's and gRPC clients.

use std::io;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::task::JoinSet;
use vltava_threads::SideRuntime;

const WORKER_THREADS: usize = 2;
const BLOCKING_THREADS_MAX: usize = 16;

pub fn start(on_thread_start: fn()) -> io::Result<SideRuntime> {
    SideRuntime::start(|builder| {
        builder
            .worker_threads(WORKER_THREADS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("vltava-console")
            .on_thread_start(on_thread_start)
    })
}

/// Handles a request on the console's threads. The work is cancelled when the browser disconnects.
pub async fn hand_over(State(runtime): State<Arc<SideRuntime>>, request: Request, next: Next) -> Response {
    let mut task = JoinSet::new();
    if let Some(runtime) = runtime.handle() {
        task.spawn_on(next.run(request), runtime);
    }
    match task.join_next().await {
        Some(Ok(response)) => response,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Some(Err(_)) | None => (StatusCode::SERVICE_UNAVAILABLE, "the node is stopping\n").into_response(),
    }
}
