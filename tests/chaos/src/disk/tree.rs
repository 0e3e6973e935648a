//! The directory tree of a lossy disk. A power cut loses changes to a directory until the directory is
//! synced.
//!
//! Of the unsynced changes a power cut keeps none or a prefix, because journaling file systems keep their
//! order. Independent of FUSE.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{Rng, RngExt};

use super::file::{Loss, LossyFile};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ino(pub u64);

pub const ROOT: Ino = Ino(1);

#[derive(Debug)]
pub enum TreeError {
    NotFound,
    Exists,
    NotEmpty,
    NotDirectory,
    IsDirectory,
    /// A real failure of the backing storage, not an injected one.
    Backing(io::Error),
}

impl From<io::Error> for TreeError {
    fn from(error: io::Error) -> Self {
        Self::Backing(error)
    }
}

enum Change {
    Set(OsString, Ino),
    Remove(OsString),
    Rename(OsString, OsString),
}

/// A directory's current entries, its durable ones, and the changes in between.
#[derive(Default)]
pub struct Directory {
    pub entries: BTreeMap<OsString, Ino>,
    durable: BTreeMap<OsString, Ino>,
    changes: Vec<Change>,
}

impl Directory {
    fn change(&mut self, change: Change) {
        apply(&mut self.entries, &change);
        self.changes.push(change);
    }

    fn sync(&mut self) {
        self.durable.clone_from(&self.entries);
        self.changes.clear();
    }

    fn power_cut(&mut self, loss: Loss, rng: &mut StdRng) {
        let kept = match loss {
            Loss::Everything => 0,
            Loss::Torn => rng.random_range(0..=self.changes.len()),
        };
        let changes = std::mem::take(&mut self.changes);
        changes[..kept].iter().for_each(|change| apply(&mut self.durable, change));
        self.entries.clone_from(&self.durable);
    }

    fn references(&self) -> impl Iterator<Item = Ino> + '_ {
        let pending = self.changes.iter().filter_map(|change| match change {
            Change::Set(_, ino) => Some(*ino),
            Change::Remove(_) | Change::Rename(..) => None,
        });
        self.entries.values().chain(self.durable.values()).copied().chain(pending)
    }
}

fn apply(entries: &mut BTreeMap<OsString, Ino>, change: &Change) {
    match change {
        Change::Set(name, ino) => {
            entries.insert(name.clone(), *ino);
        }
        Change::Remove(name) => {
            entries.remove(name);
        }
        Change::Rename(from, to) => {
            if let Some(ino) = entries.remove(from) {
                entries.insert(to.clone(), ino);
            }
        }
    }
}

pub enum Content {
    File(LossyFile),
    Directory(Directory),
}

pub struct Inode {
    pub content: Content,
    pub mode: u16,
    pub modified: SystemTime,
    opens: u32,
}

pub struct Tree {
    store: PathBuf,
    inodes: HashMap<Ino, Inode>,
    next: u64,
    removals: u32,
}

/// Unreachable inodes are dropped after this many removals.
const REMOVALS_PER_SWEEP: u32 = 256;

impl Tree {
    /// Creates an empty tree, with its backing files in `store`.
    pub fn new(store: &Path) -> io::Result<Self> {
        fs::create_dir_all(store)?;
        let root = Inode {
            content: Content::Directory(Directory::default()),
            mode: 0o755,
            modified: SystemTime::now(),
            opens: 0,
        };
        let inodes = HashMap::from([(ROOT, root)]);
        Ok(Self { store: store.to_owned(), inodes, next: ROOT.0 + 1, removals: 0 })
    }

    pub fn inode(&self, ino: Ino) -> Result<&Inode, TreeError> {
        self.inodes.get(&ino).ok_or(TreeError::NotFound)
    }

    fn inode_mut(&mut self, ino: Ino) -> Result<&mut Inode, TreeError> {
        self.inodes.get_mut(&ino).ok_or(TreeError::NotFound)
    }

    pub fn file(&mut self, ino: Ino) -> Result<&mut LossyFile, TreeError> {
        match &mut self.inode_mut(ino)?.content {
            Content::File(file) => Ok(file),
            Content::Directory(_) => Err(TreeError::IsDirectory),
        }
    }

    pub fn directory(&self, ino: Ino) -> Result<&Directory, TreeError> {
        match &self.inode(ino)?.content {
            Content::Directory(directory) => Ok(directory),
            Content::File(_) => Err(TreeError::NotDirectory),
        }
    }

    fn directory_mut(&mut self, ino: Ino) -> Result<&mut Directory, TreeError> {
        let inode = self.inode_mut(ino)?;
        inode.modified = SystemTime::now();
        match &mut inode.content {
            Content::Directory(directory) => Ok(directory),
            Content::File(_) => Err(TreeError::NotDirectory),
        }
    }

    pub fn lookup(&self, parent: Ino, name: &OsStr) -> Result<Ino, TreeError> {
        self.directory(parent)?.entries.get(name).copied().ok_or(TreeError::NotFound)
    }

    /// Creates an empty file without opening it.
    pub fn create(&mut self, parent: Ino, name: &OsStr, mode: u16) -> Result<Ino, TreeError> {
        let ino = Ino(self.next);
        let path = self.store.join(ino.0.to_string());
        self.insert(parent, name, mode, Content::File(LossyFile::new(path)?))
    }

    pub fn create_directory(&mut self, parent: Ino, name: &OsStr, mode: u16) -> Result<Ino, TreeError> {
        self.insert(parent, name, mode, Content::Directory(Directory::default()))
    }

    fn insert(&mut self, parent: Ino, name: &OsStr, mode: u16, content: Content) -> Result<Ino, TreeError> {
        let ino = Ino(self.next);
        let directory = self.directory_mut(parent)?;
        if directory.entries.contains_key(name) {
            return Err(TreeError::Exists);
        }
        directory.change(Change::Set(name.to_owned(), ino));
        self.next += 1;
        self.inodes.insert(ino, Inode { content, mode, modified: SystemTime::now(), opens: 0 });
        Ok(ino)
    }

    pub fn unlink(&mut self, parent: Ino, name: &OsStr) -> Result<(), TreeError> {
        let ino = self.lookup(parent, name)?;
        self.file(ino)?;
        self.remove(parent, name)
    }

    pub fn remove_directory(&mut self, parent: Ino, name: &OsStr) -> Result<(), TreeError> {
        let ino = self.lookup(parent, name)?;
        if !self.directory(ino)?.entries.is_empty() {
            return Err(TreeError::NotEmpty);
        }
        self.remove(parent, name)
    }

    fn remove(&mut self, parent: Ino, name: &OsStr) -> Result<(), TreeError> {
        self.directory_mut(parent)?.change(Change::Remove(name.to_owned()));
        self.removed();
        Ok(())
    }

    fn removed(&mut self) {
        self.removals += 1;
        if self.removals >= REMOVALS_PER_SWEEP {
            self.sweep();
        }
    }

    /// Replaces an existing `to`. Between two directories, each side becomes durable by itself.
    pub fn rename(&mut self, parent: Ino, from: &OsStr, to_parent: Ino, to: &OsStr) -> Result<(), TreeError> {
        let ino = self.lookup(parent, from)?;
        if parent == to_parent && from == to {
            return Ok(());
        }
        if let Ok(replaced) = self.lookup(to_parent, to) {
            match (&self.inode(ino)?.content, &self.inode(replaced)?.content) {
                (Content::File(_), Content::File(_)) => {}
                (Content::Directory(_), Content::Directory(existing)) if existing.entries.is_empty() => {}
                (Content::Directory(_), Content::Directory(_)) => return Err(TreeError::NotEmpty),
                (Content::Directory(_), Content::File(_)) => return Err(TreeError::NotDirectory),
                (Content::File(_), Content::Directory(_)) => return Err(TreeError::IsDirectory),
            }
        }
        if parent == to_parent {
            self.directory_mut(parent)?.change(Change::Rename(from.to_owned(), to.to_owned()));
        } else {
            self.directory_mut(to_parent)?.change(Change::Set(to.to_owned(), ino));
            self.directory_mut(parent)?.change(Change::Remove(from.to_owned()));
        }
        self.removed();
        Ok(())
    }

    pub fn opened(&mut self, ino: Ino) -> Result<(), TreeError> {
        self.inode_mut(ino)?.opens += 1;
        Ok(())
    }

    pub fn closed(&mut self, ino: Ino) {
        if let Some(inode) = self.inodes.get_mut(&ino) {
            inode.opens = inode.opens.saturating_sub(1);
        }
    }

    /// Updates the modification time, and the mode if one is given.
    pub fn touch(&mut self, ino: Ino, mode: Option<u16>) -> Result<(), TreeError> {
        let inode = self.inode_mut(ino)?;
        inode.modified = SystemTime::now();
        inode.mode = mode.unwrap_or(inode.mode);
        Ok(())
    }

    pub fn sync_directory(&mut self, ino: Ino) -> Result<(), TreeError> {
        self.directory_mut(ino)?.sync();
        Ok(())
    }

    /// Reverts every file and directory to what survives a power cut.
    pub fn power_cut(&mut self, loss: Loss, rng: &mut StdRng) -> io::Result<()> {
        let mut inos: Vec<Ino> = self.inodes.keys().copied().collect();
        // Sorted, so that the same seed has the same effect.
        inos.sort();
        for ino in inos {
            let Some(inode) = self.inodes.get_mut(&ino) else { continue };
            inode.opens = 0;
            match &mut inode.content {
                Content::File(file) => file.power_cut(loss, rng)?,
                Content::Directory(directory) => directory.power_cut(loss, rng),
            }
        }
        self.sweep();
        Ok(())
    }

    /// Drops the inodes that are not open and have no current, pending or durable name.
    fn sweep(&mut self) {
        self.removals = 0;
        let mut reached = BTreeSet::from([ROOT]);
        let mut next = vec![ROOT];
        while let Some(ino) = next.pop() {
            if let Some(Inode { content: Content::Directory(directory), .. }) = self.inodes.get(&ino) {
                next.extend(directory.references().filter(|ino| reached.insert(*ino)));
            }
        }
        let store = &self.store;
        self.inodes.retain(|ino, inode| {
            let keep = inode.opens > 0 || reached.contains(ino);
            if !keep && matches!(inode.content, Content::File(_)) {
                // A failure only wastes space.
                let _ = fs::remove_file(store.join(ino.0.to_string()));
            }
            keep
        });
    }

    /// Removes everything durably, as if the disk were replaced.
    pub fn wipe(&mut self) {
        if let Some(root) = self.inodes.get_mut(&ROOT) {
            root.content = Content::Directory(Directory::default());
        }
        self.inodes.values_mut().for_each(|inode| inode.opens = 0);
        self.sweep();
    }

    pub fn used(&self) -> u64 {
        self.files().map(|(_, file)| file.size()).sum()
    }

    /// The bytes that a power cut could lose.
    pub fn unsynced(&self) -> u64 {
        self.files().map(|(_, file)| file.unsynced()).sum()
    }

    fn files(&self) -> impl Iterator<Item = (Ino, &LossyFile)> {
        self.inodes.iter().filter_map(|(ino, inode)| match &inode.content {
            Content::File(file) => Some((*ino, file)),
            Content::Directory(_) => None,
        })
    }

    /// All files with their paths from the root, sorted.
    pub fn paths(&self) -> Vec<(PathBuf, Ino)> {
        let mut found = Vec::new();
        let mut next = vec![(PathBuf::new(), ROOT)];
        while let Some((path, ino)) = next.pop() {
            match self.inodes.get(&ino).map(|inode| &inode.content) {
                Some(Content::Directory(directory)) => {
                    next.extend(directory.entries.iter().map(|(name, ino)| (path.join(name), *ino)));
                }
                Some(Content::File(_)) => found.push((path, ino)),
                None => {}
            }
        }
        found.sort();
        found
    }

    /// Copies the current files into an ordinary directory.
    pub fn export(&self, to: &Path) -> io::Result<()> {
        fs::create_dir_all(to)?;
        for (path, ino) in self.paths() {
            let target = to.join(&path);
            if let Some(parent) = target.parent() {
                fs::create_dir_all(parent)?;
            }
            fs::copy(self.store.join(ino.0.to_string()), target)?;
        }
        Ok(())
    }
}

pub fn pick<'a, T>(of: &'a [T], rng: &mut StdRng) -> Option<&'a T> {
    (!of.is_empty()).then(|| &of[rng.next_u32() as usize % of.len()])
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use tempfile::TempDir;

    use super::*;

    struct Fixture {
        tree: Tree,
        _dir: TempDir,
    }

    fn tree() -> Fixture {
        let dir = TempDir::new().expect("a temporary directory can be made");
        Fixture { tree: Tree::new(dir.path()).expect("a tree can be made"), _dir: dir }
    }

    fn names(tree: &Tree, ino: Ino) -> Vec<String> {
        let directory = tree.directory(ino).expect("it is a directory");
        directory.entries.keys().map(|name| name.to_string_lossy().into_owned()).collect()
    }

    fn power_cut(tree: &mut Tree, loss: Loss, seed: u64) {
        tree.power_cut(loss, &mut StdRng::seed_from_u64(seed)).expect("the backing files can be written");
    }

    #[test]
    fn a_name_is_lost_until_its_directory_is_synced() {
        let Fixture { mut tree, _dir } = tree();
        let kept = tree.create(ROOT, OsStr::new("kept"), 0o644).unwrap();
        tree.file(kept).unwrap().write(0, b"bytes").unwrap();
        tree.file(kept).unwrap().sync();
        tree.sync_directory(ROOT).unwrap();
        let lost = tree.create(ROOT, OsStr::new("lost"), 0o644).unwrap();
        tree.file(lost).unwrap().write(0, b"bytes").unwrap();
        tree.file(lost).unwrap().sync();
        tree.unlink(ROOT, OsStr::new("kept")).unwrap();
        assert_eq!(names(&tree, ROOT), ["lost"]);
        power_cut(&mut tree, Loss::Everything, 1);
        assert_eq!(names(&tree, ROOT), ["kept"]);
        assert_eq!(tree.file(kept).unwrap().read(0, 10).unwrap(), b"bytes");
        assert!(matches!(tree.inode(lost), Err(TreeError::NotFound)));
    }

    #[test]
    fn a_rename_is_atomic() {
        let mut kept = 0;
        for seed in 0..40 {
            let Fixture { mut tree, _dir } = tree();
            let old = tree.create(ROOT, OsStr::new("a"), 0o644).unwrap();
            tree.sync_directory(ROOT).unwrap();
            let new = tree.create(ROOT, OsStr::new("a.tmp"), 0o644).unwrap();
            tree.rename(ROOT, OsStr::new("a.tmp"), ROOT, OsStr::new("a")).unwrap();
            assert_eq!(tree.lookup(ROOT, OsStr::new("a")).unwrap(), new);
            power_cut(&mut tree, Loss::Torn, seed);
            let now = tree.lookup(ROOT, OsStr::new("a")).unwrap();
            assert!(now == old || now == new);
            kept += u32::from(now == new);
        }
        assert!((5..35).contains(&kept), "{kept} of 40 renames survived");
    }

    #[test]
    fn an_unlinked_file_exists_until_it_is_closed() {
        let Fixture { mut tree, _dir } = tree();
        let open = tree.create(ROOT, OsStr::new("open"), 0o644).unwrap();
        tree.opened(open).unwrap();
        tree.unlink(ROOT, OsStr::new("open")).unwrap();
        tree.sync_directory(ROOT).unwrap();
        tree.sweep();
        assert!(tree.inode(open).is_ok());
        tree.closed(open);
        tree.sweep();
        assert!(tree.inode(open).is_err());
    }

    #[test]
    fn invalid_directory_operations_fail() {
        let Fixture { mut tree, _dir } = tree();
        let dir = tree.create_directory(ROOT, OsStr::new("d"), 0o755).unwrap();
        tree.create(dir, OsStr::new("f"), 0o644).unwrap();
        assert!(matches!(tree.remove_directory(ROOT, OsStr::new("d")), Err(TreeError::NotEmpty)));
        assert!(matches!(tree.unlink(ROOT, OsStr::new("d")), Err(TreeError::IsDirectory)));
        tree.rename(dir, OsStr::new("f"), ROOT, OsStr::new("f")).unwrap();
        tree.unlink(ROOT, OsStr::new("f")).unwrap();
        tree.remove_directory(ROOT, OsStr::new("d")).unwrap();
        assert!(names(&tree, ROOT).is_empty());
    }
}
