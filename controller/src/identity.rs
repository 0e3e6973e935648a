//! Identity of the metadata directory: a random id, written once and durably, that makes this disk a voter of
//! its own.
//!
//! An emptied disk gets another id, and so never votes as the old one. The file also records whether the
//! directory has taken part in Raft: if it has, and its log is gone, it must not start as if it were new.
//!
//! `identity` is text: one `name=value` a line, the last one the CRC-32C of all before it. Knows no Raft and
//! no network.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_model::{DirectoryId, NodeId};
use vltava_storage::{Storage, is_full, read_file, replace_file};

pub(crate) const FILE: &str = "identity";
const HEADER: &str = "vltava metadata directory, version 1";
/// A longer file can't be an identity file.
const BYTES_MAX: u64 = 4096;
const HEADER_PREFIX: &str = "vltava metadata directory, version ";

/// Why a metadata directory's identity can't be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{} is corrupted: {what}. This controller has lost its identity. Run `vltava quorum remove` for \
         this node on another controller, delete the directory, start this node, then run `vltava quorum \
         add`",
        path.display()
    )]
    Damaged { path: PathBuf, what: &'static str },
    /// A later release wrote it.
    #[error("{} has format version {version}, which this release does not know: start a newer one", path.display())]
    TooNew { path: PathBuf, version: u32 },
    /// The directory belongs to another node.
    #[error(
        "{} belongs to node {found}, but this is node {node}: correct `node.id` or `metadata.log.dir`",
        path.display()
    )]
    ForeignNode {
        path: PathBuf,
        /// The node in the file.
        found: NodeId,
        /// This node.
        node: NodeId,
    },
}

impl IdentityError {
    /// Whether the only problem is a full disk.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source))
    }
}

#[derive(Clone)]
pub struct Identity {
    storage: Arc<dyn Storage>,
    path: PathBuf,
    pub node: NodeId,
    pub directory: DirectoryId,
    /// Whether a vote or an entry may ever have been written to the directory.
    pub is_used: bool,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("path", &self.path)
            .field("node", &self.node)
            .field("directory", &self.directory)
            .field("used", &self.is_used)
            .finish_non_exhaustive()
    }
}

impl Identity {
    /// Reads the identity of `directory`; `None` when it has none yet. The directory must exist.
    pub fn read(
        storage: Arc<dyn Storage>,
        directory: &Path,
        node: NodeId,
    ) -> Result<Option<Self>, IdentityError> {
        let path = directory.join(FILE);
        let bytes = match read_file(&*storage, &path, BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        let text = std::str::from_utf8(&bytes).map_err(|_| ParseError::Damaged("it is not UTF-8 text"));
        let (found, directory, used) = text.and_then(parse).map_err(|why| match why {
            ParseError::Damaged(what) => IdentityError::Damaged { path: path.clone(), what },
            ParseError::TooNew(version) => IdentityError::TooNew { path: path.clone(), version },
        })?;
        if found != node {
            return Err(IdentityError::ForeignNode { path, found, node });
        }
        Ok(Some(Self { storage, path, node, directory, is_used: used }))
    }

    /// Gives `directory` an identity, durably.
    pub fn create(
        storage: Arc<dyn Storage>,
        directory: &Path,
        node: NodeId,
        id: DirectoryId,
    ) -> Result<Self, IdentityError> {
        let identity = Self { storage, path: directory.join(FILE), node, directory: id, is_used: false };
        identity.write()?;
        Ok(identity)
    }

    /// Records durably that the directory takes part in Raft from now on.
    pub fn mark_used(&mut self) -> Result<(), IdentityError> {
        if !self.is_used {
            Self { is_used: true, ..self.clone() }.write()?;
            self.is_used = true;
        }
        Ok(())
    }

    /// Sets the directory's Raft state and this identity aside. Its store must be closed.
    pub(crate) fn retire(&self) -> Result<PathBuf, IdentityError> {
        let directory = self.path.parent().expect("the file is in its directory");
        vltava_raft_store::set_aside(&*self.storage, directory, FILE)
            .map_err(|source| IdentityError::Io { path: directory.to_owned(), source })?;
        Ok(directory.join(vltava_raft_store::FORMER_STATE))
    }

    fn write(&self) -> Result<(), IdentityError> {
        let io = |source| IdentityError::Io { path: self.path.clone(), source };
        let body = format!(
            "{HEADER}\nnode.id={}\ndirectory.id={}\nused={}\n",
            self.node, self.directory, self.is_used
        );
        let text = format!("{body}crc32c={:08x}\n", crc32c::crc32c(body.as_bytes()));
        replace_file(&*self.storage, &self.path, &[text.as_bytes()]).map_err(io)
    }
}

enum ParseError {
    Damaged(&'static str),
    TooNew(u32),
}

impl From<&'static str> for ParseError {
    fn from(what: &'static str) -> Self {
        Self::Damaged(what)
    }
}

/// Returns the node id, the directory id, and whether the directory was used.
fn parse(text: &str) -> Result<(NodeId, DirectoryId, bool), ParseError> {
    let (body, crc) = text.rsplit_once("crc32c=").ok_or("its checksum is missing")?;
    if crc.trim_end_matches('\n') != format!("{:08x}", crc32c::crc32c(body.as_bytes())) {
        return Err("its checksum is wrong".into());
    }
    let mut lines = body.lines();
    let header = lines.next().unwrap_or_default();
    if header != HEADER {
        let version = header.strip_prefix(HEADER_PREFIX).and_then(|version| version.parse().ok());
        return Err(version.map_or("it is not an identity file".into(), ParseError::TooNew));
    }
    let mut value = |name: &str| {
        lines.next().and_then(|line| line.strip_prefix(name)).and_then(|rest| rest.strip_prefix('='))
    };
    let node = value("node.id").and_then(|id| id.parse().ok()).ok_or("it has no node id")?;
    let directory = value("directory.id").and_then(|id| id.parse().ok()).ok_or("it has no directory id")?;
    let used =
        value("used").and_then(|used| used.parse().ok()).ok_or("it does not say whether it was used")?;
    Ok((NodeId::new(node), directory, used))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use vltava_storage::RealStorage;

    use super::*;

    const NODE: NodeId = NodeId::new(3);
    const ID: DirectoryId = DirectoryId::new(0xabc);

    fn read(directory: &Path, node: NodeId) -> Result<Option<Identity>, IdentityError> {
        Identity::read(RealStorage::shared(), directory, node)
    }

    fn create(directory: &Path) -> Identity {
        Identity::create(RealStorage::shared(), directory, NODE, ID).unwrap()
    }

    #[test]
    fn an_identity_survives_and_remembers_its_use() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read(dir.path(), NODE).unwrap().is_none());
        let mut created = create(dir.path());
        let found = read(dir.path(), NODE).unwrap().unwrap();
        assert_eq!((found.node, found.directory, found.is_used), (NODE, ID, false));
        created.mark_used().unwrap();
        let found = read(dir.path(), NODE).unwrap().unwrap();
        assert!(found.is_used && found.directory == ID);
    }

    #[test]
    fn an_identity_of_a_later_release_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let body = format!("{HEADER_PREFIX}2\nsomething new\n");
        let text = format!("{body}crc32c={:08x}\n", crc32c::crc32c(body.as_bytes()));
        fs::write(dir.path().join(FILE), &text).unwrap();
        let refused = read(dir.path(), NODE).unwrap_err();
        assert!(matches!(refused, IdentityError::TooNew { version: 2, .. }), "{refused}");
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), text);
    }

    #[test]
    fn another_node_and_every_flipped_bit_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path());
        let other = read(dir.path(), NodeId::new(4)).unwrap_err();
        assert!(matches!(other, IdentityError::ForeignNode { found: NODE, .. }), "{other}");
        let path = dir.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut changed = whole.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &changed).unwrap();
            let read = read(dir.path(), NODE);
            // The last byte is the newline.
            assert!(bit / 8 == whole.len() - 1 || read.is_err(), "bit {bit}: {read:?}");
        }
        for length in 0..whole.len() - 1 {
            fs::write(&path, &whole[..length]).unwrap();
            assert!(read(dir.path(), NODE).is_err(), "cut to {length}");
        }
    }
}
