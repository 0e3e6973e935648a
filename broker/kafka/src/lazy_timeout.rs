//! A timeout for operations that usually complete at once, such as reads from a buffer.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::error::Elapsed;

/// Like [`tokio::time::timeout`], but reads the clock and creates the timer only if `work` has to wait.
pub async fn lazy_timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    let mut work = pin!(work);
    if let Poll::Ready(done) = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await {
        return Ok(done);
    }
    tokio::time::timeout(limit, work).await
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_work_beyond_the_limit_times_out() {
        let limit = Duration::from_secs(2);
        assert_eq!(lazy_timeout(limit, async { 7 }).await, Ok(7));
        assert!(lazy_timeout(limit, sleep(limit / 2)).await.is_ok());
        assert!(lazy_timeout(limit, sleep(limit * 2)).await.is_err());
    }
}
