//! The descriptors of the kernel that simulated hosts have opened. A host loses them when its
//! process ends, whether its fibers can unwind or not.
//!
//! The hooks report each descriptor that a simulated fiber opens ([`adopt`]), and each one that any
//! thread closes ([`closing`]). The table belongs to the real process, because a `File` may leave
//! its simulation and its thread.
//!
//! - [`numbers`] keeps a `File` that outlives its host from reaching the files of other hosts.
//! - [`locks`] implements `flock` and record locks, and treats each host as a process of its own.

pub(crate) mod locks;
mod numbers;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::os::fd::{FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};

use libc::c_long;

use self::locks::Lock;
use self::numbers::Numbers;
use super::{RunId, SimState, running};
use crate::engine::fiber::thread_locals::Function;
use crate::engine::host::{DEFAULT_HOST, HostId};
use crate::engine::reactor;
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::frames;
use crate::spin::Spin;
use crate::sys;

/// The system calls whose result is a new descriptor.
const OPENING: &[c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_open,
    libc::SYS_openat,
    libc::SYS_openat2,
    libc::SYS_dup,
    libc::SYS_socket,
    libc::SYS_accept4,
    libc::SYS_eventfd2,
    libc::SYS_epoll_create1,
    libc::SYS_timerfd_create,
    libc::SYS_signalfd4,
    libc::SYS_inotify_init1,
    libc::SYS_memfd_create,
    libc::SYS_pidfd_open,
];

static TABLE: Spin<Table> =
    Spin::new(Table { open: BTreeMap::new(), locks: Vec::new(), numbers: Numbers::new() });

/// Whether the table has ever been used. Until then a `close` costs one load.
static IS_USED: AtomicBool = AtomicBool::new(false);

struct Table {
    /// The limit of the process on its descriptors bounds this map, and the list below.
    open: BTreeMap<RawFd, Open>,
    locks: Vec<Lock>,
    numbers: Numbers,
}

/// A descriptor that a host has opened.
struct Open {
    owner: Owner,
    /// The number of the fiber that has opened it.
    opener: u64,
    file: FileId,
    /// The address of the `FILE` of C that has the descriptor.
    stream: Option<usize>,
}

/// A host of one run.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Owner {
    run: RunId,
    host: HostId,
}

/// A file, whatever its name and its descriptor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileId {
    device: u64,
    inode: u64,
    is_regular: bool,
}

impl FileId {
    /// Returns `None` if `fd` is not open.
    fn of(fd: RawFd) -> Option<FileId> {
        let status = sys::file_status(fd).ok()?;
        let is_regular = status.st_mode & libc::S_IFMT == libc::S_IFREG;
        Some(FileId { device: status.st_dev, inode: status.st_ino, is_regular })
    }
}

/// Gives the new descriptor `fd` to the caller's host, and returns its number from now on.
/// Returns `fd` itself if it is negative, or if the caller has no simulated host.
///
/// # Safety
/// The caller owns `fd`, and nothing else knows its number.
#[inline]
pub(crate) unsafe fn adopt(fd: RawFd) -> RawFd {
    let Some((owner, opener)) = adopter(fd) else { return fd };
    let adopted = with_table(|table| {
        // SAFETY: the caller meets this function's conditions.
        let fd = unsafe { table.numbers.relocate(fd, |number| table.open.contains_key(&number)) };
        table.insert(fd, owner, opener);
        fd
    });
    adopted.unwrap_or(fd)
}

/// Makes a system call, and calls [`adopt`] for the descriptors that it opens. Returns a value or
/// `-errno`.
///
/// # Safety
/// The arguments are as the system call wants them.
#[inline]
pub(crate) unsafe fn system_call(number: c_long, arguments: [usize; 6]) -> isize {
    let [a, b, c, d, e, f] = arguments;
    // SAFETY: the caller meets this function's conditions.
    let result = unsafe { sys::syscall6(number, a, b, c, d, e, f) };
    if result < 0 || !is_simulated() {
        return result;
    }
    let ends = match number {
        libc::SYS_pipe2 => arguments[0],
        libc::SYS_socketpair => arguments[3],
        // With an existing descriptor, this call changes that descriptor and opens none.
        libc::SYS_signalfd4 if arguments[0] as RawFd >= 0 => return result,
        // SAFETY: the descriptor is new.
        _ if OPENING.contains(&number) => return unsafe { adopt(result as RawFd) } as isize,
        _ => return result,
    };
    let ends = ptr::with_exposed_provenance_mut::<[RawFd; 2]>(ends);
    // SAFETY: the kernel has just written two new descriptors there, at any alignment.
    unsafe { ends.write_unaligned(ends.read_unaligned().map(|end| adopt(end))) };
    result
}

/// Calls [`adopt`] for a descriptor that the runtime has opened without libc.
pub(crate) fn adopt_owned(fd: OwnedFd) -> OwnedFd {
    // SAFETY: `fd` was the only owner, and `adopt` returns an open descriptor for the same file.
    unsafe { OwnedFd::from_raw_fd(adopt(fd.into_raw_fd())) }
}

/// Gives `fd`, whose number the caller has chosen, to the caller's host.
pub(crate) fn adopt_in_place(fd: RawFd) {
    if let Some((owner, opener)) = adopter(fd) {
        with_table(|table| table.insert(fd, owner, opener));
    }
}

/// Notes that a stream of C has `fd`. The end of its host discards what the stream has buffered.
///
/// # Safety
/// The stream stays valid until [`closing`] is called for `fd`.
pub(crate) unsafe fn note_stream(fd: RawFd, stream: *mut libc::FILE) {
    with_table(|table| table.open.get_mut(&fd).map(|open| open.stream = Some(stream.expose_provenance())));
}

/// Whether the descriptors that the caller opens belong to a simulated host.
#[inline]
pub(crate) fn is_simulated() -> bool {
    caller().is_some()
}

/// Whether the caller is simulated, and `fd` is open but belongs to no host.
pub(crate) fn is_foreign(fd: RawFd) -> bool {
    is_simulated()
        && FileId::of(fd).is_some()
        && with_table(|table| table.open.contains_key(&fd)) != Some(true)
}

/// Whether the end of a host has closed `fd`, and its owner in the program has not done so yet.
pub(crate) fn is_revoked(fd: RawFd) -> bool {
    // Relaxed: see `closing`.
    IS_USED.load(Ordering::Relaxed) && with_table(|table| table.numbers.is_revoked(fd)) == Some(true)
}

/// Forgets `fd`, which the caller is about to close. Returns whether it [was revoked](is_revoked).
#[inline]
pub(crate) fn closing(fd: RawFd) -> bool {
    // Relaxed: whatever has passed a descriptor of the table to this thread has ordered the store.
    IS_USED.load(Ordering::Relaxed) && forget(fd)
}

#[cold]
fn forget(fd: RawFd) -> bool {
    let caller = caller().map(|(owner, _)| owner);
    let file = caller.and_then(|_| FileId::of(fd));
    let was_revoked = with_table(|table| {
        let opened = table.open.remove(&fd).map(|open| (open.owner, open.file));
        locks::closing(&mut table.locks, fd, caller.zip(file).or(opened));
        table.numbers.give_back(fd)
    });
    if let Some(file) = file {
        locks::wake_waiters(|wanted| wanted == file);
    }
    was_revoked == Some(true)
}

impl SimState {
    /// Closes the descriptors of a host, and releases its locks.
    pub(crate) fn close_files(&self, host: HostId) {
        let ended = Owner { run: self.run, host };
        end_owners(|open| open.owner == ended, |lock| lock.owner == ended);
        locks::wake_waiters(|_| true);
    }

    /// Closes the descriptors of all hosts, and releases their locks. A descriptor stays open, with
    /// its locks, if `is_kept` is true for its host and for the fiber that has opened it.
    pub(crate) fn close_files_of_run(&self, is_kept: impl Fn(HostId, u64) -> bool) {
        // Relaxed: this thread has stored it, if the run has used the table.
        if !IS_USED.load(Ordering::Relaxed) {
            return;
        }
        with_table(|table| {
            let is_ours = |owner: Owner| owner.run == self.run;
            let kept =
                table.open.extract_if(.., |_, it| is_ours(it.owner) && is_kept(it.owner.host, it.opener));
            let kept: Vec<RawFd> = kept.map(|(fd, _)| fd).collect();
            // What the test has locked through a descriptor from outside stays locked, too.
            let stays = |lock: &Lock| {
                kept.contains(&lock.fd)
                    || lock.owner.host == DEFAULT_HOST && !table.open.contains_key(&lock.fd)
            };
            table.locks.retain(|lock| !is_ours(lock.owner) || lock.is_of_process() || !stays(lock));
        });
        end_owners(|open| open.owner.run == self.run, |lock| lock.owner.run == self.run);
    }
}

/// Releases the selected locks, and closes the selected descriptors.
fn end_owners(is_closed: impl Fn(&Open) -> bool, is_released: impl Fn(&Lock) -> bool) {
    let closed = with_table(|table| {
        let loses_descriptor = |lock: &Lock| table.open.get(&lock.fd).is_some_and(&is_closed);
        // A close alone would not release the lock while a mapping of the file, or a starting child
        // process, still refers to the open file.
        table
            .locks
            .extract_if(.., |lock| is_released(lock) || loses_descriptor(lock))
            .for_each(Lock::release);
        let mut closed = Vec::new();
        for (fd, open) in table.open.extract_if(.., |_, open| is_closed(open)) {
            // Code that bypasses libc may have closed it, and another file may have the number.
            if FileId::of(fd) == Some(open.file) {
                open.discard_buffer();
                table.numbers.revoke(fd);
                // SAFETY: its owner may still use the number; `numbers` keeps other files off it.
                unsafe { sys::close_raw(fd) };
                closed.push(fd);
            }
        }
        closed
    });
    closed.into_iter().flatten().for_each(reactor::closing);
}

impl Table {
    fn insert(&mut self, fd: RawFd, owner: Owner, opener: u64) {
        if let Some(file) = FileId::of(fd) {
            self.numbers.note_open(fd);
            self.open.insert(fd, Open { owner, opener, file, stream: None });
        }
    }
}

impl Open {
    /// Empties the buffer of the stream. Otherwise libc would write it at the end of the program.
    fn discard_buffer(&self) {
        unsafe extern "C" {
            fn ftrylockfile(stream: *mut libc::FILE) -> libc::c_int;
            fn funlockfile(stream: *mut libc::FILE);
            fn __fpurge(stream: *mut libc::FILE);
        }
        let Some(stream) = self.stream.map(ptr::with_exposed_provenance_mut) else { return };
        // SAFETY: the promise of `note_stream`. The lock keeps other threads from the stream.
        unsafe {
            if ftrylockfile(stream) == 0 {
                __fpurge(stream);
                funlockfile(stream);
            }
        }
    }
}

/// Returns the host and the number of a simulated fiber that is not inside `hook::disabled`.
#[inline]
fn caller() -> Option<(Owner, u64)> {
    Worker::with_current_fiber(|worker, fiber| {
        let sim = worker.sim()?;
        // A simulation without hooks begins the count of each fiber at one.
        let is_exempt = fiber.hooks_off.get() > u32::from(!worker.shared().config().hooks);
        (!is_exempt).then(|| (Owner { run: sim.run, host: fiber.host() }, fiber.id))
    })?
}

/// Returns the [`caller`], unless `fd` belongs to the whole program: it is a standard stream, or a
/// static or a thread-local opens it once for all hosts and runs.
#[inline]
fn adopter(fd: RawFd) -> Option<(Owner, u64)> {
    caller().filter(|_| fd > libc::STDERR_FILENO && running::is_any() && !is_initialising())
}

#[cold]
fn is_initialising() -> bool {
    let initialisers = [Function::Once, Function::OnceCell, Function::Initialiser].map(Function::addresses);
    let mut is_inside = false;
    frames::walk(|frame| {
        is_inside = initialisers.iter().any(|functions| functions.find(frame.ip().addr()).is_some());
        !is_inside
    });
    is_inside
}

/// Calls `body` with the table. Returns `None` in a forked child, where another thread may have
/// left the lock taken, and in a signal handler or an allocator that has interrupted `body`.
fn with_table<R>(body: impl FnOnce(&mut Table) -> R) -> Option<R> {
    thread_local! {
        static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
    }

    if !running::is_same_process() || IS_INSIDE.replace(true) {
        return None;
    }
    // Relaxed: see `closing`.
    IS_USED.store(true, Ordering::Relaxed);
    let result = TABLE.lock(body);
    IS_INSIDE.set(false);
    Some(result)
}
