//! The disk as the kernel sees it.

use std::ffi::OsStr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use fuser::{
    AccessFlags, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};
use rand::RngExt;
use tokio::time::Instant;

use super::flip::Flip;
use super::volume::{Refusal, Volume};

/// Nothing is remembered by the kernel: what is on the disk may change behind
/// its back.
const NOT_AT_ALL: Duration = Duration::ZERO;
/// File systems write their journal by themselves after some time.
const JOURNAL: Duration = Duration::from_secs(5);
/// Nothing is cached, and closing a file has nothing to wait for.
const OPENED: FopenFlags = FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_NOFLUSH);
const BLOCK: u32 = 4096;

/// What is wrong with a disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct Trouble {
    /// `fsync` takes so long.
    pub slow: Duration,
    /// One of so many writes and syncs fails with EIO; 0 for none.
    pub errors: u32,
    /// Free bytes that are left at most.
    pub free: Option<u64>,
}

/// What the mounted file system and its owner share.
pub struct State {
    pub volume: Volume,
    pub trouble: Trouble,
    /// The bits that were flipped last.
    pub flip: Option<Flip>,
    journaled: Instant,
}

pub type Shared = Arc<Mutex<State>>;

pub fn shared(size: u64) -> Shared {
    let (volume, trouble) = (Volume::new(size), Trouble::default());
    Arc::new(Mutex::new(State { volume, trouble, flip: None, journaled: Instant::now() }))
}

pub struct Mounted(pub Shared);

fn errno(refusal: Refusal) -> Errno {
    match refusal {
        Refusal::Missing => Errno::ENOENT,
        Refusal::Exists => Errno::EEXIST,
        Refusal::NotEmpty => Errno::ENOTEMPTY,
        Refusal::NoSpace => Errno::ENOSPC,
        Refusal::IsDirectory => Errno::EISDIR,
        Refusal::NotDirectory => Errno::ENOTDIR,
        Refusal::NotSupported => Errno::EOPNOTSUPP,
    }
}

impl State {
    fn free(&self) -> u64 {
        let free = self.volume.size.saturating_sub(self.volume.used());
        self.trouble.free.map_or(free, |most| free.min(most))
    }

    /// Whether a write that makes a file longer has room.
    fn has_room(&self, number: u64, end: u64) -> bool {
        let length = self.volume.file(number).map_or(0, |file| file.content.len() as u64);
        end <= length || end - length <= self.free()
    }

    fn fails(&self) -> bool {
        self.trouble.errors > 0 && rand::rng().random_range(0..self.trouble.errors) == 0
    }

    fn attributes(&self, number: u64) -> Option<FileAttr> {
        let directory = self.volume.is_directory(number);
        let size = match self.volume.file(number) {
            Some(file) => file.content.len() as u64,
            None if directory => 0,
            None => return None,
        };
        let time = SystemTime::UNIX_EPOCH;
        Some(FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(u64::from(BLOCK)) * u64::from(BLOCK / 512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind: if directory { FileType::Directory } else { FileType::RegularFile },
            perm: if directory { 0o700 } else { 0o600 },
            nlink: if directory { 2 } else { self.volume.links(number) },
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: BLOCK,
            flags: 0,
        })
    }
}

impl Mounted {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock().expect("no panic while it is held");
        if state.journaled.elapsed() > JOURNAL {
            state.volume.sync_names();
            state.journaled = Instant::now();
        }
        work(&mut state)
    }

    fn entry(&self, number: Result<u64, Refusal>, reply: ReplyEntry) {
        let found = number.and_then(|number| self.with(|state| state.attributes(number)).ok_or(Refusal::Missing));
        match found {
            Ok(attributes) => reply.entry(&NOT_AT_ALL, &attributes, Generation(0)),
            Err(refusal) => reply.error(errno(refusal)),
        }
    }

    fn empty(result: Result<(), Refusal>, reply: ReplyEmpty) {
        match result {
            Ok(()) => reply.ok(),
            Err(refusal) => reply.error(errno(refusal)),
        }
    }

    /// Answers a sync, after a while if the disk is slow. What is synced is
    /// safe only once it is answered.
    fn sync(&self, reply: ReplyEmpty, work: impl FnOnce(&mut State) + Send + 'static) {
        let (slow, fails) = self.with(|state| (state.trouble.slow, state.fails()));
        if fails {
            reply.error(Errno::EIO);
            return;
        }
        let state = Arc::clone(&self.0);
        let finish = move || {
            work(&mut state.lock().expect("no panic while it is held"));
            reply.ok();
        };
        if slow.is_zero() {
            finish();
        } else {
            std::thread::spawn(move || {
                #[allow(clippy::disallowed_methods, reason = "this is the slowness that was asked for")]
                std::thread::sleep(slow);
                finish();
            });
        }
    }
}

impl Filesystem for Mounted {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let number = self.with(|state| state.volume.find(parent.0, name)).ok_or(Refusal::Missing);
        self.entry(number, reply);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.with(|state| state.attributes(number.0)) {
            Some(attributes) => reply.attr(&NOT_AT_ALL, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        number: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _kill: bool,
        reply: ReplyAttr,
    ) {
        let changed = self.with(|state| {
            if let Some(size) = changes.size {
                if !state.has_room(number.0, size) {
                    return Err(Refusal::NoSpace);
                }
                state.volume.resize(number.0, size)?;
                if let Some(flip) = &mut state.flip {
                    flip.note_length(number.0, size);
                }
            }
            state.attributes(number.0).ok_or(Refusal::Missing)
        });
        match changed {
            Ok(attributes) => reply.attr(&NOT_AT_ALL, &attributes),
            Err(refusal) => reply.error(errno(refusal)),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _mode: Mode,
        _umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.entry(self.with(|state| state.volume.create(parent.0, name, true)), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        Self::empty(self.with(|state| state.volume.remove(parent.0, name, false)), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        Self::empty(self.with(|state| state.volume.remove(parent.0, name, true)), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if flags.is_empty() {
            Self::empty(self.with(|state| state.volume.rename((parent.0, name), (to.0, new))), reply);
        } else {
            reply.error(Errno::EINVAL);
        }
    }

    fn link(&self, _: &Request, number: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let linked = self.with(|state| state.volume.link(number.0, parent.0, name));
        self.entry(linked.map(|()| number.0), reply);
    }

    fn open(&self, _: &Request, number: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        self.with(|state| state.volume.opened(number.0));
        reply.opened(FileHandle(0), OPENED);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _mode: Mode,
        _umask: Mode,
        _: OpenFlags,
        _kill: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let created = self.with(|state| {
            let number = state.volume.create(parent.0, name, false)?;
            state.volume.opened(number);
            state.attributes(number).ok_or(Refusal::Missing)
        });
        match created {
            Ok(attributes) => {
                reply.created(&NOT_AT_ALL, &attributes, Generation(0), FileHandle(0), OPENED);
            }
            Err(refusal) => reply.error(errno(refusal)),
        }
    }

    fn read(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let data = self.with(|state| {
            let content = &state.volume.file(number.0)?.content;
            let from = (offset as usize).min(content.len());
            let data = content[from..(from + size as usize).min(content.len())].to_vec();
            if let Some(flip) = &mut state.flip {
                flip.note_read(number.0, from, &data);
            }
            Some(data)
        });
        match data {
            Some(data) => reply.data(&data),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn write(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.with(|state| {
            if state.fails() {
                return Err(Errno::EIO);
            }
            if !state.has_room(number.0, offset + data.len() as u64) {
                return Err(Errno::ENOSPC);
            }
            state.volume.write(number.0, offset, data).map_err(errno)
        });
        match written {
            Ok(()) => reply.written(data.len() as u32),
            Err(error) => reply.error(error),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.with(|state| state.volume.closed(number.0));
        reply.ok();
    }

    fn fsync(&self, _: &Request, number: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(reply, move |state| state.volume.sync_file(number.0));
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(reply, |state| state.volume.sync_names());
    }

    fn readdir(&self, _: &Request, number: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let listed = self.with(|state| {
            let names = state.volume.list(number.0).into_iter();
            names.map(|(name, number)| (name, number, state.volume.is_directory(number))).collect::<Vec<_>>()
        });
        for (index, (name, number, directory)) in listed.into_iter().enumerate().skip(offset as usize) {
            let kind = if directory { FileType::Directory } else { FileType::RegularFile };
            if reply.add(INodeNo(number), index as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let (size, free) = self.with(|state| (state.volume.size, state.free()));
        let blocks = |bytes: u64| bytes / u64::from(BLOCK);
        reply.statfs(blocks(size), blocks(free), blocks(free), 1 << 20, 1 << 20, BLOCK, 255, BLOCK);
    }

    fn access(&self, _: &Request, _: INodeNo, _: AccessFlags, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fallocate(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let end = offset + length;
        let result = self.with(|state| match mode {
            _ if !state.has_room(number.0, end) => Err(Refusal::NoSpace),
            // Room for later, which nobody can see.
            FallocateFlags::FALLOC_FL_KEEP_SIZE => Ok(()),
            _ if mode.is_empty() => {
                let now = state.volume.file(number.0).map_or(0, |file| file.content.len() as u64);
                if end > now { state.volume.resize(number.0, end) } else { Ok(()) }
            }
            // Holes and the like.
            _ => Err(Refusal::NotSupported),
        });
        Self::empty(result, reply);
    }
}
