//! Uses a separate process for system calls that block until this daemon answers a FUSE request.
//!
//! Such a wait cannot be interrupted. Suppose that a thread of the daemon were waiting when the
//! daemon is killed. No reply would ever come, so the daemon could never exit. It would keep its
//! locks and ports, and no new daemon could start.
//!
//! The process outlives the daemon until the next daemon resumes or aborts the mount, so it must
//! hold nothing that the next daemon needs. It therefore executes the program anew. Sharing the
//! daemon's memory would keep the mapped `io_uring` alive, and with it the lock of the direct
//! writes.
//!
//! The calls arrive on standard input, which is a socket. For notifications, standard output is the
//! FUSE connection, and standard error is its mount namespace.

use std::{
    ffi::CString,
    io::{self, BufReader, Write as _},
    os::{
        fd::{AsFd as _, BorrowedFd, OwnedFd},
        unix::{net::UnixStream, process::CommandExt as _},
    },
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
    process::Signal,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    device::FuseDevice,
    mount_calls::{CachedFile, CallExecutor, MountCall, open_path},
};

/// The environment variable that turns the program into this process.
const VARIABLE: &str = "HAVRE_MOUNT_CALLS";
/// A path may also lead through another program's hung file system.
const LOOKUP_LIMIT: Duration = Duration::from_secs(30);

/// Runs before `main`, so that every program that can mount also provides the process.
#[used]
#[unsafe(link_section = ".init_array")]
static ENTRY: extern "C" fn() = {
    extern "C" fn enter() {
        if std::env::var_os(VARIABLE).is_some() {
            // Serving ends only when the daemon has closed the socket.
            let _ = serve();
            std::process::exit(0);
        }
    }
    enter
};

/// Makes calls to a mount. It must stay on the thread that has created it.
pub(super) enum MountCaller<'a> {
    Process(Child, BufReader<UnixStream>),
    /// No process could be created. A process limit must not prevent write-back.
    Thread(CallExecutor, Option<BorrowedFd<'a>>),
}

impl<'a> MountCaller<'a> {
    /// Starts the process. Pass the `device` only for notifications, because a blocked process
    /// keeps the connection open.
    pub(super) fn start(device: Option<&'a FuseDevice>) -> Self {
        Self::spawn(device).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot start the process that calls a mount");
            Self::Thread(CallExecutor::default(), device.map(FuseDevice::fd))
        })
    }

    fn spawn(device: Option<&FuseDevice>) -> io::Result<Self> {
        let (near, far) = UnixStream::pair()?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("havre-mount").env(VARIABLE, "1").process_group(0);
        command.stdin(OwnedFd::from(far)).stdout(Stdio::null()).stderr(Stdio::null());
        if let Some(device) = device {
            let [connection, namespace] = device.for_notifications()?;
            command.stdout(connection).stderr(namespace);
        }
        let mut caller = Self::Process(command.spawn()?, BufReader::new(near));
        drop(command);
        caller.call(&MountCall::CloseFiles)?;
        Ok(caller)
    }

    /// Returns the caller's ID as it appears in FUSE requests.
    pub(super) fn pid(&self) -> u32 {
        match self {
            Self::Process(process, _) => process.id(),
            Self::Thread(..) => rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs(),
        }
    }

    /// Makes a call and waits for it. Returns `EPIPE` if the process was killed.
    pub(super) fn call(&mut self, call: &MountCall) -> Result<Vec<CachedFile>, Errno> {
        match self {
            Self::Thread(executor, device) => executor.execute(call, *device),
            Self::Process(_, socket) => {
                let reply = send(socket, call).and_then(|()| receive::<Result<_, i32>>(socket));
                reply.map_err(|_| Errno::PIPE)?.map_err(Errno::from_raw_os_error)
            }
        }
    }
}

impl Drop for MountCaller<'_> {
    fn drop(&mut self) {
        if let Self::Process(process, _) = self {
            // The process may have ended already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// Opens a path that may lead through this daemon's own mount, with `O_PATH` and without following
/// symbolic links.
pub(crate) fn look_up(path: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(path.as_os_str().as_encoded_bytes())?;
    let mut caller = MountCaller::start(None);
    // The `/proc` of another PID namespace has other numbers.
    let own = std::fs::read_link("/proc/self")?;
    let is_listed = own == Path::new(&std::process::id().to_string());
    let (MountCaller::Process(_, socket), true) = (&caller, is_listed) else {
        return Ok(open_path(&path)?);
    };
    socket.get_ref().set_read_timeout(Some(LOOKUP_LIMIT))?;
    let reply = caller.call(&MountCall::OpenPath(path));
    if reply == Err(Errno::PIPE) {
        // The process may be unable to die until its lookup ends.
        std::thread::Builder::new().spawn(move || drop(caller))?;
        return Err(io::ErrorKind::TimedOut.into());
    }
    // Following this link sends no request.
    let link = reply.map(|_| format!("/proc/{}/fd/1", caller.pid()))?;
    Ok(rustix::fs::open(link, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

fn serve() -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    rustix::thread::set_name(c"havre-mount")?;
    // A service manager may signal all processes, and the daemon's stop still needs this one.
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGTERM, libc::SIG_IGN) };
    let mut socket = BufReader::new(io::stdin().as_fd().try_clone_to_owned()?.into());
    let mut executor = CallExecutor::default();
    loop {
        let reply = executor.execute(&receive(&mut socket)?, Some(io::stdout().as_fd()));
        send(&socket, &reply.map_err(Errno::raw_os_error))?;
    }
}

fn send(socket: &BufReader<UnixStream>, value: &impl Serialize) -> io::Result<()> {
    let bytes = bincode::serde::encode_to_vec(value, bincode::config::legacy());
    socket.get_ref().write_all(&bytes.map_err(io::Error::other)?)
}

fn receive<T: DeserializeOwned>(socket: &mut BufReader<UnixStream>) -> io::Result<T> {
    bincode::serde::decode_from_std_read(socket, bincode::config::legacy())
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use havre_harness::need;

    use super::*;
    use crate::{
        fuse::{self, FuseSession, MountOptions, PassThrough},
        storage::volume::testkit::until,
    };

    #[test]
    fn no_thread_of_the_daemon_waits_in_a_lookup() {
        need::root();
        let directory = tempfile::tempdir().expect("tempdir");
        let path = directory.path().join("inside");
        fs::create_dir(&path).expect("mkdir");
        let options = MountOptions::new(0, havre_core::config::module::WriteMode::Back);
        let mut session = FuseSession::mount(directory.path(), options).expect("mount");
        let ((sender, own), mut askers) = (std::sync::mpsc::channel(), Vec::new());
        let looking = std::thread::spawn(move || {
            sender.send(fs::canonicalize("/proc/thread-self/syscall")?).expect("the test waits");
            look_up(&path)
        });
        let call = own.recv().expect("the kernel shows system calls");
        until("the lookup", || {
            let call = fs::read_to_string(&call).ok();
            askers.extend(call.filter(|it| it.starts_with(&format!("{} ", libc::SYS_openat2))));
            session.turn(&mut PassThrough);
            looking.is_finished()
        });
        let found = looking.join().expect("no panic").expect("it exists");
        let name = fs::read_link(crate::storage::volume::fs::magic_path(found.as_fd(), b""));
        fuse::unmount(directory.path()).expect("unmount");
        assert_eq!((name.ok(), askers), (Some(directory.path().join("inside")), vec![]));
    }

    #[test]
    fn the_process_holds_neither_the_descriptors_nor_the_mappings_of_the_daemon() {
        let ring = io_uring::IoUring::new(1);
        need::that(ring.is_ok(), "io_uring");
        let holds_ring = |pid: u32| {
            let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").flatten();
            let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
            let maps = fs::read_to_string(format!("/proc/{pid}/maps")).expect("it runs");
            [targets.any(|it| it.ends_with("anon_inode:[io_uring]")), maps.contains("[io_uring]")]
        };
        let mut caller = MountCaller::spawn(None).expect("the process starts");
        assert_eq!(caller.call(&MountCall::OpenMount(c"/proc".into())), Err(Errno::NODEV));
        assert_eq!(holds_ring(std::process::id()), [true, true]);
        assert_eq!(holds_ring(caller.pid()), [false, false]);
    }
}
