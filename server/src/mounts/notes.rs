//! Notes of the mount points at which a node has found its data volumes. They are outside those volumes, so they remain
//! when one is missing.
//!
//! A note is an empty file that is named after its mount point. Creating one is atomic, so the nodes of one user share the
//! directory without locks, and any number of data directories on one volume need a single note.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The most notes that are kept. Those that no start has renewed for the longest time go first.
const NOTES_MAX: usize = 256;

pub(super) struct MountNotes {
    pub dir: PathBuf,
}

impl MountNotes {
    pub fn file_of(&self, point: &Path) -> PathBuf {
        let mut name = Vec::new();
        for byte in point.as_os_str().as_bytes() {
            match *byte {
                b'/' => name.extend_from_slice(b"%2F"),
                b'%' => name.extend_from_slice(b"%25"),
                other => name.push(other),
            }
        }
        self.dir.join(OsString::from_vec(name))
    }

    pub fn contains(&self, point: &Path) -> bool {
        self.file_of(point).exists()
    }

    /// The note is durable when this returns, because a volume is most likely to be missing after a power cut.
    pub fn add(&self, point: &Path) -> io::Result<()> {
        let file = self.file_of(point);
        let new_dirs = self.dir.ancestors().take_while(|dir| !dir.exists()).count();
        fs::create_dir_all(&self.dir)?;
        let note = File::create(file)?;
        note.set_modified(SystemTime::now())?;
        note.sync_all()?;
        self.dir.ancestors().take(new_dirs + 1).try_for_each(|dir| File::open(dir)?.sync_all())?;
        self.remove_oldest()
    }

    pub fn remove(&self, point: &Path) -> io::Result<()> {
        remove_if_present(&self.file_of(point))
    }

    fn remove_oldest(&self) -> io::Result<()> {
        let mut files = fs::read_dir(&self.dir)?
            .map(|entry| entry.map(|it| it.path()))
            .collect::<io::Result<Vec<_>>>()?;
        let excess = files.len().saturating_sub(NOTES_MAX);
        // A note that another node has just removed has no time, and so counts towards the excess.
        files.sort_by_cached_key(|file| fs::metadata(file).and_then(|it| it.modified()).ok());
        files.iter().take(excess).try_for_each(|file| remove_if_present(file))
    }
}

fn remove_if_present(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_note_goes_beyond_the_limit() {
        let home = tempfile::tempdir().unwrap();
        let notes = MountNotes { dir: home.path().to_owned() };
        let point = |number: usize| PathBuf::from(format!("/mnt/{number}"));
        for number in 0..NOTES_MAX {
            File::create(notes.file_of(&point(number))).unwrap();
        }
        File::create(notes.file_of(&point(7))).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        notes.add(Path::new("/mnt%2F7")).unwrap();
        assert!(
            notes.contains(Path::new("/mnt%2F7")) && notes.contains(&point(0)) && !notes.contains(&point(7))
        );
        assert_eq!(fs::read_dir(&notes.dir).unwrap().count(), NOTES_MAX);
    }
}
