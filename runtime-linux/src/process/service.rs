//! Notifies the service manager (systemd) that the daemon is ready, alive or stopping. Also asks it
//! whether a stop is part of a restart.
//!
//! Without a service manager, every call does nothing.
//!
//! Sources: sd_notify(3), systemd.service(5), systemctl(1).

pub(crate) mod systemctl;

use std::{
    env, fs, io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};

use havre_runtime::node::daemon::ExitPurpose;
use tracing::warn;

pub(crate) use self::systemctl::{answer, systemctl};

/// The default name of the daemon's unit. It is used if the daemon's control group does not name a
/// unit.
const UNIT: &str = "havre.service";
/// The timeout for asking the service manager why the daemon is being stopped.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// While the daemon is stopping, it asks every second for this much more time.
const MORE_TIME: Duration = Duration::from_secs(60);

/// The connection to the service manager.
#[derive(Debug)]
pub struct ServiceManager {
    socket: Option<(UnixDatagram, SocketAddr)>,
    watchdog: Option<Duration>,
}

impl ServiceManager {
    /// Reads the service manager's socket and watchdog timeout from the environment, if they are
    /// set.
    pub fn from_environment() -> io::Result<Self> {
        let address = env::var_os("NOTIFY_SOCKET");
        let usec = env::var("WATCHDOG_USEC").ok();
        let pid = env::var("WATCHDOG_PID").ok();
        let for_us = pid.is_none_or(|pid| pid == std::process::id().to_string());
        Self::new(address.as_ref().map(|a| a.as_bytes()), usec.filter(|_| for_us).as_deref())
    }

    fn new(address: Option<&[u8]>, watchdog_usec: Option<&str>) -> io::Result<Self> {
        let socket = match address {
            None | Some([]) => None,
            Some(address) => {
                let address = match address.strip_prefix(b"@") {
                    Some(name) => SocketAddr::from_abstract_name(name)?,
                    None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(address))?,
                };
                let socket = UnixDatagram::unbound()?;
                // The control loop sends these messages, and must not block on a hung service
                // manager.
                socket.set_nonblocking(true)?;
                Some((socket, address))
            }
        };
        let usec = watchdog_usec.and_then(|usec| usec.parse().ok()).filter(|usec| *usec > 0);
        let watchdog = socket.as_ref().and(usec).map(Duration::from_micros);
        Ok(Self { socket, watchdog })
    }

    /// Reports that the daemon is ready.
    pub fn ready(&self) -> io::Result<()> {
        self.deliver("READY=1")
    }

    /// Reports that the daemon has begun to stop.
    pub fn stopping(&self) -> io::Result<()> {
        self.deliver("STOPPING=1")
    }

    /// Asks for a longer stop timeout while the daemon stops its modules. Each module has its own
    /// timeouts.
    pub fn still_stopping(&self) -> io::Result<()> {
        self.send(&format!("EXTEND_TIMEOUT_USEC={}", MORE_TIME.as_micros()))
    }

    /// Returns why the service manager is stopping the daemon. Blocks for at most a few seconds.
    pub fn exit_purpose(&self) -> ExitPurpose {
        if self.socket.is_none() {
            return ExitPurpose::Stop;
        }
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let unit = unit_in(&groups).unwrap_or(UNIT);
        match systemctl(&["list-jobs", "--no-legend", "--plain", "--full"], ANSWER_LIMIT) {
            Ok(jobs) if is_restarted(unit, &jobs) => ExitPurpose::Restart,
            Ok(_) => ExitPurpose::Stop,
            Err(error) => {
                warn!(%error, "cannot tell whether the daemon is being restarted");
                ExitPurpose::Unknown
            }
        }
    }

    /// Reports that the daemon's loop is running. Call this every
    /// [`watchdog_period`](Self::watchdog_period).
    pub fn alive(&self) -> io::Result<()> {
        self.send("WATCHDOG=1")
    }

    /// Returns half of the service manager's watchdog timeout, or `None` if its watchdog is
    /// disabled.
    pub fn watchdog_period(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    /// Sends a one-off message that must not be lost. If the service manager's queue is full, a
    /// separate thread waits to send it.
    fn deliver(&self, text: &'static str) -> io::Result<()> {
        match (self.send(text), &self.socket) {
            (Err(error), Some((_, address))) if error.kind() == io::ErrorKind::WouldBlock => {
                let (socket, address) = (UnixDatagram::unbound()?, address.clone());
                let send = move || socket.send_to_addr(text.as_bytes(), &address);
                std::thread::Builder::new().spawn(send).map(drop)
            }
            (sent, _) => sent,
        }
    }

    fn send(&self, text: &str) -> io::Result<()> {
        if let Some((socket, address)) = &self.socket {
            socket.send_to_addr(text.as_bytes(), address)?;
        }
        Ok(())
    }
}

/// Returns the unit of a process, given its control groups (proc_pid_cgroup(5)).
fn unit_in(groups: &str) -> Option<&str> {
    let mut parts = groups.lines().flat_map(|line| line.rsplit('/'));
    parts.find(|part| part.ends_with(".service"))
}

/// Returns whether `jobs` includes a restart of `unit`. Each line of `jobs` has a job number, a
/// unit, a type and a state.
fn is_restarted(unit: &str, jobs: &str) -> bool {
    let mut jobs = jobs.lines().map(|line| line.split_whitespace().skip(1));
    jobs.any(|mut job| job.next() == Some(unit) && job.next() == Some("restart"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_job_of_the_unit_distinguishes_a_restart_from_a_stop() {
        let groups = "9:pids:/\n0::/system.slice/ha.service\n";
        assert_eq!(unit_in(groups), Some("ha.service"));
        assert_eq!(unit_in("0::/\n"), None);
        let jobs = " 129 ha.service restart running\n 130 web.service stop waiting\n";
        assert!(is_restarted("ha.service", jobs));
        assert!(!is_restarted("web.service", jobs));
        assert!(!is_restarted("db.service", jobs));
        assert!(!is_restarted("ha.service", ""));
    }

    #[test]
    fn the_service_manager_receives_the_notifications() {
        let name = format!("havre-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("a valid name");
        let manager = UnixDatagram::bind_addr(&address).expect("a free name");
        let at = format!("@{name}");
        let service =
            ServiceManager::new(Some(at.as_bytes()), Some("3000000")).expect("it listens");
        service.ready().expect("it listens");
        service.alive().expect("it listens");
        service.stopping().expect("it listens");
        for expected in ["READY=1", "WATCHDOG=1", "STOPPING=1"] {
            let mut buffer = [0; 64];
            let length = manager.recv(&mut buffer).expect("it was sent");
            assert_eq!(&buffer[..length], expected.as_bytes());
        }
        assert_eq!(service.watchdog_period(), Some(Duration::from_millis(1_500)));
    }

    #[test]
    fn a_hung_service_manager_does_not_block_the_daemon_and_later_receives_ready() {
        let name = format!("havre-test-hanging-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("a valid name");
        let manager = UnixDatagram::bind_addr(&address).expect("a free name");
        let (done, returned) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let service = ServiceManager::new(Some(format!("@{name}").as_bytes()), None);
            let service = service.expect("it listens");
            while service.alive().is_ok() {}
            done.send(service.ready().is_ok())
        });
        let limit = Duration::from_secs(10);
        assert_eq!(returned.recv_timeout(limit), Ok(true));
        manager.set_read_timeout(Some(limit)).expect("a socket");
        let mut buffer = [0; 64];
        while !buffer.starts_with(b"READY=1") {
            manager.recv(&mut buffer).expect("it is delivered");
        }
    }

    #[test]
    fn without_a_service_manager_nothing_happens() {
        let service = ServiceManager::new(None, Some("3000000")).expect("nothing to open");
        service.ready().expect("nothing is sent");
        assert_eq!(service.watchdog_period(), None);
    }
}
