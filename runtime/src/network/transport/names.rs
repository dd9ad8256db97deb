//! Resolves host names without making the daemon wait for a name server.
//!
//! Each lookup runs on a thread of its own, which a silent name server may hold for half a minute.
//! The last addresses of a name stay in use until there is another answer, even after a restart of
//! the daemon: the name server may run on this very cluster.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, ToSocketAddrs},
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tracing::{debug, info, warn};

/// Shortest and longest pause between two lookups of one name. The pause doubles with each lookup
/// that finds nothing new.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];

/// What is known of a name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAddresses {
    /// Empty if no lookup has ever succeeded.
    pub addresses: Vec<IpAddr>,
    /// Why the last lookup failed.
    pub error: Option<String>,
    /// Whether a lookup has ended since the start, with or without success.
    pub asked: bool,
}

#[derive(Debug, Default)]
struct HostEntry {
    known: HostAddresses,
    under_way: bool,
    ended: Option<Instant>,
    /// Lookups in a row that found nothing new.
    same: u32,
}

impl HostEntry {
    fn rests(&self) -> bool {
        let pause = PAUSES[0].saturating_mul(1 << self.same.min(8)).min(PAUSES[1]);
        self.ended.is_some_and(|at| at.elapsed() < pause)
    }
}

#[derive(Debug, Default)]
struct HostTable {
    entries: Mutex<BTreeMap<String, HostEntry>>,
    answered: Condvar,
    /// The file that keeps the addresses for the next start of the daemon.
    memory: Option<PathBuf>,
    saving: Mutex<Saving>,
}

/// Whether a thread is writing the file of addresses.
#[derive(Debug, Default, PartialEq, Eq)]
enum Saving {
    #[default]
    Idle,
    UnderWay,
    /// The addresses have changed again since that thread read them.
    Outdated,
}

/// The names of a cluster. Clones share what they know.
#[derive(Debug, Clone, Default)]
pub struct HostNames(Arc<HostTable>);

impl HostNames {
    /// Begins with the addresses in the file `memory`, and keeps that file up to date.
    pub fn remembered(memory: &Path) -> Self {
        let entries = Mutex::new(recall(memory));
        let memory = Some(memory.to_owned());
        Self(Arc::new(HostTable { entries, memory, ..HostTable::default() }))
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, HostEntry>> {
        // Use a poisoned lock: no panic leaves the table half changed.
        self.0.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn known(&self, name: &str) -> HostAddresses {
        self.entries().get(name).map(|entry| entry.known.clone()).unwrap_or_default()
    }

    /// Starts a lookup of a name, unless one is under way or has just ended.
    pub fn ask(&self, name: &str) {
        let mut entries = self.entries();
        let entry = entries.entry(name.to_owned()).or_default();
        if entry.under_way || entry.rests() {
            return;
        }
        entry.under_way = true;
        drop(entries);
        let (names, asked) = (self.clone(), name.to_owned());
        let thread = std::thread::Builder::new().name("name-lookup".to_owned());
        if let Err(error) = thread.spawn(move || names.answered(&asked, addresses_of(&asked))) {
            self.answered(name, Err(error));
        }
    }

    /// Starts lookups of these names and waits until all have ended, for at most `limit`.
    pub fn wait(&self, names: &[&str], limit: Duration) {
        names.iter().for_each(|name| self.ask(name));
        let waits = |entries: &mut BTreeMap<String, HostEntry>| {
            names.iter().any(|name| entries.get(*name).is_none_or(|entry| entry.under_way))
        };
        // Ignore a poisoned lock: no panic leaves the table half changed.
        drop(self.0.answered.wait_timeout_while(self.entries(), limit, waits));
    }

    /// Takes the result of a lookup. The control loop reads the table, so nothing that may block,
    /// such as a trace or a write to the disk, happens while the table is locked.
    fn answered(&self, name: &str, answer: io::Result<Vec<IpAddr>>) {
        let mut entries = self.entries();
        let entry = entries.entry(name.to_owned()).or_default();
        (entry.under_way, entry.ended, entry.known.asked) = (false, Some(Instant::now()), true);
        entry.known.error = answer.as_ref().err().map(io::Error::to_string);
        let is_new = answer.as_ref().is_ok_and(|addresses| *addresses != entry.known.addresses);
        entry.same = if is_new { 0 } else { entry.same.saturating_add(1) };
        if let Ok(addresses) = &answer {
            entry.known.addresses.clone_from(addresses);
        }
        drop(entries);
        self.0.answered.notify_all();
        match answer {
            Ok(addresses) if is_new => {
                info!(name, ?addresses, "a name resolves to new addresses");
                self.save();
            }
            Ok(_) => {}
            Err(error) => debug!(name, %error, "a name has no address"),
        }
    }

    /// Writes the file of addresses, or leaves that to the thread that is already writing it. A
    /// hanging disk therefore holds one thread at most.
    fn save(&self) {
        let Some(memory) = &self.0.memory else { return };
        let saving = || self.0.saving.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *saving(), Saving::Outdated) != Saving::Idle {
            return;
        }
        loop {
            let mut state = saving();
            if *state != Saving::Outdated {
                *state = Saving::Idle;
                return;
            }
            *state = Saving::UnderWay;
            drop(state);
            let text = lines(&self.entries());
            let new = memory.with_extension("new");
            if let Err(error) = fs::write(&new, text).and_then(|()| fs::rename(&new, memory)) {
                warn!(file = %memory.display(), %error, "addresses of names are not remembered");
            }
        }
    }
}

/// Asks the system; blocks for as long as its name servers take.
///
/// # Errors
/// The name has no address that other machines can use.
pub fn addresses_of(name: &str) -> io::Result<Vec<IpAddr>> {
    let mut found: Vec<IpAddr> = Vec::new();
    for addr in (name, 0).to_socket_addrs()?.map(|found| found.ip().to_canonical()) {
        let of_one_link = match addr {
            IpAddr::V4(addr) => addr.is_link_local() || addr.is_broadcast(),
            IpAddr::V6(addr) => addr.is_unicast_link_local(),
        };
        let unusable = of_one_link || addr.is_unspecified() || addr.is_multicast();
        if !unusable && !found.contains(&addr) {
            found.push(addr);
        }
    }
    if found.is_empty() { Err(io::Error::other("no address")) } else { Ok(found) }
}

/// One name per line, its addresses after it.
fn lines(entries: &BTreeMap<String, HostEntry>) -> String {
    let known = entries.iter().filter(|(_, entry)| !entry.known.addresses.is_empty());
    let line = |(name, entry): (&String, &HostEntry)| {
        let addresses: Vec<String> = entry.known.addresses.iter().map(IpAddr::to_string).collect();
        format!("{name} {}\n", addresses.join(" "))
    };
    known.map(line).collect()
}

/// The remembered addresses; none if the file is missing or damaged, since names are looked up
/// anyway.
fn recall(memory: &Path) -> BTreeMap<String, HostEntry> {
    let text = fs::read_to_string(memory).unwrap_or_default();
    let entry = |line: &str| {
        let (name, addresses) = line.split_once(' ')?;
        let addresses = addresses.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
        let known = HostAddresses { addresses, ..HostAddresses::default() };
        Some((name.to_owned(), HostEntry { known, ..HostEntry::default() }))
    };
    text.lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn a_name_is_found_and_one_that_does_not_exist_says_so() {
        let names = HostNames::default();
        assert_eq!(names.known("localhost"), HostAddresses::default());
        // RFC 2606 reserves the second one.
        names.wait(&["localhost", "no-such-host.invalid"], LIMIT);
        let found = names.known("localhost").addresses;
        assert!(!found.is_empty() && found.iter().all(IpAddr::is_loopback), "{found:?}");
        let unknown = names.known("no-such-host.invalid");
        assert!(unknown.asked && unknown.error.is_some() && unknown.addresses.is_empty());
    }

    /// A write to a named pipe that nobody reads hangs like a write to a frozen disk.
    #[cfg(target_os = "linux")]
    #[test]
    fn names_are_known_while_the_disk_that_remembers_them_hangs() {
        use rustix::fs::{CWD, Mode, mkfifoat};
        let directory = tempfile::tempdir().expect("a temporary directory");
        let pipe = directory.path().join("names.new");
        mkfifoat(CWD, &pipe, Mode::RWXU).expect("a named pipe");
        let names = HostNames::remembered(&directory.path().join("names"));
        let (writer, reader) = (names.clone(), names);
        std::thread::spawn(move || writer.answered("node1", Ok(vec![[10, 0, 0, 1].into()])));
        let (done, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            while reader.known("node1").addresses.is_empty() {
                std::thread::yield_now();
            }
            done.send(())
        });
        let known = ended.recv_timeout(Duration::from_secs(10));
        assert_eq!(fs::read_to_string(&pipe).expect("readable"), "node1 10.0.0.1\n");
        assert!(known.is_ok(), "the table was locked while the file was written");
    }

    #[test]
    fn what_a_name_led_to_stays_in_use_while_name_servers_are_silent_and_after_a_restart() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let memory = directory.path().join("names");
        let two = vec![IpAddr::from([10, 0, 0, 1]), "fd00::1".parse().expect("an address")];
        let names = HostNames::remembered(&memory);
        names.answered("node1", Ok(two.clone()));
        names.answered("node1", Err(io::Error::other("no server")));
        assert_eq!(names.known("node1").addresses, two);
        let next = HostNames::remembered(&memory);
        assert_eq!(
            next.known("node1"),
            HostAddresses { addresses: two, error: None, asked: false }
        );
        next.answered("node1", Ok(vec![IpAddr::from([10, 0, 0, 9])]));
        assert_eq!(HostNames::remembered(&memory).known("node1").addresses.len(), 1);
    }
}
