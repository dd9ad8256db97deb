//! Processes: which run, whose they are, when they end. A number is not given to another process
//! while a handle to its process is open.

pub(crate) mod job;
mod line;
pub(crate) mod manager;
pub(crate) mod probe;
pub(crate) mod script;
pub(crate) mod tools;
pub(crate) mod watchdog;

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

/// Exit code of what Havre kills.
pub(crate) const KILLED: u32 = 137;
const ENDING_LIMIT: Duration = Duration::from_millis(200);
/// Room for a token's user.
const TOKEN_WORDS: usize = 32;

#[derive(Debug)]
pub(crate) struct ListedProcess {
    pub(crate) pid: u32,
    parent: u32,
    /// Of the program's file, with its ending.
    pub(crate) name: String,
}

pub(crate) fn list() -> io::Result<Vec<ListedProcess>> {
    // SAFETY: the handle is new.
    let snapshot = unsafe { owned(CreateToolhelp32Snapshot(TH32CS_SNAPPROCESS, 0)) }?;
    let mut entry = PROCESSENTRY32W::default();
    entry.dwSize = bytes_of(&entry);
    // SAFETY: the snapshot is open, and the entry says its size.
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
pub(crate) struct ProcessHandle {
    pub(crate) pid: u32,
    handle: OwnedHandle,
}

impl ProcessHandle {
    /// To ask about it and wait for it, which even protected processes allow.
    pub(crate) fn open(pid: u32) -> io::Result<Self> {
        Self::open_for(pid, PROCESS_QUERY_LIMITED_INFORMATION | PROCESS_SYNCHRONIZE)
    }

    pub(crate) fn open_for(pid: u32, access: PROCESS_ACCESS_RIGHTS) -> io::Result<Self> {
        // SAFETY: the handle is new.
        Ok(Self { pid, handle: unsafe { owned(OpenProcess(access, 0, pid)) }? })
    }

    pub(crate) fn has_ended(&self) -> bool {
        ends_within(self, Some(Duration::ZERO))
    }

    /// One fact of the account under which it runs. A number is the first word.
    pub(crate) fn token(&self, fact: TOKEN_INFORMATION_CLASS) -> io::Result<Vec<usize>> {
        let (mut token, mut size, mut buffer) = (null_mut(), 0, vec![0usize; TOKEN_WORDS]);
        // SAFETY: the token's handle is new; the buffer has at least the size that is given.
        unsafe {
            check(OpenProcessToken(self.handle.as_raw_handle(), TOKEN_QUERY, &mut token))?;
            let _open = owned(token)?;
            // Some facts are given only into a buffer of their very size.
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

    /// Does not wait for the end.
    pub(crate) fn kill(&self) -> io::Result<()> {
        let killed = Self::open_for(self.pid, PROCESS_TERMINATE).and_then(|process| {
            // SAFETY: the handle is open.
            check(unsafe { TerminateProcess(process.handle.as_raw_handle(), KILLED) })
        });
        // A process that is ending already refuses, too.
        killed.or_else(|error| ends_within(self, Some(ENDING_LIMIT)).then_some(()).ok_or(error))
    }

    /// Kills it and its descendants; goes on after an error.
    pub(crate) fn kill_family(&self) -> io::Result<()> {
        let killed = self.kill();
        let children = list()?.into_iter().filter(|process| process.parent == self.pid);
        // An older one is the child of an earlier process with this number.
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

pub(crate) fn ends_within(process: &impl AsHandle, limit: Option<Duration>) -> bool {
    let process = process.as_handle().as_raw_handle();
    // SAFETY: the handle is open.
    unsafe { WaitForSingleObject(process, milliseconds(limit)) == WAIT_OBJECT_0 }
}

/// Waits for the end of a child; `None` if it did not come within `limit`.
pub(crate) fn exit_code(child: &mut Child, limit: Option<Duration>) -> io::Result<Option<i32>> {
    ends_within(child, limit);
    Ok(child.try_wait()?.and_then(|status| status.code()))
}

/// The end of a process, awaited by Windows' own threads.
pub(crate) struct ProcessEnd {
    registration: HANDLE,
    signal: Arc<Notify>,
    _process: ProcessHandle,
}

impl ProcessEnd {
    pub(crate) fn of(pid: u32) -> io::Result<Self> {
        unsafe extern "system" fn wake(signal: *mut c_void, _timed_out: bool) {
            // SAFETY: it lives until the wait is unregistered.
            unsafe { &*signal.cast::<Notify>() }.notify_one();
        }
        let (process, signal) = (ProcessHandle::open(pid)?, Arc::new(Notify::new()));
        let mut registration = null_mut();
        // SAFETY: process and signal are kept until `drop` has ended the wait.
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
        // SAFETY: it is registered; with this value the call waits for a `wake` that is under way.
        unsafe { UnregisterWaitEx(self.registration, INVALID_HANDLE_VALUE) };
    }
}

/// Lets the calling thread run even while applications take every processor.
pub(crate) fn raise_thread() {
    // SAFETY: the handle of the own thread is always valid.
    unsafe { SetThreadPriority(GetCurrentThread(), THREAD_PRIORITY_TIME_CRITICAL) };
}
