//! The requests to an object store. Each has a deadline and is counted. Names are relative to the store's prefix.

mod client;
mod counters;
mod error;
mod object_writer;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use vltava_model::store_url::StoreUrl;

use self::counters::Counters;
pub use self::counters::{RequestCounts, RequestKind};
pub use self::error::StoreError;
pub(crate) use self::object_writer::ObjectWriter;

/// Above the library's own limit for two attempts. A shared directory has none.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// What S3 deletes by one request.
const DELETED_AT_ONCE: usize = 1_000;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    client: Arc<dyn ObjectStore>,
    prefix: ObjectPath,
    url: String,
    directory: Option<PathBuf>,
    counters: Counters,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectInfo {
    /// Within the folder that was listed.
    pub name: String,
    /// By the store's clock, in milliseconds since 1970.
    pub written_ms: i64,
    pub bytes: u64,
}

impl Store {
    /// Sends no request.
    pub fn open(url: &StoreUrl) -> Result<Self, StoreError> {
        let failed = |cause| StoreError::Failed {
            verb: "be opened at",
            object: url.to_string(),
            cause: error::describe(&cause),
        };
        let (client, prefix) = client::build(url).map_err(failed)?;
        let directory = match url {
            StoreUrl::Directory(path) => Some(path.clone()),
            StoreUrl::Bucket { .. } => None,
        };
        Ok(Self(Arc::new(Shared {
            client,
            prefix,
            url: url.to_string(),
            directory,
            counters: Counters::default(),
        })))
    }

    /// For tests.
    #[cfg(any(test, feature = "faulty-store"))]
    pub fn in_memory(objects: Arc<object_store::memory::InMemory>) -> Self {
        Self::with_client(objects, "memory:")
    }

    /// `url` names it in errors.
    #[cfg(any(test, feature = "faulty-store"))]
    pub(crate) fn with_client(client: Arc<dyn ObjectStore>, url: &str) -> Self {
        let (prefix, counters) = Default::default();
        Self(Arc::new(Shared { client, prefix, url: url.to_owned(), directory: None, counters }))
    }

    pub fn url(&self) -> &str {
        &self.0.url
    }

    pub fn counts(&self, kind: RequestKind) -> RequestCounts {
        self.0.counters.of(kind)
    }

    pub fn address(&self, name: &str) -> String {
        format!("{}/{name}", self.0.url)
    }

    pub fn damaged(&self, name: &str, reason: &'static str) -> StoreError {
        StoreError::Damaged { object: self.address(name), reason }
    }

    fn path(&self, name: &str) -> ObjectPath {
        self.0.prefix.parts().chain(ObjectPath::from(name).parts()).collect()
    }

    async fn request<T>(
        &self,
        kind: RequestKind,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        self.0.counters.add(kind, RequestCounts { requests: 1, ..RequestCounts::default() });
        self.with_deadline(kind, name, request).await
    }

    async fn with_deadline<T>(
        &self,
        kind: RequestKind,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        use object_store::Error;
        let failed = |cause| StoreError::Failed { verb: kind.name(), object: self.address(name), cause };
        let error = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(Error::AlreadyExists { .. })) => return Err(StoreError::Exists(self.address(name))),
            // For other requests it is the bucket that is missing.
            Ok(Err(Error::NotFound { .. })) if kind == RequestKind::Get => {
                StoreError::Missing(self.address(name))
            }
            Ok(Err(cause @ (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }))) => {
                StoreError::Denied { object: self.address(name), cause: error::describe(&cause) }
            }
            Ok(Err(cause)) => failed(error::describe(&cause)),
            Err(_) => failed(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs())),
        };
        self.0.counters.add(kind, RequestCounts { errors: 1, ..RequestCounts::default() });
        Err(error)
    }

    fn count_bytes(&self, kind: RequestKind, bytes: usize) {
        self.0.counters.add(kind, RequestCounts { bytes: bytes as u64, ..RequestCounts::default() });
    }

    /// A whole object. One with more than `bytes_max` counts as damaged.
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let read = async {
            let object = self.0.client.get(&self.path(name)).await?;
            if object.meta.size > bytes_max { Ok(None) } else { object.bytes().await.map(Some) }
        };
        let bytes = self.request(RequestKind::Get, name, read).await?;
        let bytes = bytes.ok_or_else(|| self.damaged(name, "it is too large"))?;
        self.count_bytes(RequestKind::Get, bytes.len());
        Ok(bytes)
    }

    /// Fewer bytes if the object ends within the range. One that ends before it counts as damaged.
    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let (client, path) = (&self.0.client, self.path(name));
        let read = async {
            match client.get_range(&path, range.clone()).await {
                // The library has no error of its own for that.
                Err(error @ object_store::Error::Generic { .. }) => match client.head(&path).await {
                    Ok(object) if object.size <= range.start => Ok(None),
                    _ => Err(error),
                },
                read => read.map(Some),
            }
        };
        let bytes = self.request(RequestKind::Get, name, read).await?;
        let bytes = bytes.ok_or_else(|| self.damaged(name, "it is too short"))?;
        self.count_bytes(RequestKind::Get, bytes.len());
        Ok(bytes)
    }

    pub async fn put(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        self.put_as(name, content.into(), PutMode::Overwrite).await
    }

    /// Fails with [`StoreError::Exists`], also if the library has repeated a request whose answer was lost.
    pub async fn create(&self, name: &str, content: Bytes) -> Result<(), StoreError> {
        self.put_as(name, content.into(), PutMode::Create).await
    }

    async fn put_as(&self, name: &str, content: PutPayload, mode: PutMode) -> Result<(), StoreError> {
        let bytes = content.content_length();
        self.request(RequestKind::Put, name, self.0.client.put_opts(&self.path(name), content, mode.into()))
            .await?;
        self.count_bytes(RequestKind::Put, bytes);
        Ok(())
    }

    /// All objects in and below a folder, in no order.
    pub async fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, StoreError> {
        self.read_listing(folder, self.0.client.list(Some(&self.path(folder)))).await
    }

    /// Those whose names within the folder sort after `name`.
    pub(crate) async fn list_after(&self, folder: &str, name: &str) -> Result<Vec<ObjectInfo>, StoreError> {
        let after = self.path(&format!("{folder}/{name}"));
        self.read_listing(folder, self.0.client.list_with_offset(Some(&self.path(folder)), &after)).await
    }

    async fn read_listing(
        &self,
        folder: &str,
        mut listing: BoxStream<'static, object_store::Result<ObjectMeta>>,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        let path = self.path(folder);
        let mut objects = Vec::new();
        let mut next = self.request(RequestKind::List, folder, listing.try_next()).await?;
        while let Some(object) = next {
            let name: ObjectPath = object.location.prefix_match(&path).into_iter().flatten().collect();
            objects.push(ObjectInfo {
                name: name.to_string(),
                written_ms: object.last_modified.timestamp_millis(),
                bytes: object.size,
            });
            next = self.with_deadline(RequestKind::List, folder, listing.try_next()).await?;
        }
        Ok(objects)
    }

    /// The names of the folders in a folder, in no order.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let path = self.path(folder);
        let listed =
            self.request(RequestKind::List, folder, self.0.client.list_with_delimiter(Some(&path))).await?;
        Ok(listed.common_prefixes.iter().filter_map(|it| it.filename().map(str::to_owned)).collect())
    }

    /// Objects that are missing count as deleted.
    pub async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for names in names.chunks(DELETED_AT_ONCE) {
            let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
            let mut results = self.0.client.delete_stream(futures_util::stream::iter(paths).boxed());
            let all = async {
                while let Some(result) = results.next().await {
                    match result {
                        Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(())
            };
            self.request(RequestKind::Delete, &names[0], all).await?;
        }
        Ok(())
    }

    /// Deletes everything in and below a folder.
    pub async fn delete_folder(&self, folder: &str) -> Result<(), StoreError> {
        let names: Vec<_> =
            self.list(folder).await?.iter().map(|it| format!("{folder}/{}", it.name)).collect();
        self.delete(&names).await?;
        self.on_directory(RequestKind::Delete, folder, |path| ignore_missing(std::fs::remove_dir_all(path)))
            .await
    }

    /// In a directory, deletes the files that killed uploads have left in a folder, which listings do not show. A bucket
    /// needs a lifecycle rule for that.
    pub(crate) async fn delete_unfinished(&self, folder: &str, before_ms: i64) -> Result<(), StoreError> {
        let before = SystemTime::UNIX_EPOCH + Duration::from_millis(before_ms.max(0).cast_unsigned());
        let delete = move |path| {
            for entry in std::fs::read_dir(path)? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().contains('#') && entry.metadata()?.modified()? < before
                {
                    std::fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        self.on_directory(RequestKind::Delete, folder, move |path| ignore_missing(delete(path))).await
    }

    /// Does nothing in a bucket.
    async fn on_directory(
        &self,
        kind: RequestKind,
        folder: &str,
        work: impl FnOnce(PathBuf) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), StoreError> {
        let Some(path) = self.0.directory.as_ref().map(|root| root.join(folder)) else { return Ok(()) };
        let done = async {
            let done = vltava_threads::offload_waiting(move || work(path)).await?;
            done.map_err(|source| object_store::Error::Generic { store: "directory", source: source.into() })
        };
        self.with_deadline(kind, folder, done).await
    }

    /// Fails if the store is a directory that does not exist. It would list as empty and be created by the first write,
    /// though it may only be waiting to be mounted.
    pub async fn check_exists(&self) -> Result<(), StoreError> {
        self.on_directory(RequestKind::List, "", |path| std::fs::read_dir(path).map(drop)).await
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

fn ignore_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    result.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
