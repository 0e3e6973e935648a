//! Writes an object of any size with bounded memory. It appears whole or not at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use object_store::PutPayload;
use tokio::task::JoinSet;
use vltava_threads::join_next;

use super::backend::{Part, WriteMode};
use super::{LONG_TIMEOUT, RequestKind, Store, StoreError};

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
    upload_id: Option<String>,
    in_flight: JoinSet<Result<ConfirmedPart, StoreError>>,
    /// By index. The id of a part in flight is empty.
    part_ids: Vec<String>,
    progress: Arc<UploadProgress>,
}

struct ConfirmedPart {
    index: usize,
    id: String,
}

impl ObjectWriter {
    pub fn new(store: Store, name: String) -> Self {
        Self {
            progress: Arc::new(UploadProgress { store: store.clone(), bytes: AtomicU64::new(0) }),
            store,
            name,
            pending: Vec::new(),
            pending_bytes: 0,
            upload_id: None,
            in_flight: JoinSet::new(),
            part_ids: Vec::new(),
        }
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
        let store = self.store.clone();
        let name = self.name.clone();
        let upload_id = match &mut self.upload_id {
            Some(id) => id.clone(),
            none => {
                let begin =
                    store.request(RequestKind::Put, &name, |backend, request| backend.begin_upload(request));
                none.insert(begin.await?).clone()
            }
        };
        let index = self.part_ids.len();
        let bytes = self.pending_bytes;
        let part =
            Part { upload_id, index, position: (index * PART_BYTES) as u64, content: self.take_pending() };
        self.part_ids.push(String::new());
        let progress = self.progress.clone();
        self.in_flight.spawn(async move {
            let id = store.transfer(&name, bytes, |backend, request| backend.put_part(request, part)).await?;
            progress.add(bytes);
            Ok(ConfirmedPart { index, id })
        });
        Ok(())
    }

    async fn wait_for_parts(&mut self, left: usize) -> Result<(), StoreError> {
        while self.in_flight.len() > left {
            let part = join_next(&mut self.in_flight).await?;
            self.part_ids[part.index] = part.id;
        }
        Ok(())
    }

    pub async fn finish(&mut self) -> Result<(), StoreError> {
        let Some(upload_id) = self.upload_id.clone() else {
            let bytes = self.pending_bytes;
            let content = self.take_pending();
            self.store.put_as(&self.name, content, WriteMode::Overwrite).await?;
            self.progress.add(bytes);
            return Ok(());
        };
        if self.pending_bytes > 0 {
            self.send_part().await?;
        }
        self.wait_for_parts(0).await?;
        let part_ids = self.part_ids.clone();
        self.store
            .request_within(LONG_TIMEOUT, RequestKind::Put, &self.name, |backend, request| {
                backend.complete_upload(request, upload_id, part_ids)
            })
            .await?;
        self.upload_id = None;
        Ok(())
    }

    /// Frees the parts that were sent.
    pub async fn abort(mut self) {
        self.in_flight.shutdown().await;
        self.progress.withdraw();
        if let Some(upload_id) = self.upload_id.take() {
            abort_upload(self.store.clone(), self.name.clone(), upload_id).await;
        }
    }
}

impl Drop for ObjectWriter {
    fn drop(&mut self) {
        // The task that was uploading has been cancelled.
        if let Some(upload_id) = self.upload_id.take() {
            self.store.0.runtime.spawn_cleanup(abort_upload(
                self.store.clone(),
                self.name.clone(),
                upload_id,
            ));
        }
    }
}

async fn abort_upload(store: Store, name: String, upload_id: String) {
    let abort = store
        .request(RequestKind::Delete, &name, |backend, request| backend.abort_upload(request, upload_id));
    if let Err(error) = abort.await {
        tracing::debug!(%error, "the parts of a failed upload stay in the store");
    }
}

/// One object's contribution to [`Store::uploaded_bytes`].
struct UploadProgress {
    store: Store,
    bytes: AtomicU64,
}

impl UploadProgress {
    fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.store.0.uploaded_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn withdraw(&self) {
        self.store.0.uploaded_bytes.fetch_sub(self.bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }
}
