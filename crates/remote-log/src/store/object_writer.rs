//! Writes an object of any size with bounded memory. It appears whole or not at all.

use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt, PutMode, PutPayload};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinSet;

use super::{RequestKind, Store, StoreError};

/// Stores want at least 5 MiB, and some want all parts but the last to be equal.
const PART_BYTES: usize = if cfg!(test) { 8 << 10 } else { 8 << 20 };
const PARTS_IN_FLIGHT: usize = 2;

pub(crate) struct ObjectWriter {
    store: Store,
    name: String,
    /// Less than a part.
    pending: Vec<Bytes>,
    pending_bytes: usize,
    /// `None` while the object is small enough for one request.
    upload: Option<Box<dyn MultipartUpload>>,
    parts: JoinSet<Result<(), StoreError>>,
}

/// The library hashes a request's content while it is polled, to sign it. That takes milliseconds, in which the worker's
/// other tasks would wait: so they move to another thread.
async fn signed_aside<F: Future>(request: F) -> F::Output {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return request.await;
    }
    let mut request = std::pin::pin!(request);
    std::future::poll_fn(|context| tokio::task::block_in_place(|| request.as_mut().poll(context))).await
}

impl ObjectWriter {
    pub fn new(store: Store, name: String) -> Self {
        Self { store, name, pending: Vec::new(), pending_bytes: 0, upload: None, parts: JoinSet::new() }
    }

    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let fitting = bytes.split_to(bytes.len().min(PART_BYTES - self.pending_bytes));
            self.pending_bytes += fitting.len();
            self.pending.push(fitting);
            if self.pending_bytes == PART_BYTES {
                self.send_part().await?;
            }
        }
        Ok(())
    }

    fn take_pending(&mut self) -> PutPayload {
        self.pending_bytes = 0;
        self.pending.drain(..).collect()
    }

    async fn send_part(&mut self) -> Result<(), StoreError> {
        self.wait_for_parts(PARTS_IN_FLIGHT - 1).await?;
        let (store, name, content) = (self.store.clone(), self.name.clone(), self.take_pending());
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(
                store
                    .request(RequestKind::Put, &name, store.0.client.put_multipart(&store.path(&name)))
                    .await?,
            ),
        };
        let bytes = content.content_length();
        let part = upload.put_part(content);
        self.parts.spawn(async move {
            store.request(RequestKind::Put, &name, signed_aside(part)).await?;
            store.count_bytes(RequestKind::Put, bytes);
            Ok(())
        });
        Ok(())
    }

    async fn wait_for_parts(&mut self, left: usize) -> Result<(), StoreError> {
        while self.parts.len() > left {
            match self.parts.join_next().await {
                Some(Ok(sent)) => sent?,
                Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down, and drops this task, too.
                Some(Err(_)) | None => std::future::pending().await,
            }
        }
        Ok(())
    }

    pub async fn finish(&mut self) -> Result<(), StoreError> {
        if self.upload.is_some() && self.pending_bytes > 0 {
            self.send_part().await?;
        }
        self.wait_for_parts(0).await?;
        let content = self.take_pending();
        match &mut self.upload {
            Some(upload) => {
                self.store.request(RequestKind::Put, &self.name, upload.complete()).await.map(drop)
            }
            None => signed_aside(self.store.put_as(&self.name, content, PutMode::Overwrite)).await,
        }
    }

    /// Frees the parts that were sent.
    pub async fn abort(mut self) {
        self.parts.shutdown().await;
        if let Some(mut upload) = self.upload
            && let Err(error) = self.store.request(RequestKind::Delete, &self.name, upload.abort()).await
        {
            tracing::debug!(%error, "the parts of a failed upload stay in the store");
        }
    }
}
