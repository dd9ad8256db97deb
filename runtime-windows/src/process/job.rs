//! Windows job objects. A job tracks all processes that a program starts, and one call kills them
//! all.
//!
//! Each module has a named job. The watchdog and the next daemon open that job by its name. Each
//! run of a script has a nested job inside the module's job, so that the script can be killed on
//! its own. The processes in a job keep running when the daemon exits.

use std::{
    ffi::CStr,
    fs, io,
    os::windows::{
        io::{AsHandle, AsRawHandle, OwnedHandle},
        process::CommandExt,
    },
    path::Path,
    process::{Child, Command},
    ptr::{null, null_mut},
    time::{Duration, Instant},
};

use havre_runtime::{network::cluster::random, system::store::write_unthrottled};
use windows_sys::Win32::{
    Foundation::{DuplicateHandle, ERROR_MORE_DATA, HANDLE, NTSTATUS, RtlNtStatusToDosError},
    Storage::FileSystem::SYNCHRONIZE,
    System::{
        JobObjects::{
            AssignProcessToJobObject, CreateJobObjectW, IsProcessInJob,
            JOBOBJECT_BASIC_PROCESS_ID_LIST, JobObjectBasicProcessIdList,
            QueryInformationJobObject, TerminateJobObject,
        },
        Threading::{CREATE_NO_WINDOW, CREATE_SUSPENDED, GetCurrentProcess, PROCESS_DUP_HANDLE},
    },
};

use crate::{
    process::{KILLED, ProcessHandle, ends_within},
    win32::{self, bytes_of, check, is_code, owned, rights::SecurityDescriptor, wide},
};

/// How long killed processes may take to exit.
const DEATH_LIMIT: Duration = Duration::from_secs(10);
/// The maximum number of processes that are listed. Processes beyond this number are still killed.
const LISTED_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Job(OwnedHandle);

impl Job {
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: the handle is new, so nothing else owns it.
        unsafe { owned(CreateJobObjectW(null(), null())) }.map(Self)
    }

    /// Opens or creates the job of a module. The job's random name is stored in a file in the
    /// module's `SAFEUSERVAR` directory.
    ///
    /// While no job has that name, any user could create a job with it. If the opened job has an
    /// untrusted owner, this function therefore creates another job with a new name.
    pub(crate) fn of_module(user_var: &Path) -> io::Result<Self> {
        let note = user_var.join("havre.job");
        let noted = match fs::read(&note) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            noted => noted.unwrap_or_default(),
        };
        if let Ok(Ok(job)) = noted.try_into().map(Self::named)
            && SecurityDescriptor::of(&job.0)?.has_trusted_owner()
        {
            return Ok(job);
        }
        let name = random().map_err(io::Error::other)?;
        fs::create_dir_all(user_var)?;
        write_unthrottled(&note, &name)?;
        Self::named(name)
    }

    /// Opens the job with this name, or creates it.
    fn named(name: [u8; 16]) -> io::Result<Self> {
        let name = wide(format!(r"Global\havre-{:032x}", u128::from_be_bytes(name)));
        let rights = SecurityDescriptor::private()?;
        // SAFETY: the name and the security descriptor outlive the call, and the handle is new.
        unsafe { owned(CreateJobObjectW(&rights.attributes(), name.as_ptr())) }.map(Self)
    }

    /// Starts a program in this job and in `outer`. The program joins both jobs before it can start
    /// any other process. The program gets its own hidden console, so that it does not receive a
    /// Ctrl-C meant for the daemon.
    pub(crate) fn spawn(&self, command: &mut Command, outer: Option<&Self>) -> io::Result<Child> {
        let mut child = command.creation_flags(CREATE_SUSPENDED | CREATE_NO_WINDOW).spawn()?;
        let joined = outer.into_iter().chain([self]).try_for_each(|job| {
            // SAFETY: both handles are open.
            check(unsafe { AssignProcessToJobObject(job.0.as_raw_handle(), child.as_raw_handle()) })
        });
        outer.into_iter().for_each(|outer| outer.keep_name_with(&child));
        if let Err(error) = joined.and_then(|()| resume(&child)) {
            // Ignore a failure to kill the child, because the first error is the one to report.
            let _ = child.kill();
            return Err(error);
        }
        Ok(child)
    }

    /// Keeps this job's name valid while processes of a finished script are still running. `inner`
    /// is the script's job. Each process in `inner` gets a handle to `self`.
    pub(crate) fn adopt(&self, inner: &Self) {
        let left = inner.processes().unwrap_or_default().into_iter();
        let left = left.flat_map(|pid| ProcessHandle::open_for(pid, PROCESS_DUP_HANDLE));
        left.for_each(|process| self.keep_name_with(&process));
    }

    /// Gives a process a handle to this job, with no useful access rights.
    ///
    /// A job loses its name when its last handle is closed, even if it still has processes. The
    /// extra handle matters only if both the daemon and the watchdog are killed.
    fn keep_name_with(&self, process: &impl AsHandle) {
        let (job, process) = (self.0.as_raw_handle(), process.as_handle().as_raw_handle());
        // SAFETY: both handles are open. The new handle belongs to the other process.
        unsafe {
            DuplicateHandle(GetCurrentProcess(), job, process, &mut null_mut(), SYNCHRONIZE, 1, 0)
        };
    }

    pub(crate) fn processes(&self) -> io::Result<Vec<u32>> {
        type List = JOBOBJECT_BASIC_PROCESS_ID_LIST;
        let header = std::mem::offset_of!(List, ProcessIdList) / size_of::<usize>();
        let mut words = vec![0usize; header + LISTED_MAX];
        let (job, class) = (self.0.as_raw_handle(), JobObjectBasicProcessIdList);
        let (size, place) = (bytes_of(&words[..]), words.as_mut_ptr().cast());
        // SAFETY: the buffer has the size that is passed.
        match check(unsafe { QueryInformationJobObject(job, class, place, size, null_mut()) }) {
            Err(error) if !is_code(&error, ERROR_MORE_DATA) => return Err(error),
            _ => {}
        }
        // SAFETY: the buffer is aligned for a `List` and is larger than one.
        let count = unsafe { (*place.cast::<List>()).NumberOfProcessIdsInList } as usize;
        Ok(words[header..].iter().take(count).flat_map(|pid| u32::try_from(*pid)).collect())
    }

    fn may_contain(&self, process: &ProcessHandle) -> bool {
        let (process, mut is_inside) = (process.as_handle().as_raw_handle(), 0);
        // SAFETY: both handles are open.
        let asked =
            check(unsafe { IsProcessInJob(process, self.0.as_raw_handle(), &mut is_inside) });
        asked.is_err() || is_inside != 0
    }

    /// Kills the job's processes, without waiting for them to exit.
    pub(crate) fn terminate(&self) -> io::Result<()> {
        // SAFETY: the handle is open.
        check(unsafe { TerminateJobObject(self.0.as_raw_handle(), KILLED) })
    }

    /// Kills the job's processes and waits until they have exited and closed their files. Returns
    /// the number of processes.
    pub(crate) fn kill(&self) -> io::Result<u32> {
        let listed = self.processes();
        self.terminate()?;
        // Open the processes only now, because Wine 8 crashes if a process is killed during its
        // start while a handle to it is open. Another process may have got its number meanwhile.
        let left = listed.iter().flatten().flat_map(|pid| ProcessHandle::open(*pid));
        let all = Vec::from_iter(left.filter(|process| self.may_contain(process)));
        let begun = Instant::now();
        let rest = || Some(DEATH_LIMIT.saturating_sub(begun.elapsed()));
        if let Some(process) = all.iter().find(|process| !ends_within(process, rest())) {
            let pid = process.pid;
            return Err(io::Error::other(format!(
                "process {pid} cannot be killed: check it with `tasklist`"
            )));
        }
        Ok(u32::try_from(listed?.len()).unwrap_or(u32::MAX))
    }
}

/// Resumes a child that was created suspended. `ResumeThread` cannot be used, because the standard
/// library does not expose the handle of the child's thread.
pub(crate) fn resume(child: &Child) -> io::Result<()> {
    switch(child, c"NtResumeProcess")
}

pub(crate) fn suspend(child: &Child) -> io::Result<()> {
    switch(child, c"NtSuspendProcess")
}

fn switch(child: &Child, function: &CStr) -> io::Result<()> {
    type Switch = unsafe extern "system" fn(HANDLE) -> NTSTATUS;
    // SAFETY: `Switch` is the signature of both functions, and the handle is open.
    unsafe {
        let switch: Switch = win32::optional("ntdll.dll", function)?;
        win32::status(RtlNtStatusToDosError(switch(child.as_raw_handle())))
    }
}
