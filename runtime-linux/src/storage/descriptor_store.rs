//! The descriptor store: a small process that keeps a daemon's mounts alive while the daemon
//! restarts.
//!
//! When the last descriptor of a FUSE connection is closed, the kernel fails every request on that
//! mount. The store therefore holds duplicates of these descriptors: `/dev/fuse`, the backing
//! directory under the mount, the FUSE node table, and unlinked files that may still be open. A
//! restarted daemon fetches the duplicates ([`DescriptorStoreClient::fetch`]) and resumes the
//! session ([`FuseSession::resume`]), so applications only see a pause. The store keeps the
//! listening iSCSI socket of a block volume in the same way ([`HeldPort`]).
//!
//! The store runs in its own session and exits only on request ([`DescriptorStoreClient::stop`]). A
//! service manager must be configured not to kill the store together with the daemon. The store
//! never inspects the descriptors that it holds. Its socket is in the daemon's state directory, so
//! each daemon on a machine has a separate store.
//!
//! [`FuseSession::resume`]: crate::fuse::FuseSession::resume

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
    time::{Duration, Instant, UNIX_EPOCH},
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

/// The maximum number of simultaneous connections. A daemon uses one, plus one for each mount.
const CONNECTIONS_MAX: usize = 256;

/// How long to pause after `accept` has failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// How long a newly started store may take to begin listening.
const START_LIMIT: Duration = Duration::from_secs(5);

/// The descriptors that are stored for one mount.
#[derive(Debug)]
struct HeldMount {
    parts: SessionDescriptors<OwnedFd>,
    /// The socket on which the daemon queues descriptors of unlinked files. The store reads this
    /// socket only on request.
    backlog: OwnedFd,
    orphans: BTreeMap<u64, OwnedFd>,
    /// When the daemon closed its end of `backlog`, in nanoseconds since 1970.
    abandoned_ns: Option<u64>,
}

impl HeldMount {
    /// Processes the `Keep` and `Release` messages that the daemon has queued.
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

/// Runs a descriptor store that listens at `socket`, until a client asks it to stop.
///
/// # Errors
/// Returns `AddrInUse` if another store already listens there, or any other system error. After an
/// error, no descriptors are held.
pub fn run(socket: &Path) -> io::Result<()> {
    let listener = listen(socket)?;
    prepare_process();
    let _namespace = pin_namespace()?;
    let mut descriptor_store = DescriptorStore::default();
    let mut connections: Vec<OwnedFd> = Vec::new();
    loop {
        // At the connection limit, do not poll the listener. Otherwise `poll` would keep reporting
        // the same pending connection, and this loop would spin.
        let can_accept = connections.len() < CONNECTIONS_MAX;
        let wanted = if can_accept { PollFlags::IN } else { PollFlags::empty() };
        let mut fds: Vec<PollFd<'_>> = vec![PollFd::new(&listener, wanted)];
        fds.extend(connections.iter().map(|fd| PollFd::new(fd, PollFlags::IN)));
        // Without flags, `poll` reports only that the daemon has closed its end.
        let served = descriptor_store.mounts.values().filter(|it| it.abandoned_ns.is_none());
        fds.extend(served.map(|mount| PollFd::new(&mount.backlog, PollFlags::empty())));
        match rustix::event::poll(&mut fds, None) {
            Ok(_) => {}
            Err(Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        }
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        drop(fds);
        let served = descriptor_store.mounts.values_mut().filter(|it| it.abandoned_ns.is_none());
        for (mount, _) in served.zip(&ready[connections.len() + 1..]).filter(|(_, it)| **it) {
            mount.abandoned_ns = Some(UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64);
        }
        for index in (0..connections.len()).rev().filter(|index| ready[index + 1]) {
            match descriptor_store.serve(&connections[index]) {
                Ok(ConnectionStep::Stop) => {
                    // Remove the socket so that no daemon finds a stale one.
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
                // If the process is out of descriptors, an immediate retry would fail too.
                Err(_) => std::thread::sleep(ACCEPT_PAUSE),
            }
        }
    }
}

/// Ensures that a descriptor store listens at `socket`. A store may still be running from before
/// the daemon restarted. If there is none, starts `program` with the `holder` subcommand.
///
/// # Errors
/// Fails if the store cannot be started or does not begin listening in time.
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
            return Err(io::Error::other(format!("the descriptor store exited: {status}")));
        }
        if begun.elapsed() > START_LIMIT {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// What to do with a connection after one of its packets has been handled.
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
        self.mounts.insert(packet.name, HeldMount { parts, backlog, orphans, abandoned_ns: None });
        Ok(())
    }

    fn send_mount(&mut self, connection: &OwnedFd, name: &[u8]) -> Result<(), Errno> {
        let Some(mount) = self.mounts.get_mut(name) else { return Ok(()) };
        mount.read_backlog();
        let SessionDescriptors { device, directory, table } = &mount.parts;
        let descriptors = [device.as_fd(), directory.as_fd(), table.as_fd()];
        let abandoned_ns = mount.abandoned_ns.unwrap_or(0);
        send(connection, DescriptorStoreMessageKind::Mount, abandoned_ns, name, &descriptors)?;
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

/// Listens at `path`, replacing the socket of a store that has died.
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
    // A new socket takes its mode from the umask. Set the umask first, so that the socket has its
    // final permissions from the start.
    let mask = rustix::process::umask(Mode::from_raw_mode(0o177));
    let bound = rustix::net::bind(&socket, &SocketAddrUnix::new(path)?);
    rustix::process::umask(mask);
    bound?;
    rustix::net::listen(&socket, 16)?;
    Ok(socket)
}

/// Starts a new session, protects the process from the out-of-memory killer, and raises its
/// open-file limit. Failures are ignored, because the store also works without these settings.
fn prepare_process() {
    let _ = rustix::process::setsid();
    let _ = std::fs::write("/proc/self/oom_score_adj", "-1000");
    crate::process::open_files::raise();
}

/// Returns the path of the store's socket, given the daemon's state directory.
pub fn socket_in(state_directory: &Path) -> PathBuf {
    state_directory.join("holder.socket")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::volume::testkit::until;

    #[test]
    fn the_store_does_not_spin_at_its_connection_limit() {
        let place = tempfile::tempdir().expect("a temporary directory");
        let socket = place.path().join("holder");
        let (own, (id_sender, id_receiver)) = (socket.clone(), std::sync::mpsc::channel());
        let descriptor_store = std::thread::spawn(move || {
            let _ = id_sender.send(rustix::thread::gettid().as_raw_nonzero());
            run(&own)
        });
        let times = format!(
            "/proc/self/task/{}/schedstat",
            id_receiver.recv().expect("the thread sends its ID")
        );
        let spent = || -> u64 {
            let text = fs::read_to_string(&times).expect("the thread runs");
            text.split(' ').next().and_then(|ns| ns.parse().ok()).expect("nanoseconds")
        };
        let mut clients: Vec<DescriptorStoreClient> = Vec::new();
        until("the descriptor store", || {
            clients.extend(DescriptorStoreClient::connect(&socket).ok());
            !clients.is_empty()
        });
        let connect = |_| DescriptorStoreClient::connect(&socket).expect("it listens");
        clients.extend((1..CONNECTIONS_MAX).map(connect));
        clients[CONNECTIONS_MAX - 1].directories().expect("the last connection is accepted");
        clients.push(connect(0));
        let before = spent();
        std::thread::sleep(Duration::from_millis(500));
        let spent = Duration::from_nanos(spent() - before);
        clients[0].stop().expect("it answers");
        descriptor_store.join().expect("no panic").expect("the store stops on request");
        assert!(spent < Duration::from_millis(5), "the store used {spent:?} of CPU time");
    }
}
