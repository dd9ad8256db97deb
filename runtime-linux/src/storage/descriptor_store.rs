//! The holder: a tiny process that keeps a daemon's mounts alive while the daemon restarts.
//!
//! The kernel fails every request of a FUSE mount when the last descriptor of its connection is
//! closed. The holder has duplicates: of `/dev/fuse`, of the directory beneath the mount, of the
//! node table, and of files that have lost their name but may still be open. A restarted daemon
//! fetches them ([`DescriptorStoreClient::fetch`]) and goes on ([`Session::resume`]); applications see a
//! pause. It keeps the iSCSI port of a block volume in the same way ([`HeldPort`]).
//!
//! The holder runs in a session of its own and ends only when told to ([`DescriptorStoreClient::stop`]); a
//! service manager must be told to leave it alone when it kills the daemon. It never looks into
//! what it keeps. Several daemons on one machine have one holder each: the socket lies in the
//! daemon's state directory.
//!
//! [`Session::resume`]: crate::fuse::Session::resume

mod client;
mod message;
mod port;

use std::{
    collections::BTreeMap,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags},
    fs::Mode,
    io::Errno,
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
};

use self::message::{DescriptorStoreMessage, DescriptorStoreMessageKind, receive, send};
pub use self::{
    client::{DescriptorStoreClient, HeldSession, StoredDescriptors},
    port::HeldPort,
};
use crate::fuse::{SessionDescriptors, pin_namespace, unmount};

/// Connections served at once; a daemon has one and one more for each mount.
const CONNECTIONS_MAX: usize = 256;

/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Time in which a new holder must listen.
const START_LIMIT: Duration = Duration::from_secs(5);

/// What is kept of one mount.
#[derive(Debug)]
struct HeldMount {
    parts: SessionDescriptors<OwnedFd>,
    /// Where the daemon announces files without a name; read only when asked.
    backlog: OwnedFd,
    orphans: BTreeMap<u64, OwnedFd>,
}

impl HeldMount {
    /// Takes in what the daemon has announced.
    fn read_backlog(&mut self) {
        while let Ok(Some(mut packet)) = receive(&self.backlog) {
            match packet.kind {
                DescriptorStoreMessageKind::Keep => {
                    if let Some(descriptor) = packet.descriptors.pop() {
                        self.orphans.insert(packet.number, descriptor);
                    }
                }
                DescriptorStoreMessageKind::Release => {
                    self.orphans.remove(&packet.number);
                }
                _ => {}
            }
        }
    }
}

#[derive(Debug, Default)]
struct DescriptorStore {
    mounts: BTreeMap<Vec<u8>, HeldMount>,
}

/// Runs a holder that listens at `socket`, until it is told to stop.
///
/// # Errors
/// `AddrInUse`: another holder is at work there. Otherwise what the system says; nothing is held
/// then.
pub fn run(socket: &Path) -> io::Result<()> {
    let listener = listen(socket)?;
    prepare_process();
    let _namespace = pin_namespace()?;
    let mut descriptor_store = DescriptorStore::default();
    let mut connections: Vec<OwnedFd> = Vec::new();
    loop {
        // Nobody else is let in while all places are taken: a connection that waits would be
        // reported again and again.
        let has_place = connections.len() < CONNECTIONS_MAX;
        let event = if has_place { PollFlags::IN } else { PollFlags::empty() };
        let mut fds: Vec<PollFd<'_>> = vec![PollFd::new(&listener, event)];
        fds.extend(connections.iter().map(|fd| PollFd::new(fd, PollFlags::IN)));
        match rustix::event::poll(&mut fds, None) {
            Ok(_) => {}
            Err(Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        }
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        drop(fds);
        for index in (0..connections.len()).rev().filter(|index| ready[index + 1]) {
            match descriptor_store.serve(&connections[index]) {
                Ok(ConnectionStep::Stop) => {
                    // No daemon shall find the socket of a holder that is gone.
                    let _ = std::fs::remove_file(socket);
                    return Ok(());
                }
                Ok(ConnectionStep::GoOn) => {}
                Ok(ConnectionStep::Close) | Err(_) => {
                    connections.swap_remove(index);
                }
            }
        }
        if ready[0] {
            match rustix::net::accept_with(&listener, SocketFlags::CLOEXEC) {
                Ok(connection) => connections.push(connection),
                // Without descriptors, the next attempt would fail as fast.
                Err(_) => std::thread::sleep(ACCEPT_PAUSE),
            }
        }
    }
}

/// Makes sure that a holder listens at `socket`: that of an earlier run of the daemon, or a new
/// one, which is the command `holder` of `program`.
///
/// # Errors
/// It cannot be started, or does not listen in time.
pub fn ensure(program: &Path, socket: &Path) -> io::Result<()> {
    if DescriptorStoreClient::connect(socket).is_ok() {
        return Ok(());
    }
    let mut process = Command::new(program)
        .arg("holder")
        .arg(socket)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()?;
    let begun = Instant::now();
    while DescriptorStoreClient::connect(socket).is_err() {
        if let Some(status) = process.try_wait()? {
            return Err(io::Error::other(format!("the holder ended: {status}")));
        }
        if begun.elapsed() > START_LIMIT {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// What to do with a connection after a packet.
enum ConnectionStep {
    GoOn,
    Close,
    Stop,
}

impl DescriptorStore {
    fn serve(&mut self, connection: &OwnedFd) -> Result<ConnectionStep, Errno> {
        let Some(packet) = receive(connection)? else { return Ok(ConnectionStep::Close) };
        match packet.kind {
            DescriptorStoreMessageKind::Hold => self.hold(packet)?,
            DescriptorStoreMessageKind::Fetch => self.send_mount(connection, &packet.name)?,
            DescriptorStoreMessageKind::Names => {
                for name in self.mounts.keys() {
                    send(connection, DescriptorStoreMessageKind::Mount, 0, name, &[])?;
                }
            }
            DescriptorStoreMessageKind::Purge => {
                if let Some(mount) = self.mounts.get_mut(&packet.name) {
                    mount.read_backlog();
                }
            }
            DescriptorStoreMessageKind::Drop => {
                self.mounts.remove(&packet.name);
            }
            DescriptorStoreMessageKind::Stop => {
                for name in self.mounts.keys() {
                    // An error means that nothing is mounted there any more.
                    let _ = unmount(Path::new(std::ffi::OsStr::from_bytes(name)));
                }
                send(connection, DescriptorStoreMessageKind::Done, 0, &[], &[])?;
                return Ok(ConnectionStep::Stop);
            }
            _ => return Err(Errno::PROTO),
        }
        send(connection, DescriptorStoreMessageKind::Done, 0, &[], &[])?;
        Ok(ConnectionStep::GoOn)
    }

    fn hold(&mut self, packet: DescriptorStoreMessage) -> Result<(), Errno> {
        let Ok([device, directory, table, backlog]) = <[OwnedFd; 4]>::try_from(packet.descriptors)
        else {
            return Err(Errno::PROTO);
        };
        let mut orphans = BTreeMap::new();
        if let Some(mut old) = self.mounts.remove(&packet.name) {
            old.read_backlog();
            orphans = old.orphans;
        }
        let parts = SessionDescriptors { device, directory, table };
        self.mounts.insert(packet.name, HeldMount { parts, backlog, orphans });
        Ok(())
    }

    fn send_mount(&mut self, connection: &OwnedFd, name: &[u8]) -> Result<(), Errno> {
        let Some(mount) = self.mounts.get_mut(name) else { return Ok(()) };
        mount.read_backlog();
        let SessionDescriptors { device, directory, table } = &mount.parts;
        let descriptors = [device.as_fd(), directory.as_fd(), table.as_fd()];
        send(connection, DescriptorStoreMessageKind::Mount, 0, name, &descriptors)?;
        for (node, descriptor) in &mount.orphans {
            send(
                connection,
                DescriptorStoreMessageKind::Orphan,
                *node,
                &[],
                &[descriptor.as_fd()],
            )?;
        }
        Ok(())
    }
}

/// Listens at `path`, in place of a holder that died.
fn listen(path: &Path) -> io::Result<OwnedFd> {
    if DescriptorStoreClient::connect(path).is_ok() {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let flags = SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    // The name appears with its final rights: a socket takes its mode from the mask.
    let mask = rustix::process::umask(Mode::from_raw_mode(0o177));
    let bound = rustix::net::bind(&socket, &SocketAddrUnix::new(path)?);
    rustix::process::umask(mask);
    bound?;
    rustix::net::listen(&socket, 16)?;
    Ok(socket)
}

/// Gives the process a session of its own, protects it from the out-of-memory killer, and allows it
/// many descriptors. The holder works without each of these too.
fn prepare_process() {
    let _ = rustix::process::setsid();
    let _ = std::fs::write("/proc/self/oom_score_adj", "-1000");
    crate::process::open_files::raise();
}

/// Where the holder of the daemon with this state directory listens.
pub fn socket_in(state_directory: &Path) -> PathBuf {
    state_directory.join("holder.socket")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_holder_rests_while_somebody_waits_for_a_place() {
        let place = tempfile::tempdir().expect("a temporary directory");
        let socket = place.path().join("holder");
        let (own, (tell, told)) = (socket.clone(), std::sync::mpsc::channel());
        let descriptor_store = std::thread::spawn(move || {
            let _ = tell.send(rustix::thread::gettid().as_raw_nonzero());
            run(&own)
        });
        let times = format!("/proc/self/task/{}/schedstat", told.recv().expect("it says so"));
        let spent = || -> u64 {
            let text = fs::read_to_string(&times).expect("the thread runs");
            text.split(' ').next().and_then(|ns| ns.parse().ok()).expect("nanoseconds")
        };
        while !socket.exists() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let connect = |_| DescriptorStoreClient::connect(&socket).expect("it listens");
        let mut clients: Vec<DescriptorStoreClient> = (0..CONNECTIONS_MAX).map(connect).collect();
        clients[CONNECTIONS_MAX - 1].directories().expect("the last one has a place");
        clients.push(connect(0));
        let before = spent();
        std::thread::sleep(Duration::from_millis(500));
        let spent = Duration::from_nanos(spent() - before);
        clients[0].stop().expect("it answers");
        descriptor_store.join().expect("no panic").expect("it was told to stop");
        assert!(spent < Duration::from_millis(5), "it was at work for {spent:?}");
    }
}
