//! The FUSE file system of a lossy disk: maps operations to the tree and applies the disk's faults.

use std::ffi::OsStr;
use std::time::{Duration, Instant, SystemTime};

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr,
    WriteFlags,
};

use super::file::BLOCK;
use super::tree::{Content, Ino, Tree, TreeError};
use super::{CAPACITY, DiskState, Hang, SharedDiskState};

/// For the kernel's caches. Only the kernel changes the tree while it is mounted, so they never go stale.
const CACHE_TTL: Duration = Duration::from_secs(3600);
/// How soon a slow or hung disk notices that it was healed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub struct LossyFs {
    shared: SharedDiskState,
}

impl From<TreeError> for Errno {
    fn from(error: TreeError) -> Self {
        match error {
            TreeError::NotFound => Errno::ENOENT,
            TreeError::Exists => Errno::EEXIST,
            TreeError::NotEmpty => Errno::ENOTEMPTY,
            TreeError::NotDirectory => Errno::ENOTDIR,
            TreeError::IsDirectory => Errno::EISDIR,
            TreeError::Backing(error) => {
                // Not an injected fault: the reader of the results must know that the machine itself failed.
                eprintln!("the backing storage of a lossy disk failed: {error}");
                Errno::EIO
            }
        }
    }
}

fn attributes(tree: &Tree, ino: Ino) -> Result<FileAttr, TreeError> {
    let inode = tree.inode(ino)?;
    let (kind, size, nlink) = match &inode.content {
        Content::File(file) => (FileType::RegularFile, file.size(), 1),
        Content::Directory(_) => (FileType::Directory, BLOCK, 2),
    };
    Ok(FileAttr {
        ino: INodeNo(ino.0),
        size,
        blocks: size.div_ceil(512),
        atime: inode.modified,
        mtime: inode.modified,
        ctime: inode.modified,
        crtime: SystemTime::UNIX_EPOCH,
        kind,
        perm: inode.mode,
        nlink,
        uid: rustix::process::getuid().as_raw(),
        gid: rustix::process::getgid().as_raw(),
        rdev: 0,
        blksize: BLOCK as u32,
        flags: 0,
    })
}

impl LossyFs {
    pub(super) fn new(shared: SharedDiskState) -> Self {
        Self { shared }
    }

    /// Sleeps for the delay of a slow disk, or until the disk is healed.
    fn delay(&self, time: impl Fn(super::Slowdown) -> Duration) {
        let began = Instant::now();
        loop {
            let wanted = self.shared.lock().faults.slow.map_or(Duration::ZERO, &time);
            let left = wanted.saturating_sub(began.elapsed());
            if left.is_zero() {
                return;
            }
            std::thread::sleep(POLL_INTERVAL.min(left));
        }
    }

    /// Runs `operation` now, or on another thread once the hang has ended, so that only its caller blocks.
    fn run_after_hang(&self, blocked_by: &'static [Hang], operation: impl FnOnce(&Self) + Send + 'static) {
        let is_hung =
            |this: &Self| this.shared.lock().faults.hang.is_some_and(|hang| blocked_by.contains(&hang));
        if !is_hung(self) {
            return operation(self);
        }
        let this = self.clone();
        // At most one thread for each of the node's few threads.
        std::thread::spawn(move || {
            while is_hung(&this) {
                std::thread::sleep(POLL_INTERVAL);
            }
            operation(&this);
        });
    }

    fn write_at(&self, ino: Ino, offset: u64, data: &[u8]) -> Result<(), Errno> {
        let mut state = self.shared.lock();
        let DiskState { tree, faults, counts } = &mut *state;
        counts.writes += 1;
        if faults.fail_writes {
            counts.failed += 1;
            return Err(Errno::EIO);
        }
        let end = offset + data.len() as u64;
        let grows = end.saturating_sub(tree.file(ino)?.size());
        if faults.capacity.is_some_and(|capacity| grows > 0 && tree.used() + grows > capacity) {
            counts.failed += 1;
            return Err(Errno::ENOSPC);
        }
        tree.file(ino)?.write(offset, data).map_err(TreeError::Backing)?;
        Ok(tree.touch(ino, None)?)
    }

    fn sync_file(&self, ino: Ino) -> Result<(), Errno> {
        let mut state = self.shared.lock();
        let DiskState { tree, faults, counts } = &mut *state;
        counts.syncs += 1;
        if faults.fail_syncs {
            counts.failed += 1;
            tree.file(ino)?.fail_sync();
            return Err(Errno::EIO);
        }
        tree.file(ino)?.sync();
        Ok(())
    }

    fn entry(&self, found: Result<Ino, TreeError>, tree: &Tree, reply: ReplyEntry) {
        match found.and_then(|ino| attributes(tree, ino)) {
            Ok(attributes) => reply.entry(&CACHE_TTL, &attributes, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }
}

fn reply_empty(done: Result<(), Errno>, reply: ReplyEmpty) {
    match done {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

impl Filesystem for LossyFs {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let state = self.shared.lock();
        self.entry(state.tree.lookup(Ino(parent.0), name), &state.tree, reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(&self.shared.lock().tree, Ino(ino.0)) {
            Ok(attributes) => reply.attr(&CACHE_TTL, &attributes),
            Err(error) => reply.error(error.into()),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        new: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let ino = Ino(ino.0);
        let mut state = self.shared.lock();
        if state.faults.fail_writes && new.size.is_some() {
            state.counts.failed += 1;
            return reply.error(Errno::EIO);
        }
        let resized = match new.size {
            Some(size) => state.tree.file(ino).and_then(|file| Ok(file.set_size(size)?)),
            None => Ok(()),
        };
        let done = resized
            .and_then(|()| state.tree.touch(ino, new.mode.map(|mode| mode.bits())))
            .and_then(|()| attributes(&state.tree, ino));
        match done {
            Ok(attributes) => reply.attr(&CACHE_TTL, &attributes),
            Err(error) => reply.error(error.into()),
        }
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: FileType,
        new: Mode,
        umask: Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mut state = self.shared.lock();
        let created = state.tree.create(Ino(parent.0), name, (new - umask).bits());
        self.entry(created, &state.tree, reply);
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mut state = self.shared.lock();
        let created = state.tree.create_directory(Ino(parent.0), name, (new - umask).bits());
        self.entry(created, &state.tree, reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.shared.lock().tree.unlink(Ino(parent.0), name).map_err(Errno::from), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(
            self.shared.lock().tree.remove_directory(Ino(parent.0), name).map_err(Errno::from),
            reply,
        );
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        to_parent: INodeNo,
        to: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let done = self.shared.lock().tree.rename(Ino(parent.0), name, Ino(to_parent.0), to);
        reply_empty(done.map_err(Errno::from), reply);
    }

    fn open(&self, _: &Request, ino: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        match self.shared.lock().tree.opened(Ino(ino.0)) {
            Ok(()) => reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE),
            Err(error) => reply.error(error.into()),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new: Mode,
        umask: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut state = self.shared.lock();
        if state.faults.fail_writes {
            state.counts.failed += 1;
            return reply.error(Errno::EIO);
        }
        let created = state.tree.create(Ino(parent.0), name, (new - umask).bits());
        let opened = created.and_then(|ino| {
            state.tree.opened(ino)?;
            attributes(&state.tree, ino)
        });
        match opened {
            Ok(attributes) => {
                reply.created(
                    &CACHE_TTL,
                    &attributes,
                    Generation(0),
                    FileHandle(0),
                    FopenFlags::FOPEN_KEEP_CACHE,
                );
            }
            Err(error) => reply.error(error.into()),
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut state = self.shared.lock();
        let read = state.tree.file(Ino(ino.0)).and_then(|file| Ok(file.read(offset, size as usize)?));
        match read {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error.into()),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let len = data.len() as u32;
        let data = data.to_vec();
        self.run_after_hang(&[Hang::Writes], move |this| {
            this.delay(|slow| Duration::from_secs_f64(f64::from(len) / slow.bytes_per_second.max(1) as f64));
            match this.write_at(Ino(ino.0), offset, &data) {
                Ok(()) => reply.written(len),
                Err(error) => reply.error(error),
            }
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        // Closing a file syncs nothing.
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.shared.lock().tree.closed(Ino(ino.0));
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.run_after_hang(&[Hang::Syncs, Hang::Writes], move |this| {
            this.delay(|slow| slow.sync);
            reply_empty(this.sync_file(Ino(ino.0)), reply);
        });
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.run_after_hang(&[Hang::Syncs, Hang::Writes], move |this| {
            this.delay(|slow| slow.sync);
            let mut state = this.shared.lock();
            if state.faults.fail_syncs {
                state.counts.failed += 1;
                return reply.error(Errno::EIO);
            }
            reply_empty(state.tree.sync_directory(Ino(ino.0)).map_err(Errno::from), reply);
        });
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let state = self.shared.lock();
        let directory = match state.tree.directory(Ino(ino.0)) {
            Ok(directory) => directory,
            Err(error) => return reply.error(error.into()),
        };
        // The inode of `..` does not matter: the kernel resolves it itself.
        let dots = [(OsStr::new("."), Ino(ino.0)), (OsStr::new(".."), Ino(ino.0))];
        let names = directory.entries.iter().map(|(name, ino)| (name.as_os_str(), *ino));
        for (at, (name, ino)) in (1..).zip(dots.into_iter().chain(names)).skip(offset as usize) {
            let kind = match state.tree.inode(ino).map(|inode| &inode.content) {
                Ok(Content::Directory(_)) => FileType::Directory,
                _ => FileType::RegularFile,
            };
            if reply.add(INodeNo(ino.0), at, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let state = self.shared.lock();
        let capacity = state.faults.capacity.unwrap_or(CAPACITY);
        let free = capacity.saturating_sub(state.tree.used()) / BLOCK;
        reply.statfs(capacity / BLOCK, free, free, 1 << 20, 1 << 20, BLOCK as u32, 255, BLOCK as u32);
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        how: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mut state = self.shared.lock();
        if state.faults.capacity.is_some_and(|capacity| state.tree.used() + length > capacity) {
            state.counts.failed += 1;
            return reply.error(Errno::ENOSPC);
        }
        let done = match how {
            // It only reserves space, which needs no work here.
            FallocateFlags::FALLOC_FL_KEEP_SIZE => Ok(()),
            _ if how.is_empty() => state.tree.file(Ino(ino.0)).and_then(|file| {
                let end = offset + length;
                if end > file.size() {
                    file.set_size(end)?;
                }
                Ok(())
            }),
            _ => return reply.error(Errno::EOPNOTSUPP),
        };
        reply_empty(done.map_err(Errno::from), reply);
    }
}
