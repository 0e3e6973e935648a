//! Sends messages in batches, and so in few HTTP/2 frames: clients close a connection that has many small
//! unread frames.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use tokio::sync::mpsc;
use tokio_stream::Stream;
use tonic::Status;

/// Messages to send together, or the error that ends the stream.
pub type Batch<T> = Result<Vec<T>, Status>;

pub struct BatchedStream<T> {
    batches: mpsc::Receiver<Batch<T>>,
    current: vec::IntoIter<T>,
}

impl<T> BatchedStream<T> {
    /// Flattens a queue of batches into a stream of messages.
    pub fn new(batches: mpsc::Receiver<Batch<T>>) -> Self {
        Self { batches, current: Vec::new().into_iter() }
    }
}

impl<T: Unpin> Stream for BatchedStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(message) = self.current.next() {
                return Poll::Ready(Some(Ok(message)));
            }
            match ready!(self.batches.poll_recv(context)) {
                Some(Ok(batch)) => self.current = batch.into_iter(),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                None => return Poll::Ready(None),
            }
        }
    }
}
