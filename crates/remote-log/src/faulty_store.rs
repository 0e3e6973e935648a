//! One client of a store in memory. Its requests are delayed, fail, lose their answers, or take effect long after they
//! have failed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::Store;

#[derive(Clone, Debug)]
struct FaultyStore {
    objects: Arc<InMemory>,
    rng: Arc<Mutex<StdRng>>,
}

#[derive(Debug)]
struct FaultyUpload {
    store: FaultyStore,
    path: Path,
    parts: Vec<PutPayload>,
}

fn unavailable() -> Error {
    Error::Generic { store: "faulty", source: "503 SlowDown".into() }
}

/// The faults follow from the seed, and from the order of the requests.
pub fn faulty_store(objects: Arc<InMemory>, seed: u64) -> Store {
    let rng = Arc::new(Mutex::new(StdRng::seed_from_u64(seed)));
    Store::with_client(Arc::new(FaultyStore { objects, rng }), "faulty:")
}

impl FaultyStore {
    fn rng(&self) -> MutexGuard<'_, StdRng> {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn request<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        self,
        apply: impl FnOnce(Arc<InMemory>) -> F,
    ) -> Result<T> {
        let (fate, [before, after]) = {
            let mut rng = self.rng();
            let fate = rng.random_range(0..100);
            let mut delay = || {
                if rng.random_ratio(1, 150) { rng.random_range(0..20_000) } else { rng.random_range(0..20) }
            };
            (fate, [delay(), delay()].map(Duration::from_millis))
        };
        tokio::time::sleep(before).await;
        let applied = apply(self.objects);
        match fate {
            0 => Err(unavailable()),
            1 => applied.await.and(Err(unavailable())),
            2 => {
                tokio::spawn(async move {
                    tokio::time::sleep(100 * after).await;
                    applied.await
                });
                Err(unavailable())
            }
            _ => {
                let result = applied.await;
                tokio::time::sleep(after).await;
                result
            }
        }
    }
}

impl std::fmt::Display for FaultyStore {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("faulty")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, path: &Path, content: PutPayload, options: PutOptions) -> Result<PutResult> {
        let path = path.clone();
        self.clone().request(|objects| async move { objects.put_opts(&path, content, options).await }).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.clone().request(|_| async { Ok(()) }).await?;
        Ok(Box::new(FaultyUpload { store: self.clone(), path: path.clone(), parts: Vec::new() }))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let path = path.clone();
        self.clone().request(|objects| async move { objects.get_opts(&path, options).await }).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |path: Path| {
            store.clone().request(|objects| async move { objects.delete(&path).await.map(|()| path) })
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        let listing = self.clone().request(|objects| async move { Ok(objects.list(prefix.as_ref())) });
        futures_util::stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(unavailable())
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(unavailable())
    }
}

#[async_trait]
impl MultipartUpload for FaultyUpload {
    fn put_part(&mut self, content: PutPayload) -> UploadPart {
        self.parts.push(content);
        Box::pin(self.store.clone().request(|_| async { Ok(()) }))
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let is_cut = self.store.rng().random_ratio(1, 20);
        let parts = &self.parts[..if is_cut { self.parts.len() / 2 } else { self.parts.len() }];
        let content = parts.iter().flat_map(|part| part.iter().cloned()).collect();
        self.store
            .put(&self.path, content)
            .await
            .and_then(|put| if is_cut { Err(unavailable()) } else { Ok(put) })
    }

    async fn abort(&mut self) -> Result<()> {
        self.store.clone().request(|_| async { Ok(()) }).await
    }
}
