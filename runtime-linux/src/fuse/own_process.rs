//! Runs a system call that waits for the daemon's own mount, in a process of its own.
//!
//! Such a wait cannot be interrupted. If a thread of the daemon were in one when the daemon is
//! killed, nobody would answer, so the daemon could never exit. It would keep its locks and ports,
//! and no new daemon could start. A separate process keeps none of these, and it ends when the next
//! daemon resumes or aborts the mount.
//!
//! The process shares the daemon's memory while the calling thread is suspended, as in
//! posix_spawn(3). So it starts quickly, and the job can be a closure.

use std::{
    ffi::{c_int, c_uint, c_void},
    mem::MaybeUninit,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use rustix::{io::Errno, process::Signal};

/// Size of the process's stack, which is a part of the calling thread's.
const STACK_BYTES: usize = 256 << 10;
/// The first descriptor after standard error.
const FIRST_OWN: c_uint = 3;

/// Runs `job` and waits for it. The job may use the descriptors in `kept` and those that it opens
/// itself, but no others, so it must not log.
///
/// # Errors
/// What the job returns, or `EIO` if the process was killed.
pub(super) fn run(
    kept: &[BorrowedFd<'_>],
    mut job: impl FnMut() -> Result<(), Errno>,
) -> Result<(), Errno> {
    extern "C" fn enter(body: *mut c_void) -> c_int {
        // SAFETY: `run` passes a pointer to this type, and is suspended until the process ends.
        unsafe { (*body.cast::<&mut dyn FnMut()>())() };
        0
    }
    #[repr(align(16))]
    struct Stack(#[expect(dead_code, reason = "the process uses it")] [u8; STACK_BYTES]);

    let mut kept: Vec<c_uint> = kept.iter().map(|fd| fd.as_raw_fd().unsigned_abs()).collect();
    kept.sort_unstable();
    let mut result = Err(Errno::IO);
    let mut body: &mut dyn FnMut() = &mut || {
        // It fails only for a signal that does not exist.
        let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
        block_signals();
        close_all_but(&kept);
        result = job();
    };
    let mut stack = MaybeUninit::<Stack>::uninit();
    // No signal announces the end, so no other thread reaps the process.
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES;
    // SAFETY: this thread is suspended until the process has ended, so the process is the only user
    // of `stack`, of `body` and of the thread's local variables. The stack grows downwards.
    let process = unsafe {
        libc::clone(enter, stack.as_mut_ptr().add(1).cast(), flags, (&raw mut body).cast())
    };
    if process < 0 {
        // A limit on processes must not keep data from being written.
        return job();
    }
    // SAFETY: no memory is involved.
    while unsafe { libc::waitpid(process, std::ptr::null_mut(), libc::__WCLONE) } < 0
        && std::io::Error::last_os_error().kind() == std::io::ErrorKind::Interrupted
    {}
    result
}

/// The daemon's signal handlers write to descriptors that this process does not have.
fn block_signals() {
    let mut all = MaybeUninit::uninit();
    // SAFETY: the first call initialises the set that the second one reads.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::sigprocmask(libc::SIG_BLOCK, all.as_ptr(), std::ptr::null_mut());
    }
}

/// Gives this process a descriptor table of its own with nothing but `kept`, which is sorted.
fn close_all_but(kept: &[c_uint]) {
    let close = |first: c_uint, last: c_uint| {
        // SAFETY: the flag makes the table private first, so the daemon's descriptors stay open.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
    };
    // From the top, because the kernel does not copy the descriptors that the first call closes.
    let mut last = c_uint::MAX;
    for fd in kept.iter().rev().filter(|fd| **fd >= FIRST_OWN) {
        close(fd + 1, last);
        last = fd - 1;
    }
    close(FIRST_OWN, last);
}

#[cfg(test)]
mod tests {
    use std::{fs::File, os::fd::AsFd as _};

    use super::*;

    #[test]
    fn the_job_runs_in_another_process_with_only_the_kept_descriptors() {
        let files = [(); 4].map(|()| File::open("/dev/null").expect("it is there"));
        let is_open = |file: &File| rustix::io::fcntl_getfd(file).is_ok();
        let mut seen = None;
        let result = run(&[files[2].as_fd(), files[1].as_fd()], || {
            seen = Some((rustix::process::getpid(), files.each_ref().map(is_open)));
            Err(Errno::DOM)
        });
        assert_eq!(result, Err(Errno::DOM));
        let (process, open) = seen.expect("the job ran");
        assert_ne!(process, rustix::process::getpid());
        assert_eq!(open, [false, true, true, false]);
        assert!(files.iter().all(is_open));
    }
}
