//! Numbered objects with all that is saved of a cluster besides records. Each begins with a summary, which can be read
//! without the rest. The rest is opaque here.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vltava_model::ClusterId;

use crate::checked_json::{self, FORMAT, FormatError, MALFORMED};
use crate::layout;
use crate::store::{Store, StoreError};

/// Some twenty million positions of groups.
const OBJECT_BYTES_MAX: u64 = 1 << 30;
/// Only a summary that names hundreds of topics is longer.
const USUAL_SUMMARY_BYTES: u64 = 16 << 10;
/// Each failure means that another writer has succeeded.
const ATTEMPTS_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatalogSummary {
    pub cluster_id: ClusterId,
    /// When the cluster was asked, in milliseconds since 1970.
    pub created_ms: i64,
    /// The topics that were named, sorted; none for the whole cluster.
    pub selection: Vec<String>,
    pub topics: u64,
    pub groups: u64,
    /// The size of a backup's records.
    pub bytes: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct StoredSummary {
    format: u32,
    cluster_id: String,
    created_ms: i64,
    selection: Vec<String>,
    topics: u64,
    groups: u64,
    bytes: Option<u64>,
    content_crc32c: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CatalogEntry {
    pub number: u64,
    /// By the store's clock, in milliseconds since 1970.
    pub written_ms: i64,
    bytes: u64,
}

/// The catalogs in one folder.
#[derive(Clone, Debug)]
pub struct Catalogs {
    store: Store,
    folder: String,
}

fn encode_summary(summary: &CatalogSummary, content: &[u8]) -> Bytes {
    let CatalogSummary { cluster_id, created_ms, selection, topics, groups, bytes } = summary.clone();
    let (cluster_id, content_crc32c) = (cluster_id.to_string(), crc32c::crc32c(content));
    checked_json::seal(&StoredSummary {
        format: FORMAT,
        cluster_id,
        created_ms,
        selection,
        topics,
        groups,
        bytes,
        content_crc32c,
    })
}

/// Where the second line ends.
fn summary_end(object: &[u8]) -> Option<usize> {
    object.iter().enumerate().filter(|(_, byte)| **byte == b'\n').nth(1).map(|(at, _)| at + 1)
}

/// With the checksum of the content.
fn decode_summary(object: &[u8]) -> Result<(CatalogSummary, u32), FormatError> {
    let StoredSummary { format: _, cluster_id, created_ms, selection, topics, groups, bytes, content_crc32c } =
        checked_json::open(&object[..summary_end(object).unwrap_or(0)])?;
    let cluster_id = cluster_id.parse().map_err(|_| MALFORMED)?;
    Ok((CatalogSummary { cluster_id, created_ms, selection, topics, groups, bytes }, content_crc32c))
}

impl Catalogs {
    /// Those that a cluster writes beside its tiered topics.
    pub fn of_cluster(store: Store, cluster: ClusterId) -> Self {
        Self { store, folder: layout::catalogs(cluster) }
    }

    /// One for each backup.
    pub fn of_backups(store: Store) -> Self {
        Self { store, folder: layout::BACKUP_CATALOGS.to_owned() }
    }

    pub fn name(&self, number: u64) -> String {
        format!("{}/{number:020}.catalog", self.folder)
    }

    /// The oldest first.
    pub async fn entries(&self) -> Result<Vec<CatalogEntry>, StoreError> {
        self.store.check_exists().await?;
        let entry = |object: &crate::ObjectInfo| {
            let number =
                object.name.strip_suffix(".catalog").filter(|digits| digits.len() == 20)?.parse().ok()?;
            (number < u64::MAX).then_some(CatalogEntry {
                number,
                written_ms: object.written_ms,
                bytes: object.bytes,
            })
        };
        let mut entries: Vec<_> = self.store.list(&self.folder).await?.iter().filter_map(entry).collect();
        entries.sort_unstable_by_key(|entry| entry.number);
        Ok(entries)
    }

    /// Ascending.
    pub async fn numbers(&self) -> Result<Vec<u64>, StoreError> {
        Ok(self.entries().await?.iter().map(|entry| entry.number).collect())
    }

    /// Returns its number. After an error it may exist; it is then found, unless another one has followed it.
    pub async fn add(&self, summary: &CatalogSummary, content: Bytes) -> Result<u64, StoreError> {
        let front = encode_summary(summary, &content);
        let object = Bytes::from([&front[..], &content].concat());
        let mut attempts = 0;
        loop {
            let newest = self.entries().await?.pop();
            let last = newest.map_or(0, |entry| entry.number);
            if newest.is_some_and(|entry| entry.bytes == object.len() as u64)
                && self.store.get_range(&self.name(last), 0..front.len() as u64).await? == front
            {
                return Ok(last);
            }
            attempts += 1;
            match self.store.create(&self.name(last + 1), object.clone()).await {
                Err(StoreError::Exists(_)) if attempts < ATTEMPTS_MAX => {}
                created => return created.map(|()| last + 1),
            }
        }
    }

    pub async fn summary(&self, number: u64) -> Result<CatalogSummary, StoreError> {
        let name = self.name(number);
        let front = self.store.get_range(&name, 0..USUAL_SUMMARY_BYTES).await?;
        match summary_end(&front) {
            Some(_) => Ok(decode_summary(&front).map_err(|error| error.of_object(&self.store, &name))?.0),
            None => Ok(self.load(number).await?.0),
        }
    }

    /// With its content.
    pub async fn load(&self, number: u64) -> Result<(CatalogSummary, Bytes), StoreError> {
        let name = self.name(number);
        let object = self.store.get(&name, OBJECT_BYTES_MAX).await?;
        let (summary, checksum) =
            decode_summary(&object).map_err(|error| error.of_object(&self.store, &name))?;
        let content = object.slice(summary_end(&object).unwrap_or(0)..);
        if crc32c::crc32c(&content) != checksum {
            return Err(self.store.damaged(&name, "its checksum does not match"));
        }
        Ok((summary, content))
    }

    pub async fn delete(&self, numbers: &[u64]) -> Result<(), StoreError> {
        self.store.delete(&numbers.iter().map(|number| self.name(*number)).collect::<Vec<_>>()).await
    }
}
