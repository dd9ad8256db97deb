//! Reads the files of `/proc` that show a process's memory, such as `cmdline` and `environ`.
//!
//! Such a read waits for the lock of that memory, which a process may hold for as long as a disk or
//! a file server hangs. One such process must not stop the search for others.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, ErrorKind, Read as _},
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    time::Duration,
};

const READ_LIMIT: Duration = Duration::from_secs(2);

/// The files for which a thread still waits. They are not read again, or threads would pile up.
static BLOCKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

fn blocked() -> MutexGuard<'static, BTreeSet<String>> {
    BLOCKED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the first `len_max` bytes of the file `name` of a process, or fails with
/// [`ErrorKind::TimedOut`]. It reads only once, because two reads could see different programs.
pub(super) fn read(pid: u32, name: &str, len_max: usize) -> io::Result<Vec<u8>> {
    let path = format!("/proc/{pid}/{name}");
    if blocked().contains(&path) {
        return Err(ErrorKind::TimedOut.into());
    }
    let ((sender, receiver), opened) = (mpsc::channel(), path.clone());
    std::thread::Builder::new().name("proc-reader".to_owned()).spawn(move || {
        let mut bytes = vec![0; len_max];
        let len = File::open(&opened).and_then(|mut file| file.read(&mut bytes));
        let mut blocked = blocked();
        blocked.remove(&opened);
        let _ = sender.send(len.map(|len| bytes[..len].to_vec()));
    })?;
    receiver.recv_timeout(READ_LIMIT).unwrap_or_else(|_| {
        // The lock keeps the thread from ending between the last look and the entry.
        let mut blocked = blocked();
        receiver.try_recv().unwrap_or_else(|_| {
            blocked.insert(path);
            Err(ErrorKind::TimedOut.into())
        })
    })
}

/// Runs `test` while each read of the file `name` of the process `pid` blocks.
#[cfg(test)]
pub(super) fn while_blocked(pid: u32, name: &str, test: impl FnOnce() + Send) {
    use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
    let folder = tempfile::tempdir().expect("a temporary directory");
    let pipe = folder.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    let _writer = File::options().read(true).write(true).open(&pipe).expect("it opens");
    super::namespace::on_own_thread(|| {
        super::namespace::unshare(rustix::thread::UnshareFlags::NEWNS).expect("root may unshare");
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
            .and_then(|()| mount_bind(&pipe, format!("/proc/{pid}/{name}")))
            .expect("root may mount");
        test();
    });
}
