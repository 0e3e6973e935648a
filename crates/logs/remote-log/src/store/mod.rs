//! The requests to an object store. Each runs on the store's own threads, has a timeout, and is counted. Names are relative
//! to the store's prefix.

mod backend;
mod bucket;
mod buffered_uploads;
mod counters;
mod directory;
mod environment;
mod error;
mod object_writer;
mod reserve;
mod runtime;
#[cfg(test)]
mod tests;
mod transfer;
mod upload_window;
mod watchdog;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::PutPayload;
use vltava_model::store_url::{StoreService, StoreUrl};

use self::backend::{Backend, Request, Response, WriteMode};
use self::counters::Counters;
pub use self::counters::{RequestCounts, RequestKind};
use self::directory::Directory;
use self::error::RequestError;
pub use self::error::StoreError;
pub(crate) use self::object_writer::ObjectWriter;
use self::upload_window::UploadWindow;
use self::watchdog::Watchdog;

/// How long a request to a bucket may make no progress.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(30);
/// For directories, where a retry does not get a new connection, and for long requests that cannot report progress.
const LONG_TIMEOUT: Duration = Duration::from_secs(90);
/// Objects in a directory hold records and password hashes. The umask decides what the group may do.
const FILE_MODE: u32 = 0o660;
/// What S3 deletes by one request.
const DELETED_AT_ONCE: usize = 1_000;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    backend: Arc<dyn Backend>,
    url: String,
    runtime: vltava_threads::SideRuntime,
    timeout: Duration,
    window: UploadWindow,
    /// Mistakes in the environment. They are appended to errors, which they may explain.
    warnings: Vec<String>,
    counters: Counters,
    uploaded_bytes: AtomicU64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectInfo {
    /// Within the folder that was listed.
    pub name: String,
    /// By the store's clock, in milliseconds since 1970.
    pub written_ms: i64,
    pub bytes: u64,
}

impl Shared {
    fn new(backend: impl Backend + 'static, url: String) -> Self {
        Self {
            backend: Arc::new(backend),
            url,
            runtime: vltava_threads::SideRuntime::default(),
            timeout: LONG_TIMEOUT,
            window: UploadWindow::new(),
            warnings: Vec::new(),
            counters: Counters::default(),
            uploaded_bytes: AtomicU64::new(0),
        }
    }
}

impl Store {
    /// Starts the store's threads. Sends no request.
    pub fn open(url: &StoreUrl) -> Result<Self, StoreError> {
        let failed = |cause: &dyn std::error::Error| StoreError::Failed {
            verb: "be opened at",
            object: url.to_string(),
            cause: error::describe(cause),
        };
        let mut shared = match url {
            StoreUrl::Directory(path) => Shared::new(Directory::new(path), url.to_string()),
            StoreUrl::Bucket { service, bucket, prefix } => {
                let bucket =
                    environment::open_bucket(service, bucket, prefix).map_err(|error| failed(&error))?;
                let mut shared = Shared::new(bucket, url.to_string());
                if environment::configured_timeout(service).is_none() {
                    shared.timeout = BUCKET_TIMEOUT;
                }
                if *service == StoreService::S3 {
                    shared.warnings =
                        environment::ignored_aws_variables(|name| std::env::var_os(name).is_some());
                }
                shared
            }
        };
        for warning in &shared.warnings {
            tracing::warn!("{warning}");
        }
        shared.runtime = runtime::start().map_err(|error| failed(&error))?;
        Ok(Self(Arc::new(shared)))
    }

    /// For tests.
    pub fn in_memory(objects: Arc<object_store::memory::InMemory>) -> Self {
        Self::with_client(objects, "memory:")
    }

    /// A store without threads of its own. `url` names it in errors.
    pub(crate) fn with_client(client: Arc<dyn object_store::ObjectStore>, url: &str) -> Self {
        let uploads = Arc::new(buffered_uploads::BufferedUploads::new(client.clone()));
        let bucket = bucket::Bucket::new(client, uploads, object_store::path::Path::default());
        Self(Arc::new(Shared::new(bucket, url.to_owned())))
    }

    pub fn url(&self) -> &str {
        &self.0.url
    }

    pub fn counts(&self, kind: RequestKind) -> RequestCounts {
        self.0.counters.of(kind)
    }

    /// The bytes of segments that the store has confirmed, excluding aborted uploads.
    pub fn uploaded_bytes(&self) -> u64 {
        self.0.uploaded_bytes.load(Ordering::Relaxed)
    }

    pub fn address(&self, name: &str) -> String {
        format!("{}/{name}", self.0.url)
    }

    pub fn damaged(&self, name: &str, reason: &'static str) -> StoreError {
        StoreError::Damaged { object: self.address(name), reason }
    }

    /// Runs work on the store's threads, where it delays no client. Dropping the returned future cancels it.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.0.runtime.run(Box::pin(work)).await
    }

    async fn request<T: Send + 'static>(
        &self,
        kind: RequestKind,
        name: &str,
        send: impl FnOnce(&dyn Backend, Request) -> Response<'_, T> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.request_within(self.0.timeout, kind, name, send).await
    }

    async fn request_within<T: Send + 'static>(
        &self,
        timeout: Duration,
        kind: RequestKind,
        name: &str,
        send: impl FnOnce(&dyn Backend, Request) -> Response<'_, T> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.count_request(kind);
        self.send(name, timeout, send).await.map_err(|error| self.report(kind, name, error))
    }

    fn send<T: Send + 'static>(
        &self,
        name: &str,
        timeout: Duration,
        send: impl FnOnce(&dyn Backend, Request) -> Response<'_, T> + Send + 'static,
    ) -> Response<'_, T> {
        let backend = self.0.backend.clone();
        let name = name.to_owned();
        let request: Response<'static, T> = Box::pin(async move {
            let watchdog = Watchdog::start();
            let response = send(&*backend, Request { name, watchdog: watchdog.clone() });
            watchdog.watch(timeout, response).await
        });
        Box::pin(self.0.runtime.run(request))
    }

    /// Counts an error, and adds the object's address to it.
    fn report(&self, kind: RequestKind, name: &str, error: RequestError) -> StoreError {
        let object = self.address(name);
        let cause = [&[error.to_string()], &self.0.warnings[..]].concat().join("; ");
        let error = match error {
            RequestError::Exists => return StoreError::Exists(object),
            // For other requests it is the bucket or the upload that is missing.
            RequestError::NotFound(_) if kind == RequestKind::Get => StoreError::Missing(object),
            RequestError::Denied(_) => StoreError::Denied { object, cause },
            _ => StoreError::Failed { verb: kind.name(), object, cause },
        };
        self.0.counters.add(kind, RequestCounts { errors: 1, ..RequestCounts::default() });
        error
    }

    fn count_request(&self, kind: RequestKind) {
        self.0.counters.add(kind, RequestCounts { requests: 1, ..RequestCounts::default() });
    }

    fn count_bytes(&self, kind: RequestKind, bytes: usize) {
        self.0.counters.add(kind, RequestCounts { bytes: bytes as u64, ..RequestCounts::default() });
    }

    /// A whole object. One with more than `bytes_max` counts as damaged.
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let bytes =
            self.request(RequestKind::Get, name, move |backend, request| backend.get(request, bytes_max));
        let bytes = bytes.await?.ok_or_else(|| self.damaged(name, "it is too large"))?;
        self.count_bytes(RequestKind::Get, bytes.len());
        Ok(bytes)
    }

    /// Fewer bytes if the object ends within the range. One that ends before it counts as damaged.
    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let bytes =
            self.request(RequestKind::Get, name, |backend, request| backend.get_range(request, range));
        let bytes = bytes.await?.ok_or_else(|| self.damaged(name, "it is too short"))?;
        self.count_bytes(RequestKind::Get, bytes.len());
        Ok(bytes)
    }

    pub async fn put(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        self.put_as(name, content.into(), WriteMode::Overwrite).await
    }

    /// Fails with [`StoreError::Exists`], also if a request whose response was lost has been retried.
    pub async fn create(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        self.put_as(name, content.into(), WriteMode::Create).await
    }

    async fn put_as(&self, name: &str, content: PutPayload, mode: WriteMode) -> Result<(), StoreError> {
        let bytes = content.content_length();
        if bytes >= transfer::LARGE_BYTES {
            return self
                .transfer(name, bytes, move |backend, request| backend.put(request, content, mode))
                .await;
        }
        self.request(RequestKind::Put, name, move |backend, request| backend.put(request, content, mode))
            .await?;
        self.count_bytes(RequestKind::Put, bytes);
        Ok(())
    }

    /// All objects in and below a folder, in no order.
    pub async fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, StoreError> {
        self.request(RequestKind::List, folder, |backend, request| backend.list(request, None)).await
    }

    /// Those whose names within the folder sort after `name`.
    pub(crate) async fn list_after(&self, folder: &str, name: &str) -> Result<Vec<ObjectInfo>, StoreError> {
        let after = Some(name.to_owned());
        self.request(RequestKind::List, folder, |backend, request| backend.list(request, after)).await
    }

    /// The names of the folders in a folder, in no order.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.request_within(LONG_TIMEOUT, RequestKind::List, folder, |backend, request| {
            backend.folders(request)
        })
        .await
    }

    /// Objects that are missing count as deleted.
    pub async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for chunk in names.chunks(DELETED_AT_ONCE) {
            let names = chunk.to_vec();
            self.request(RequestKind::Delete, &chunk[0], |backend, request| backend.delete(request, names))
                .await?;
        }
        Ok(())
    }

    /// Deletes everything in and below a folder.
    pub async fn delete_folder(&self, folder: &str) -> Result<(), StoreError> {
        let names: Vec<_> =
            self.list(folder).await?.iter().map(|it| format!("{folder}/{}", it.name)).collect();
        self.delete(&names).await?;
        let result = self.send(folder, LONG_TIMEOUT, |backend, request| backend.remove_folder(request));
        result.await.map_err(|error| self.report(RequestKind::Delete, folder, error))
    }

    /// In a directory, deletes the files that killed uploads have left in a folder, which listings do not show. A bucket
    /// needs a lifecycle rule for that.
    pub(crate) async fn delete_unfinished(&self, folder: &str, before_ms: i64) -> Result<(), StoreError> {
        let result = self.send(folder, LONG_TIMEOUT, move |backend, request| {
            backend.delete_unfinished(request, before_ms)
        });
        result.await.map_err(|error| self.report(RequestKind::Delete, folder, error))
    }

    /// Fails if the store is a directory that does not exist.
    pub async fn check_exists(&self) -> Result<(), StoreError> {
        let result = self.send("", LONG_TIMEOUT, |backend, request| backend.check_root(request));
        result.await.map_err(|error| self.report(RequestKind::List, "", error))
    }

    /// Checks that the store refuses to create an object twice, on which the manifests rely. The object stays.
    pub async fn check_conditions(&self, name: &str) -> Result<(), StoreError> {
        self.check_exists().await?;
        for _ in 0..2 {
            match self.create(name, Bytes::from_static(b"Shows whether conditional writes work.\n")).await {
                Err(StoreError::Exists(_)) => return Ok(()),
                created => created?,
            }
        }
        Err(StoreError::IgnoresConditions(self.0.url.clone()))
    }
}
