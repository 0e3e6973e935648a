//! A node's disk: a FUSE file system that loses unsynced data, fails, fills up and slows down on demand.
//! Where FUSE is unavailable, a plain directory without faults.

mod file;
mod fs;
mod tree;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fuser::{BackgroundSession, Config, MountOption, Session, SessionACL};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::Fallible;
pub use file::Loss;
use tree::Tree;
pub use tree::pick;

/// Of a healthy disk, in bytes.
const CAPACITY: u64 = 16 << 30;

#[derive(Clone, Copy, Debug)]
pub struct Slowdown {
    /// Added to each sync.
    pub sync: Duration,
    /// The limit for writes.
    pub bytes_per_second: u64,
}

/// The operations that block until the disk is healed. Reads still work, as if they were cached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hang {
    Syncs,
    /// Syncs hang, too.
    Writes,
}

/// The faults that are active on a disk.
#[derive(Clone, Copy, Default, Debug)]
pub struct DiskFaults {
    /// Syncs fail with EIO.
    pub fail_syncs: bool,
    /// Writes fail with EIO.
    pub fail_writes: bool,
    /// A reduced capacity, in bytes.
    pub capacity: Option<u64>,
    pub slow: Option<Slowdown>,
    /// A process with a thread that is blocked on a hung disk can't even be killed.
    pub hang: Option<Hang>,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct DiskCounts {
    /// Of files, not of directories.
    pub syncs: u64,
    pub writes: u64,
    /// Operations that failed with EIO or ENOSPC.
    pub failed: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FlippedBit {
    pub path: PathBuf,
    ino: u64,
    /// The byte's position in the file.
    pub at: u64,
    pub bit: u32,
    byte: u8,
}

struct DiskState {
    tree: Tree,
    faults: DiskFaults,
    counts: DiskCounts,
}

/// Shared by the FUSE thread and the faults.
#[derive(Clone)]
struct SharedDiskState(Arc<Mutex<DiskState>>);

impl SharedDiskState {
    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct LossyDisk {
    shared: SharedDiskState,
    session: Option<BackgroundSession>,
}

pub enum Media {
    Lossy(LossyDisk),
    Plain,
}

/// A node's disk, mounted at [`Self::path`].
pub struct Disk {
    path: PathBuf,
    media: Media,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum DiskKind {
    /// FUSE where it works, else plain directories.
    Auto,
    /// FUSE, or fail.
    Fuse,
    /// Plain directories: no power cuts, no disk faults.
    Plain,
}

impl Disk {
    /// Mounts an empty disk at `path`, with its backing files in `store`.
    pub fn lossy(path: &Path, store: &Path) -> Fallible<Self> {
        std::fs::create_dir_all(path)?;
        let state = DiskState {
            tree: Tree::new(store)?,
            faults: DiskFaults::default(),
            counts: DiskCounts::default(),
        };
        let shared = SharedDiskState(Arc::new(Mutex::new(state)));
        let session = Some(mount(path, &shared)?);
        Ok(Self { path: path.to_owned(), media: Media::Lossy(LossyDisk { shared, session }) })
    }

    pub fn plain(path: &Path) -> Fallible<Self> {
        std::fs::create_dir_all(path)?;
        Ok(Self { path: path.to_owned(), media: Media::Plain })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it supports faults.
    pub fn is_lossy(&self) -> bool {
        matches!(self.media, Media::Lossy(_))
    }

    fn state(&self) -> Option<MutexGuard<'_, DiskState>> {
        match &self.media {
            Media::Lossy(disk) => Some(disk.shared.lock()),
            Media::Plain => None,
        }
    }

    /// Does nothing on a plain directory.
    pub fn update_faults(&self, change: impl FnOnce(&mut DiskFaults)) {
        if let Some(mut state) = self.state() {
            change(&mut state.faults);
        }
    }

    /// Bytes in use; 0 for a plain directory.
    pub fn used(&self) -> u64 {
        self.state().map_or(0, |state| state.tree.used())
    }

    pub fn counts(&self) -> DiskCounts {
        self.state().map_or_else(DiskCounts::default, |state| state.counts)
    }

    /// Loses unsynced data as `loss` says, and returns how many bytes were unsynced. No file may be open.
    pub fn power_cut(&mut self, loss: Loss, rng: &mut StdRng) -> Fallible<u64> {
        let Media::Lossy(disk) = &mut self.media else { return Ok(0) };
        disk.unmount()?;
        let unsynced = {
            let mut state = disk.shared.lock();
            let unsynced = state.tree.unsynced();
            state.tree.power_cut(loss, rng)?;
            unsynced
        };
        disk.session = Some(mount(&self.path, &disk.shared)?);
        Ok(unsynced)
    }

    /// Erases the disk. No file may be open.
    pub fn wipe(&mut self) -> Fallible<()> {
        match &mut self.media {
            Media::Lossy(disk) => {
                disk.unmount()?;
                disk.shared.lock().tree.wipe();
                disk.session = Some(mount(&self.path, &disk.shared)?);
            }
            Media::Plain => {
                std::fs::remove_dir_all(&self.path)?;
                std::fs::create_dir_all(&self.path)?;
            }
        }
        Ok(())
    }

    /// The directory of the latest snapshot, beside the disk.
    pub fn snapshot_path(&self) -> PathBuf {
        self.path.with_extension("snapshot")
    }

    /// Copies all files, including their unsynced data. No process may write meanwhile.
    pub fn take_snapshot(&self) -> Fallible<()> {
        let snapshot = self.snapshot_path();
        if snapshot.exists() {
            std::fs::remove_dir_all(&snapshot)?;
        }
        Ok(copy_durably(&self.path, &snapshot)?)
    }

    /// No file may be open.
    pub fn revert_to_snapshot(&mut self) -> Fallible<()> {
        self.wipe()?;
        Ok(copy_durably(&self.snapshot_path(), &self.path)?)
    }

    /// Flips a random synced bit in a file that `choose` accepts. No file may be open.
    pub fn flip_bit(
        &mut self,
        choose: impl Fn(&Path) -> bool,
        rng: &mut StdRng,
    ) -> Fallible<Option<FlippedBit>> {
        let Media::Lossy(disk) = &mut self.media else { return Ok(None) };
        disk.unmount()?;
        let mut flipped = None;
        {
            let mut state = disk.shared.lock();
            let paths: Vec<_> = state.tree.paths().into_iter().filter(|(path, _)| choose(path)).collect();
            for _ in 0..100 {
                let Some((path, ino)) = pick(&paths, rng) else { break };
                let Ok(file) = state.tree.file(*ino) else { continue };
                let at = rng.random_range(0..file.size().max(1));
                let bit = rng.random_range(0..8);
                if let Some(byte) = file.flip_bit(at, bit)? {
                    flipped = Some(FlippedBit { path: path.clone(), ino: ino.0, at, bit, byte });
                    break;
                }
            }
        }
        disk.session = Some(mount(&self.path, &disk.shared)?);
        Ok(flipped)
    }

    /// Whether the flipped bit is still on the disk.
    pub fn is_still_flipped(&self, flipped_bit: &FlippedBit) -> Fallible<bool> {
        let Some(mut state) = self.state() else { return Ok(false) };
        match state.tree.file(tree::Ino(flipped_bit.ino)) {
            Ok(file) => Ok(file.byte(flipped_bit.at)? == Some(flipped_bit.byte)),
            // The file is gone.
            Err(_) => Ok(false),
        }
    }

    /// Flips an undetected bit back. No file may be open.
    pub fn restore_bit(&mut self, flipped_bit: &FlippedBit) -> Fallible<()> {
        let Media::Lossy(disk) = &mut self.media else { return Ok(()) };
        disk.unmount()?;
        if let Ok(file) = disk.shared.lock().tree.file(tree::Ino(flipped_bit.ino)) {
            file.flip_bit(flipped_bit.at, flipped_bit.bit)?;
        }
        disk.session = Some(mount(&self.path, &disk.shared)?);
        Ok(())
    }

    /// Copies the files into an ordinary directory, for investigating a failure.
    pub fn export(&self, to: &Path) -> Fallible<()> {
        match self.state() {
            Some(state) => Ok(state.tree.export(to)?),
            None => Ok(()),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Media::Lossy(disk) = &mut self.media
            && let Err(error) = disk.unmount()
        {
            eprintln!("{} stays mounted: {error}", self.path.display());
        }
    }
}

impl LossyDisk {
    fn unmount(&mut self) -> Fallible<()> {
        let Some(session) = self.session.take() else { return Ok(()) };
        match session.umount_and_join() {
            // The kernel aborted the connection instead of closing it; it is unmounted either way.
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => Ok(()),
            ended => Ok(ended?),
        }
    }
}

fn copy_durably(from: &Path, to: &Path) -> std::io::Result<()> {
    if from.is_dir() {
        std::fs::create_dir_all(to)?;
        for entry in std::fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_durably(&from.join(&name), &to.join(&name))?;
        }
    } else {
        std::fs::write(to, std::fs::read(from)?)?;
    }
    std::fs::File::open(to)?.sync_all()
}

fn mount(path: &Path, shared: &SharedDiskState) -> Fallible<BackgroundSession> {
    let mut config = Config::default();
    config.mount_options = vec![MountOption::FSName("vltava-chaos".to_owned()), MountOption::NoAtime];
    config.acl = SessionACL::Owner;
    let session = Session::new(fs::LossyFs::new(shared.clone()), path, &config)
        .map_err(|error| format!("can't mount a disk at {}: {error}", path.display()))?;
    Ok(session.spawn()?)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;

    use rand::SeedableRng;
    use tempfile::TempDir;

    use super::*;

    /// `None` if this user can't mount one.
    fn disk(dir: &TempDir) -> Option<Disk> {
        match Disk::lossy(&dir.path().join("disk"), &dir.path().join("store")) {
            Ok(disk) => Some(disk),
            Err(error) => {
                vltava_tests::machine::skip(&error.to_string());
                None
            }
        }
    }

    #[test]
    fn a_mounted_disk_keeps_only_synced_data_in_a_power_cut() {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let Some(mut disk) = disk(&dir) else { return };
        let path = disk.path().to_owned();
        let write = |name: &str, bytes: &[u8], sync: bool| {
            let mut file = File::options().create(true).append(true).open(path.join(name)).unwrap();
            file.write_all(bytes).unwrap();
            if sync {
                file.sync_data().unwrap();
            }
        };
        write("kept", b"synced", true);
        File::open(&path).unwrap().sync_all().unwrap();
        write("kept", b", lost", false);
        write("nameless", b"synced", true);
        assert_eq!(fs::read(path.join("kept")).unwrap(), b"synced, lost");
        disk.power_cut(Loss::Everything, &mut StdRng::seed_from_u64(1)).unwrap();
        assert_eq!(fs::read(path.join("kept")).unwrap(), b"synced");
        assert!(!path.join("nameless").exists());
        write("kept", b" again", true);
        disk.wipe().unwrap();
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
    }

    #[test]
    fn a_hung_disk_resumes_when_it_is_healed() {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let Some(disk) = disk(&dir) else { return };
        let path = disk.path().join("file");
        std::fs::write(&path, b"before").unwrap();
        for (hang, writes) in [(Hang::Syncs, true), (Hang::Writes, false)] {
            disk.update_faults(|faults| faults.hang = Some(hang));
            let (progress, steps) = std::sync::mpsc::channel();
            let of_thread = path.clone();
            let writer = std::thread::spawn(move || {
                let mut file = File::options().append(true).open(of_thread).unwrap();
                progress.send("opened").unwrap();
                file.write_all(b", after").unwrap();
                progress.send("written").unwrap();
                file.sync_data().unwrap();
                progress.send("synced").unwrap();
            });
            let next = |limit| steps.recv_timeout(limit).ok();
            let soon = Duration::from_millis(200);
            let long = Duration::from_secs(20);
            assert_eq!(next(long), Some("opened"));
            if writes {
                assert_eq!(next(long), Some("written"));
            }
            assert_eq!(next(soon), None, "{hang:?}");
            assert!(std::fs::read(disk.path().join("file")).is_ok_and(|bytes| bytes.starts_with(b"before")));
            disk.update_faults(|faults| faults.hang = None);
            if !writes {
                assert_eq!(next(long), Some("written"));
            }
            assert_eq!(next(long), Some("synced"));
            writer.join().unwrap();
        }
        assert_eq!(fs::read(&path).unwrap(), b"before, after, after");
    }

    #[test]
    fn a_faulty_disk_returns_errors_and_delays() {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let Some(disk) = disk(&dir) else { return };
        let mut file = File::create(disk.path().join("file")).unwrap();
        file.write_all(&[1; 10_000]).unwrap();
        disk.update_faults(|faults| faults.fail_syncs = true);
        assert_eq!(file.sync_all().unwrap_err().raw_os_error(), Some(rustix::io::Errno::IO.raw_os_error()));
        disk.update_faults(|faults| *faults = DiskFaults { capacity: Some(15_000), ..DiskFaults::default() });
        file.sync_all().unwrap();
        let full = file.write_all(&[1; 10_000]).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
        let capacity = rustix::fs::statvfs(disk.path()).unwrap();
        assert!(capacity.f_bavail * capacity.f_bsize < 15_000);
        let slow = Slowdown { sync: Duration::from_millis(80), bytes_per_second: 1 << 30 };
        disk.update_faults(|faults| *faults = DiskFaults { slow: Some(slow), ..DiskFaults::default() });
        let began = std::time::Instant::now();
        file.sync_all().unwrap();
        assert!(began.elapsed() >= slow.sync);
        assert!(disk.counts().failed >= 2);
    }
}
