//! Runs blocking work outside of the runtime's workers.
//!
//! The work and its result are boxed, so that tokio's tasks are compiled once and not for each caller.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{JoinError, JoinHandle};

use crate::simulator::simulator;

type Output = Box<dyn Any + Send>;
type Work = Box<dyn FnOnce() -> Output + Send>;

/// The result of offloaded work. The work continues if this is dropped.
#[derive(Debug)]
pub struct OffloadHandle<T> {
    task: JoinHandle<Output>,
    output: PhantomData<fn() -> T>,
}

impl<T: Send + 'static> OffloadHandle<T> {
    fn start(spawn: fn(Work) -> JoinHandle<Output>, work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self { task: spawn(Box::new(|| Box::new(work()))), output: PhantomData }
    }

    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

impl<T: 'static> Future for OffloadHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.task)
            .poll(context)
            .map_ok(|output| *output.downcast().expect("the work returns a `T`"))
    }
}

/// Runs work that waits for a disk. Under simulation it is an ordinary task, because a simulated disk does
/// not block.
pub fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> OffloadHandle<T> {
    OffloadHandle::start(spawn_disk_work, work)
}

/// Runs work that waits for other threads or tasks; under simulation on a thread of its own.
pub fn offload_waiting<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> OffloadHandle<T> {
    OffloadHandle::start(spawn_waiting_work, work)
}

/// The result of a task or of offloaded work, or its panic.
pub async fn joined<T>(work: impl Future<Output = Result<T, JoinError>>) -> T {
    match work.await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task, too.
        Err(_) => std::future::pending().await,
    }
}

fn spawn_disk_work(work: Work) -> JoinHandle<Output> {
    match simulator() {
        None => tokio::task::spawn_blocking(work),
        Some(_) => tokio::spawn(async move { work() }),
    }
}

fn spawn_waiting_work(work: Work) -> JoinHandle<Output> {
    if simulator().is_none() {
        return tokio::task::spawn_blocking(work);
    }
    let (done, finished) = tokio::sync::oneshot::channel();
    let spawned = crate::spawn("offloaded", move || {
        // The caller may be gone.
        let _ = done.send(work());
    });
    tokio::spawn(async move {
        spawned.expect("a simulator has room for threads");
        finished.await.expect("the work does not panic")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_runs_outside_the_runtime() {
        let here = std::thread::current().id();
        let elsewhere = || std::thread::current().id();
        assert_ne!(offload(elsewhere).await.unwrap(), here);
        assert_ne!(offload_waiting(elsewhere).await.unwrap(), here);
        assert!(offload(|| panic!("expected")).await.unwrap_err().is_panic());
    }
}
