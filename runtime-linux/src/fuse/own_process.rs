//! Uses a separate process for system calls that block until this daemon answers a FUSE request.
//!
//! Such a wait cannot be interrupted. Suppose that a thread of the daemon were waiting when the
//! daemon is killed. No reply would ever come, so the daemon could never exit. It would keep its
//! locks and ports, and no new daemon could start. A separate process holds none of these
//! resources, and it exits when the next daemon resumes or aborts the mount.
//!
//! As in posix_spawn(3), the process shares the daemon's memory while the calling thread is
//! suspended. The process therefore starts quickly, and its job can be a closure.

use std::{
    ffi::{c_int, c_uint, c_void},
    mem::MaybeUninit,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use rustix::{io::Errno, process::Signal};

/// The size of the process's stack. This memory is taken from the calling thread's stack.
const STACK_BYTES: usize = 256 << 10;
/// The first descriptor after standard error.
const FIRST_OWN: c_uint = 3;

/// Runs `job` in a separate process and waits for it. The job may use only the descriptors in
/// `kept`, and any that it opens itself. The job must not log, because the log's descriptor may be
/// closed.
///
/// # Errors
/// Returns the job's error, or `EIO` if the process was killed.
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
        // This call fails only for an invalid signal.
        let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
        block_signals();
        close_all_but(&kept);
        result = job();
    };
    let mut stack = MaybeUninit::<Stack>::uninit();
    // Set no exit signal, so that no other thread can reap the process by accident.
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES;
    // SAFETY: this thread is suspended until the process has ended, so the process is the only user
    // of `stack`, of `body` and of the thread's local variables. The stack grows downwards.
    let process = unsafe {
        libc::clone(enter, stack.as_mut_ptr().add(1).cast(), flags, (&raw mut body).cast())
    };
    if process < 0 {
        // No process could be created. Run the job on this thread, because a process limit must not
        // prevent write-back.
        return job();
    }
    // SAFETY: no memory is involved.
    while unsafe { libc::waitpid(process, std::ptr::null_mut(), libc::__WCLONE) } < 0
        && std::io::Error::last_os_error().kind() == std::io::ErrorKind::Interrupted
    {}
    result
}

/// Blocks all signals, because the daemon's handlers write to descriptors that this process lacks.
fn block_signals() {
    let mut all = MaybeUninit::uninit();
    // SAFETY: the first call initialises the set that the second one reads.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::sigprocmask(libc::SIG_BLOCK, all.as_ptr(), std::ptr::null_mut());
    }
}

/// Gives this process a private descriptor table. Closes every descriptor above standard error,
/// except those in `kept`. The list `kept` must be sorted.
fn close_all_but(kept: &[c_uint]) {
    let close = |first: c_uint, last: c_uint| {
        // SAFETY: the flag makes the table private first, so the daemon's descriptors stay open.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
    };
    // Close the highest range first. The first call copies the descriptor table, and the kernel
    // skips the closed range if that range is at the end of the table.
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
