//! Threads for one kind of asynchronous work, so that it and the threads that serve clients cannot delay each other.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

/// A runtime that may be dropped within another. The default has no threads and runs work in the caller's task, which keeps
/// simulations deterministic.
#[derive(Default, Debug)]
pub struct SideRuntime(Option<Runtime>);

impl SideRuntime {
    /// `configure` sets the threads' name and number.
    pub fn start(configure: impl FnOnce(&mut Builder) -> &mut Builder) -> io::Result<Self> {
        Ok(Self(Some(configure(&mut Builder::new_multi_thread()).enable_all().build()?)))
    }

    /// `None` without threads.
    pub fn handle(&self) -> Option<&Handle> {
        self.0.as_ref().map(Runtime::handle)
    }

    /// Dropping the returned future cancels the work.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let Some(runtime) = self.handle() else { return work.await };
        let mut task = JoinSet::new();
        task.spawn_on(work, runtime);
        join_next(&mut task).await
    }

    /// Starts work that nobody waits for, and that may be lost as in a crash. Without threads it is always lost.
    pub fn spawn_cleanup(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = self.handle() {
            runtime.spawn(work);
        }
    }
}

impl Drop for SideRuntime {
    fn drop(&mut self) {
        // A plain drop blocks until all blocking calls have returned, and one may hang.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The result or the panic of the next task of a set that is not empty.
pub async fn join_next<T: 'static>(tasks: &mut JoinSet<T>) -> T {
    match tasks.join_next().await {
        Some(Ok(result)) => result,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task, too.
        Some(Err(_)) | None => std::future::pending().await,
    }
}
