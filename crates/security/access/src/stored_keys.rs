//! The file with an identity provider's last signing keys, for a restart while the provider is down.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use vltava_model::locking::MutexExt;
use vltava_storage::RealStorage;
use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint, write_checkpoint};

use crate::TokenSettings;
use crate::source::KeyDocument;

const KIND: CheckpointKind = CheckpointKind(*b"JWKS");
const VERSION: u16 = 1;

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredKeys {
    origin: KeyOrigin,
    pub read_at: SystemTime,
    pub document: String,
    /// The issuer that a discovery document has named.
    pub discovered_issuer: Option<String>,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct KeyOrigin {
    source: String,
    issuer: String,
}

impl KeyOrigin {
    fn of(settings: &TokenSettings) -> Self {
        Self {
            source: settings.source.to_string(),
            issuer: settings.rules.issuer.clone().unwrap_or_default(),
        }
    }

    fn path(&self, directory: &Path) -> PathBuf {
        let hash = crc32c::crc32c(format!("{} {}", self.source, self.issuer).as_bytes());
        directory.join(format!("signing-keys.{hash:08x}"))
    }
}

impl StoredKeys {
    pub fn new(settings: &TokenSettings, keys: KeyDocument, read_at: SystemTime) -> Self {
        Self { origin: KeyOrigin::of(settings), read_at, document: keys.text, discovered_issuer: keys.issuer }
    }

    /// `None` unless keys were stored for the same source and issuer. Blocks.
    pub fn load(directory: &Path, settings: &TokenSettings) -> io::Result<Option<Self>> {
        let origin = KeyOrigin::of(settings);
        let checkpoint =
            read_checkpoint(&RealStorage, &origin.path(directory), KIND).map_err(io::Error::other)?;
        let Some(checkpoint) = checkpoint.filter(|it| it.version == VERSION) else { return Ok(None) };
        let keys: Self = serde_json::from_slice(&checkpoint.payload)?;
        Ok(Some(keys).filter(|keys| keys.origin == origin))
    }

    /// Blocks.
    pub fn save(&self, directory: &Path) -> io::Result<()> {
        // Listeners that differ only in their audiences share the file.
        static WRITING: Mutex<()> = Mutex::new(());
        let _writing = WRITING.locked();
        let path = self.origin.path(directory);
        write_checkpoint(&RealStorage, &path, KIND, VERSION, &serde_json::to_vec(self)?)
    }
}
