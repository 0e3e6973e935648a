//! Bits that flip by themselves in bytes that were synced.

use std::path::{Path, PathBuf};

use rand::RngExt;

use super::{MemoryStorage, disk};

/// How many bytes are tried to find one that is not zero: most of a preallocated file is zeroes.
const TRIALS: usize = 40;

/// A bit that has flipped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rot {
    pub path: PathBuf,
    /// The position of the byte.
    pub at: usize,
    /// The value of the byte since.
    pub byte: u8,
    /// The bit, as a mask.
    bits: u8,
}

impl MemoryStorage {
    /// Flips a bit of a synced byte in one of the wanted files, preferably of one that is not zero. `None` if
    /// there is no such byte.
    pub fn rot(&self, rng: &mut dyn rand::Rng, wanted: &dyn Fn(&Path) -> bool) -> Option<Rot> {
        let mut state = self.state();
        let mut files = state.disk.files(disk::ROOT, Path::new("/"));
        files.retain(|(path, inode)| {
            wanted(path) && state.disk.durable(*inode).is_some_and(|durable| durable.len() > 0)
        });
        if files.is_empty() {
            return None;
        }
        let (path, inode) = files.swap_remove(rng.random_range(0..files.len()));
        let durable = state.disk.durable(inode)?;
        let mut at = rng.random_range(0..durable.len());
        for _ in 0..TRIALS {
            if durable.get(at) != Some(0) {
                break;
            }
            at = rng.random_range(0..durable.len());
        }
        let bits = 1 << rng.random_range(0..8);
        let byte = durable.get(at)? ^ bits;
        state.disk.rot(inode, at, bits);
        Some(Rot { path, at, byte, bits })
    }

    /// Flips the bit back, as restoring the file does.
    ///
    /// # Panics
    /// If the file is gone.
    pub fn undo(&self, rot: &Rot) {
        let mut state = self.state();
        let inode = state.disk.resolve_file(&rot.path).expect("the file exists");
        state.disk.rot(inode, rot.at, rot.bits);
    }

    /// Whether the flipped bit is still there.
    pub fn has(&self, rot: &Rot) -> bool {
        let state = self.state();
        let Ok(inode) = state.disk.resolve_file(&rot.path) else { return false };
        state.disk.durable(inode).and_then(|durable| durable.get(rot.at)) == Some(rot.byte)
    }
}
