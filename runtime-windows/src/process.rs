//! Lists, inspects, kills and waits for processes. Windows does not reuse a PID while a handle to
//! its process is open, and this code relies on that.
//!
//! - `job`: job objects, which group the processes of a module.
//! - `line`: reads the command line of another process.
//! - `manager`: controls Windows services.
//! - `outside`: kills a module's services and its Hyper-V guest, which no job object holds.
//! - `probe`: the probes that checkers run.
//! - `script`: runs a module's scripts.
//! - `tools`: the small programs that SafeKit's scripts expect, such as `sleep`.
//! - `watchdog`: fences a module when the daemon dies or hangs.

pub(crate) mod job;
mod line;
pub mod manager;
mod outside;
pub mod probe;
pub(crate) mod script;
pub mod tools;
pub mod watchdog;

use std::{
    ffi::c_void,
    io,
    os::windows::io::{AsHandle, AsRawHandle, BorrowedHandle, OwnedHandle},
    process::Child,
    ptr::null_mut,
    sync::Arc,
    time::Duration,
};

use tokio::sync::Notify;
use windows_sys::Win32::{
    Foundation::{FILETIME, HANDLE, INVALID_HANDLE_VALUE, WAIT_OBJECT_0},
    Security::{GetTokenInformation, TOKEN_INFORMATION_CLASS, TOKEN_QUERY},
    System::{
        Diagnostics::ToolHelp::{
            CreateToolhelp32Snapshot, PROCESSENTRY32W, Process32FirstW, Process32NextW,
            TH32CS_SNAPPROCESS,
        },
        Threading::{
            GetCurrentThread, GetProcessTimes, INFINITE, OpenProcess, OpenProcessToken,
            PROCESS_ACCESS_RIGHTS, PROCESS_QUERY_LIMITED_INFORMATION, PROCESS_SYNCHRONIZE,
            PROCESS_TERMINATE, RegisterWaitForSingleObject, SetThreadPriority,
            THREAD_PRIORITY_TIME_CRITICAL, TerminateProcess, UnregisterWaitEx, WT_EXECUTEONLYONCE,
            WaitForSingleObject,
        },
    },
};

use crate::win32::{bytes_of, check, from_wide, milliseconds, owned};

/// The exit code of a process that Havre kills.
pub(crate) const KILLED: u32 = 137;
const ENDING_LIMIT: Duration = Duration::from_millis(200);
/// The size, in words, of a buffer that can hold a token's user.
const TOKEN_WORDS: usize = 32;

#[derive(Debug)]
pub(crate) struct ListedProcess {
    pub(crate) pid: u32,
    parent: u32,
    /// The name of the program's file, including its extension.
    pub(crate) name: String,
}

pub(crate) fn list() -> io::Result<Vec<ListedProcess>> {
    // SAFETY: the handle is new, so nothing else owns it.
    let snapshot = unsafe { owned(CreateToolhelp32Snapshot(TH32CS_SNAPPROCESS, 0)) }?;
    let mut entry = PROCESSENTRY32W::default();
    entry.dwSize = bytes_of(&entry);
    // SAFETY: the snapshot is open, and the entry's size field is set.
    check(unsafe { Process32FirstW(snapshot.as_raw_handle(), &mut entry) })?;
    let mut all = Vec::new();
    loop {
        let (pid, parent) = (entry.th32ProcessID, entry.th32ParentProcessID);
        all.push(ListedProcess { pid, parent, name: from_wide(&entry.szExeFile) });
        // SAFETY: as above.
        if unsafe { Process32NextW(snapshot.as_raw_handle(), &mut entry) } == 0 {
            return Ok(all);
        }
    }
}

#[derive(Debug)]
pub struct ProcessHandle {
    pub(crate) pid: u32,
    handle: OwnedHandle,
}

impl ProcessHandle {
    /// Opens a process with the rights to query it and to wait for it. Even protected processes
    /// grant these rights.
    pub fn open(pid: u32) -> io::Result<Self> {
        Self::open_for(pid, PROCESS_QUERY_LIMITED_INFORMATION | PROCESS_SYNCHRONIZE)
    }

    pub(crate) fn open_for(pid: u32, access: PROCESS_ACCESS_RIGHTS) -> io::Result<Self> {
        // SAFETY: the handle is new, so nothing else owns it.
        Ok(Self { pid, handle: unsafe { owned(OpenProcess(access, 0, pid)) }? })
    }

    pub(crate) fn has_ended(&self) -> bool {
        ends_within(self, Some(Duration::ZERO))
    }

    /// Returns one item of information from the process's access token. If the item is a number, it
    /// is in the first word of the result.
    pub(crate) fn token(&self, fact: TOKEN_INFORMATION_CLASS) -> io::Result<Vec<usize>> {
        let (mut token, mut size, mut buffer) = (null_mut(), 0, vec![0usize; TOKEN_WORDS]);
        // SAFETY: the token's handle is new, and the buffer has at least the size that is passed.
        unsafe {
            check(OpenProcessToken(self.handle.as_raw_handle(), TOKEN_QUERY, &mut token))?;
            let _open = owned(token)?;
            // Ask for the size first, because some items require a buffer of exactly their size.
            GetTokenInformation(token, fact, null_mut(), 0, &mut size);
            let size = size.clamp(4, bytes_of(&buffer[..]));
            check(GetTokenInformation(token, fact, buffer.as_mut_ptr().cast(), size, &mut 0))?;
        }
        Ok(buffer)
    }

    fn born(&self) -> Option<(u32, u32)> {
        let [born, a, b, c] = &mut [FILETIME::default(); 4];
        // SAFETY: the handle is open.
        check(unsafe { GetProcessTimes(self.handle.as_raw_handle(), born, a, b, c) }).ok()?;
        Some((born.dwHighDateTime, born.dwLowDateTime))
    }

    /// Kills the process, without waiting for it to exit.
    pub(crate) fn kill(&self) -> io::Result<()> {
        let killed = Self::open_for(self.pid, PROCESS_TERMINATE).and_then(|process| {
            // SAFETY: the handle is open.
            check(unsafe { TerminateProcess(process.handle.as_raw_handle(), KILLED) })
        });
        // The call also fails if the process is already exiting, which is not an error.
        killed.or_else(|error| ends_within(self, Some(ENDING_LIMIT)).then_some(()).ok_or(error))
    }

    /// Kills the process and its descendants. Continues after an error, and returns the first
    /// error.
    pub(crate) fn kill_family(&self) -> io::Result<()> {
        let killed = self.kill();
        let children = list()?.into_iter().filter(|process| process.parent == self.pid);
        // Skip a "child" that is older than this process. Its real parent was an earlier process
        // with the same PID.
        let is_younger = |child: &Self| self.born().is_some_and(|born| child.born() >= Some(born));
        let children = children.flat_map(|child| Self::open(child.pid)).filter(is_younger);
        children.map(|child| child.kill_family()).fold(killed, Result::and)
    }
}

impl AsHandle for ProcessHandle {
    fn as_handle(&self) -> BorrowedHandle<'_> {
        self.handle.as_handle()
    }
}

pub fn ends_within(process: &impl AsHandle, limit: Option<Duration>) -> bool {
    let process = process.as_handle().as_raw_handle();
    // SAFETY: the handle is open.
    unsafe { WaitForSingleObject(process, milliseconds(limit)) == WAIT_OBJECT_0 }
}

/// Waits for a child to exit and returns its exit code. Returns `None` if it is still running after
/// `limit`.
pub(crate) fn exit_code(child: &mut Child, limit: Option<Duration>) -> io::Result<Option<i32>> {
    ends_within(child, limit);
    Ok(child.try_wait()?.and_then(|status| status.code()))
}

/// Waits asynchronously for a process to exit, using Windows' thread pool.
pub(crate) struct ProcessEnd {
    registration: HANDLE,
    signal: Arc<Notify>,
    _process: ProcessHandle,
}

impl ProcessEnd {
    pub(crate) fn of(pid: u32) -> io::Result<Self> {
        unsafe extern "system" fn wake(signal: *mut c_void, _timed_out: u8) {
            // SAFETY: the `Notify` lives until the wait is unregistered.
            unsafe { &*signal.cast::<Notify>() }.notify_one();
        }
        let (process, signal) = (ProcessHandle::open(pid)?, Arc::new(Notify::new()));
        let mut registration = null_mut();
        // SAFETY: the process handle and the signal are kept until `drop` has cancelled the wait.
        check(unsafe {
            RegisterWaitForSingleObject(
                &mut registration,
                process.handle.as_raw_handle(),
                Some(wake),
                Arc::as_ptr(&signal).cast(),
                INFINITE,
                WT_EXECUTEONLYONCE,
            )
        })?;
        Ok(Self { registration, signal, _process: process })
    }

    pub(crate) async fn comes(self) {
        self.signal.notified().await;
    }
}

impl Drop for ProcessEnd {
    fn drop(&mut self) {
        // SAFETY: the wait is registered. With `INVALID_HANDLE_VALUE`, the call waits for a running
        // `wake` to finish.
        unsafe { UnregisterWaitEx(self.registration, INVALID_HANDLE_VALUE) };
    }
}

/// Raises the priority of the calling thread, so that it runs even while applications use every
/// CPU.
pub(crate) fn raise_thread() {
    // SAFETY: the handle of the current thread is always valid.
    unsafe { SetThreadPriority(GetCurrentThread(), THREAD_PRIORITY_TIME_CRITICAL) };
}
