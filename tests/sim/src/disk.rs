//! A machine's disk: a `MemoryStorage` whose syncs take simulated time, and whose changes are traced.
//!
//! It outlives processes: each start gets a new handle, and earlier handles fail after the crash.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use vltava_storage::hang_detection::tracked;
use vltava_storage::{
    CrashMode, DetachedFile, Fault, FileSystemSpace, MemoryStorage, Rot, Storage, StorageFile, StorageLock,
};
use vltava_threads::simulator;

use crate::allocator;
use crate::clock::Millis;
use crate::host::{self, HostId};
use crate::random::{self, Random};
use crate::settings;
use crate::trace;

/// How often a read misses the page cache. A fetch reads three times, so about half of all fetches do.
const EVICTED_PERMILLE: u64 = 200;

/// The size of each log directory's file system in a run without an operator. No workload fills it within an hour.
pub const VOLUME_BYTES: u64 = 1 << 30;

/// Depends on the seed and on the current faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncLatency {
    /// The probability that a sync takes simulated time.
    pub slow_permille: u64,
    pub slow_min: Millis,
    pub slow_max: Millis,
}

/// Which calls block until the disk is healed. Then they complete normally.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HangingCalls {
    Nothing,
    Syncs,
    /// Syncs and all other calls that change something.
    Changes,
}

/// They last until the disk is healed, across restarts of the process.
#[derive(Clone, Default, Debug)]
pub struct DiskFaults {
    pub faults: Vec<Fault>,
    /// In bytes; `None` is unlimited.
    pub capacity: Option<u64>,
}

#[derive(Clone)]
pub struct SimDisk(Arc<DiskHandle>);

struct DiskHandle {
    host: HostId,
    memory: MemoryStorage,
    state: Arc<Mutex<DiskState>>,
}

/// What outlives a process.
struct DiskState {
    sync_latency: SyncLatency,
    hanging: HangingCalls,
    injected: DiskFaults,
    /// How much of each log directory's file system other programs use.
    foreign_percent: BTreeMap<&'static str, u64>,
    random: Random,
    /// Decides which reads miss the page cache.
    evictions: Random,
}

struct SimFile {
    disk: SimDisk,
    file: Arc<dyn StorageFile>,
    path: String,
}

impl SimDisk {
    /// An empty disk.
    pub fn new(seed: u64, host: HostId, sync_latency: SyncLatency) -> Self {
        let random = random::stream(seed, &format!("disk {}", host.0));
        let state = DiskState {
            sync_latency,
            hanging: HangingCalls::Nothing,
            injected: DiskFaults::default(),
            foreign_percent: BTreeMap::new(),
            random,
            evictions: random::stream(seed, &format!("page cache {}", host.0)),
        };
        let disk = Self(Arc::new(DiskHandle {
            host,
            memory: MemoryStorage::new(),
            state: Arc::new(Mutex::new(state)),
        }));
        disk.apply_volumes();
        disk
    }

    /// The disk as a restart finds it after a crash. From now on this handle and its open files fail.
    pub fn crash(&self, random: &mut Random, mode: CrashMode) -> Self {
        trace::note("crash", &[self.0.host.0, mode as u64], format_args!("{} {mode:?}", self.0.host));
        self.with_contents(self.0.memory.crash(random, mode))
    }

    /// The same machine's disk with other contents. From now on this handle and its open files fail.
    pub fn replaced(&self, random: &mut Random, contents: MemoryStorage) -> Self {
        trace::note("replace disk", &[self.0.host.0], format_args!("{}", self.0.host));
        self.0.memory.crash(random, CrashMode::Kill);
        self.with_contents(contents)
    }

    fn with_contents(&self, memory: MemoryStorage) -> Self {
        let disk = Self(Arc::new(DiskHandle { host: self.0.host, memory, state: self.0.state.clone() }));
        disk.apply_faults();
        disk.apply_volumes();
        disk
    }

    /// What a power cut now would leave.
    pub fn snapshot(&self, random: &mut Random) -> MemoryStorage {
        self.0.memory.survivor(random, CrashMode::LoseUnsynced)
    }

    /// A copy without the broker's data.
    pub fn without_log_dirs(&self, random: &mut Random) -> MemoryStorage {
        let copy = self.snapshot(random);
        for dir in settings::get().log_dirs.iter().map(Path::new) {
            if copy.exists(dir).expect("a copy has no faults") {
                copy.remove_dir_all(dir).expect("the directory exists");
            }
        }
        copy.sync_dir(Path::new("/")).expect("a copy has no faults");
        copy
    }

    /// The bytes of all files.
    pub fn used(&self) -> u64 {
        self.0.memory.used()
    }

    /// The contents as its process sees them, for invariants.
    pub fn contents(&self) -> &MemoryStorage {
        &self.0.memory
    }

    pub fn set_sync_latency(&self, sync_latency: SyncLatency) {
        self.state().sync_latency = sync_latency;
    }

    pub fn set_hanging(&self, hanging: HangingCalls) {
        self.state().hanging = hanging;
    }

    pub fn set_faults(&self, injected: DiskFaults) {
        self.state().injected = injected;
        self.apply_faults();
    }

    pub fn has_faults(&self) -> bool {
        let injected = &self.state().injected;
        !injected.faults.is_empty() || injected.capacity.is_some()
    }

    /// Whether a fault applies to the files in this directory.
    pub fn is_failing(&self, dir: &Path) -> bool {
        self.state().injected.faults.iter().any(|fault| dir.starts_with(&fault.path))
    }

    pub fn fill(&self, log_dir: &'static str, percent: u64) {
        self.state().foreign_percent.insert(log_dir, percent);
        self.apply_volumes();
    }

    pub fn is_filled(&self, dir: &Path) -> bool {
        self.state().foreign_percent.iter().any(|(log_dir, percent)| *percent > 0 && dir.starts_with(log_dir))
    }

    fn apply_volumes(&self) {
        for dir in settings::get().log_dirs.iter().filter(|_| crate::healing::is_enabled()) {
            let percent = self.state().foreign_percent.get(dir).copied().unwrap_or(0);
            self.0.memory.set_volume(Path::new(dir), VOLUME_BYTES, VOLUME_BYTES / 100 * percent);
        }
    }

    fn apply_faults(&self) {
        let injected = self.state().injected.clone();
        self.0.memory.heal();
        injected.faults.into_iter().for_each(|fault| self.0.memory.inject(fault));
        self.0.memory.set_capacity(injected.capacity);
    }

    /// Flips a bit of synced data in a file that `wanted` accepts, if there is one.
    pub fn flip_bit(&self, random: &mut Random, wanted: &dyn Fn(&Path) -> bool) -> Option<Rot> {
        self.0.memory.rot(random, wanted)
    }

    /// Whether a flipped bit is still on the disk.
    pub fn has_flip(&self, rot: &Rot) -> bool {
        self.0.memory.has(rot)
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note<T>(&self, operation: &'static str, path: &str, number: u64, result: &io::Result<T>) {
        let failed = u64::from(result.is_err());
        let sum = u64::from(crc32c::crc32c(path.as_bytes()));
        trace::note(
            operation,
            &[self.0.host.0, sum, number, failed],
            format_args!("{} {path} {number}{}", self.0.host, if result.is_err() { " failed" } else { "" }),
        );
    }

    /// Blocks while changes hang, and rejects calls of a process that has exited.
    /// Makes a change, unless the process has ended. The disk's contents do not count as the process's memory.
    fn change<T>(&self, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.wait_while(HangingCalls::Changes);
        if host::is_dying(self.0.host) {
            Err(io::Error::other("the process has ended"))
        } else {
            allocator::uncounted(change)
        }
    }

    /// Blocks while at least these calls hang. Only threads can block: inline work on a runtime does not.
    fn wait_while(&self, hanging: HangingCalls) {
        let is_over = || self.state().hanging < hanging;
        if !is_over()
            && let Some(simulator) = simulator()
            && crate::scheduler::is_simulated_thread()
        {
            tracked(|| simulator.park(&is_over, None));
        }
    }

    fn sync_file(&self, path: &str, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.wait_for_sync();
        let result = self.change(sync);
        self.note("sync", path, 0, &result);
        result
    }

    /// Simulates the latency of a sync, which only threads can wait for.
    fn wait_for_sync(&self) {
        self.wait_while(HangingCalls::Syncs);
        let mut state = self.state();
        let DiskState { sync_latency, random, .. } = &mut *state;
        if sync_latency.slow_permille == 0 || random.random_range(0..1000) >= sync_latency.slow_permille {
            return;
        }
        let millis = random.random_range(sync_latency.slow_min..=sync_latency.slow_max);
        drop(state);
        if let Some(simulator) = simulator()
            && crate::scheduler::is_simulated_thread()
        {
            tracked(|| simulator.park(&|| false, Some(Duration::from_millis(millis))));
        }
    }
}

impl Storage for SimDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let file = self.change(|| self.0.memory.create(path));
        let path = path.to_string_lossy().into_owned();
        self.note("create", &path, 0, &file);
        Ok(Arc::new(SimFile { disk: self.clone(), file: file?, path }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let file = self.0.memory.open(path)?;
        Ok(Arc::new(SimFile { disk: self.clone(), file, path: path.to_string_lossy().into_owned() }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.memory.exists(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.memory.list(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.change(|| self.0.memory.create_dir_all(dir))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let result = self.change(|| self.0.memory.rename(from, to));
        self.note("rename", &to.to_string_lossy(), 0, &result);
        result
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let result = self.change(|| self.0.memory.remove(path));
        self.note("remove", &path.to_string_lossy(), 0, &result);
        result
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        let result = self.change(|| self.0.memory.remove_dir_all(dir));
        self.note("remove", &dir.to_string_lossy(), 1, &result);
        result
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.wait_for_sync();
        let result = self.change(|| self.0.memory.sync_dir(dir));
        self.note("sync", &dir.to_string_lossy(), 1, &result);
        result
    }

    fn space(&self, dir: &Path) -> io::Result<FileSystemSpace> {
        self.0.memory.space(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn StorageLock>>> {
        self.0.memory.lock(path)
    }
}

impl StorageFile for SimFile {
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(pos, buf)
    }

    fn read_cached(&self, pos: u64, len: usize) -> Option<Vec<u8>> {
        let is_evicted = self.disk.state().evictions.random_range(0..1000) < EVICTED_PERMILLE;
        if is_evicted { None } else { self.file.read_cached(pos, len) }
    }

    fn write_all_at(&self, pos: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        let result = self.disk.change(|| self.file.write_all_at(pos, slices));
        self.disk.note("write", &self.path, pos, &result);
        result
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let result = self.disk.change(|| self.file.set_len(len));
        self.disk.note("set-len", &self.path, len, &result);
        result
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.sync_file(&self.path, || self.file.sync_data())
    }

    fn detach(&self) -> Option<DetachedFile> {
        let detached = self.file.detach()?;
        let disk = self.disk.clone();
        let path = self.path.clone();
        let sync_data = Box::new(move || disk.sync_file(&path, &detached.sync_data));
        Some(DetachedFile { len_max: detached.len_max, sync_data })
    }

    fn allocate_zeroed(&self, len: u64) -> io::Result<()> {
        let result = self.disk.change(|| self.file.allocate_zeroed(len));
        self.disk.note("allocate", &self.path, len, &result);
        result
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        let result = self.disk.change(|| self.file.reserve(len));
        self.disk.note("reserve", &self.path, len, &result);
        result
    }
}
