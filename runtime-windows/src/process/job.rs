//! Job objects: Windows keeps track of all that a program starts, and kills it at one order.
//!
//! A module has a job with a name, by which the guard and the next daemon find it. Each run of a
//! script has a job inside that one, so that it can be killed alone. No job dies with the daemon.

use std::{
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

use havre_runtime::network::cluster::random;
use windows_sys::Win32::{
    Foundation::{DuplicateHandle, ERROR_MORE_DATA, HANDLE, NTSTATUS, RtlNtStatusToDosError},
    Storage::FileSystem::SYNCHRONIZE,
    System::{
        JobObjects::{
            AssignProcessToJobObject, CreateJobObjectW, JOBOBJECT_BASIC_PROCESS_ID_LIST,
            JobObjectBasicProcessIdList, QueryInformationJobObject, TerminateJobObject,
        },
        Threading::{CREATE_NO_WINDOW, CREATE_SUSPENDED, GetCurrentProcess, PROCESS_DUP_HANDLE},
    },
};

use crate::{
    process::{KILLED, ProcessHandle, ends_within},
    win32::{self, bytes_of, check, is_code, owned, rights::SecurityDescriptor, wide},
};

/// How long killed processes may take to end.
const DEATH_LIMIT: Duration = Duration::from_secs(10);
/// Processes that are listed; more are killed all the same.
const LISTED_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Job(OwnedHandle);

impl Job {
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: the handle is new.
        unsafe { owned(CreateJobObjectW(null(), null())) }.map(Self)
    }

    /// The job of the module with this `SAFEUSERVAR`, where its name is noted. Any user can take a
    /// name while it is free; the module then gets another.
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
        fs::write(note, name)?;
        Self::named(name)
    }

    /// Opens it, or makes it.
    fn named(name: [u8; 16]) -> io::Result<Self> {
        let name = wide(format!(r"Global\havre-{:032x}", u128::from_be_bytes(name)));
        let rights = SecurityDescriptor::private()?;
        // SAFETY: name and descriptor outlive the call; the handle is new.
        unsafe { owned(CreateJobObjectW(&rights.attributes(), name.as_ptr())) }.map(Self)
    }

    /// Starts a program that is in this job, and in `outer`, before it can start another. It gets
    /// a console without a window, which a Ctrl-C for the daemon does not reach.
    pub(crate) fn spawn(&self, command: &mut Command, outer: Option<&Self>) -> io::Result<Child> {
        let mut child = command.creation_flags(CREATE_SUSPENDED | CREATE_NO_WINDOW).spawn()?;
        let joined = outer.into_iter().chain([self]).try_for_each(|job| {
            // SAFETY: both handles are open.
            check(unsafe { AssignProcessToJobObject(job.0.as_raw_handle(), child.as_raw_handle()) })
        });
        outer.into_iter().for_each(|outer| outer.keep_name_with(&child));
        if let Err(error) = joined.and_then(|()| resume(&child)) {
            // The first error is the one to report.
            let _ = child.kill();
            return Err(error);
        }
        Ok(child)
    }

    /// Lets what a script has left running keep the name of this job, its outer one.
    pub(crate) fn adopt(&self, inner: &Self) {
        let left = inner.processes().unwrap_or_default().into_iter();
        let left = left.flat_map(|pid| ProcessHandle::open_for(pid, PROCESS_DUP_HANDLE));
        left.for_each(|process| self.keep_name_with(&process));
    }

    /// A name goes with the last handle, even while the job has processes. So those get a handle,
    /// which allows them nothing. It only matters when daemon and guard are both killed.
    fn keep_name_with(&self, process: &impl AsHandle) {
        let (job, process) = (self.0.as_raw_handle(), process.as_handle().as_raw_handle());
        // SAFETY: both handles are open; the new one belongs to the other process.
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
        // SAFETY: the buffer has that size.
        match check(unsafe { QueryInformationJobObject(job, class, place, size, null_mut()) }) {
            Err(error) if !is_code(&error, ERROR_MORE_DATA) => return Err(error),
            _ => {}
        }
        // SAFETY: the buffer is aligned for the list, and longer.
        let count = unsafe { (*place.cast::<List>()).NumberOfProcessIdsInList } as usize;
        Ok(words[header..].iter().take(count).flat_map(|pid| u32::try_from(*pid)).collect())
    }

    /// Kills its processes; does not wait.
    pub(crate) fn terminate(&self) -> io::Result<()> {
        // SAFETY: the handle is open.
        check(unsafe { TerminateJobObject(self.0.as_raw_handle(), KILLED) })
    }

    /// Kills its processes and waits until they have closed their files; says how many there were.
    pub(crate) fn kill(&self) -> io::Result<u32> {
        let listed = self.processes();
        let all: Vec<_> =
            listed.iter().flatten().flat_map(|pid| ProcessHandle::open(*pid)).collect();
        self.terminate()?;
        let begun = Instant::now();
        let rest = || Some(DEATH_LIMIT.saturating_sub(begun.elapsed()));
        if let Some(process) = all.iter().find(|process| !ends_within(process, rest())) {
            let pid = process.pid;
            return Err(io::Error::other(format!(
                "process {pid} cannot be killed: look with `tasklist`"
            )));
        }
        Ok(u32::try_from(listed?.len()).unwrap_or(u32::MAX))
    }
}

/// The standard library keeps the handle of a child's thread to itself, so `ResumeThread` is of no
/// use.
fn resume(child: &Child) -> io::Result<()> {
    type Resume = unsafe extern "system" fn(HANDLE) -> NTSTATUS;
    // SAFETY: this is the function's type, and the handle is open.
    unsafe {
        let resume: Resume = win32::optional("ntdll.dll", c"NtResumeProcess")?;
        win32::status(RtlNtStatusToDosError(resume(child.as_raw_handle())))
    }
}
