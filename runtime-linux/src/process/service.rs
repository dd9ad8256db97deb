//! Tells the service manager that the daemon is ready, alive or stopping, and asks it whether a
//! stop is only a restart.
//!
//! Without a service manager every call does nothing. Sources: sd_notify(3), systemd.service(5),
//! systemctl(1).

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

use tracing::warn;

pub(crate) use self::systemctl::{answer, systemctl};

/// The unit of the daemon, unless its control group names another.
const UNIT: &str = "havre.service";
/// How long the service manager may take to say why the daemon is to end.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Time that is asked for while the daemon stops; the request is repeated each second.
const MORE_TIME: Duration = Duration::from_secs(60);

/// The connection to the service manager.
#[derive(Debug)]
pub struct ServiceManager {
    socket: Option<(UnixDatagram, SocketAddr)>,
    watchdog: Option<Duration>,
}

impl ServiceManager {
    /// Reads from the environment whether there is one and how often it wants to hear from us.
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
                // The control loop sends, and must not wait for a service manager that hangs.
                socket.set_nonblocking(true)?;
                Some((socket, address))
            }
        };
        let usec = watchdog_usec.and_then(|usec| usec.parse().ok()).filter(|usec| *usec > 0);
        let watchdog = socket.as_ref().and(usec).map(Duration::from_micros);
        Ok(Self { socket, watchdog })
    }

    /// Says that the daemon serves.
    pub fn ready(&self) -> io::Result<()> {
        self.deliver("READY=1")
    }

    /// Says that the daemon has begun to stop.
    pub fn stopping(&self) -> io::Result<()> {
        self.deliver("STOPPING=1")
    }

    /// Asks for more time while the daemon stops its modules: each of them has limits of its own.
    pub fn still_stopping(&self) -> io::Result<()> {
        self.send(&format!("EXTEND_TIMEOUT_USEC={}", MORE_TIME.as_micros()))
    }

    /// Whether the service manager ends the daemon only to start it again at once. Blocks for some
    /// seconds at most; false if there is no answer.
    pub fn restarts(&self) -> bool {
        if self.socket.is_none() {
            return false;
        }
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let unit = unit_in(&groups).unwrap_or(UNIT);
        match systemctl(&["list-jobs", "--no-legend", "--plain", "--full"], ANSWER_LIMIT) {
            Ok(jobs) => is_restarted(unit, &jobs),
            Err(error) => {
                warn!(%error, "why the daemon is to end is not known: its modules are stopped");
                false
            }
        }
    }

    /// Says that the daemon's loop turns. Call it every [`watchdog_period`](Self::watchdog_period).
    pub fn alive(&self) -> io::Result<()> {
        self.send("WATCHDOG=1")
    }

    /// Half of what the service manager tolerates; `None` if it does not watch.
    pub fn watchdog_period(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    /// Sends a message that is not repeated. If the service manager's queue is full, a thread waits
    /// for room.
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

/// The unit that a process with these control groups (proc_pid_cgroup(5)) belongs to.
fn unit_in(groups: &str) -> Option<&str> {
    let mut parts = groups.lines().flat_map(|line| line.rsplit('/'));
    parts.find(|part| part.ends_with(".service"))
}

/// Whether these jobs (number, unit, type and state, a line each) restart a unit.
fn is_restarted(unit: &str, jobs: &str) -> bool {
    let mut jobs = jobs.lines().map(|line| line.split_whitespace().skip(1));
    jobs.any(|mut job| job.next() == Some(unit) && job.next() == Some("restart"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_told_from_a_stop_by_the_job_of_the_unit() {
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
    fn the_service_manager_hears_what_it_asked_for() {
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
    fn a_service_manager_that_hangs_blocks_nobody_and_later_hears_that_the_daemon_is_ready() {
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
