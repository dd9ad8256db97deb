//! Resolves host names without making the daemon wait for a name server.
//!
//! Each lookup runs on its own thread, because an unresponsive name server can block it for half a
//! minute. The last known addresses of a name stay in use until a lookup returns different ones.
//! They are also kept across restarts of the daemon, because the name server may itself run on this
//! cluster.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, ToSocketAddrs},
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tracing::{debug, info, warn};

/// The shortest and longest interval between two lookups of the same name. The interval doubles
/// after each lookup that finds nothing new.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];

/// The current lookup result for one name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAddresses {
    /// The last known addresses. The list is empty if no lookup has ever succeeded.
    pub addresses: Vec<IpAddr>,
    /// The error of the last lookup, if it failed.
    pub error: Option<String>,
    /// Whether any lookup has finished since the daemon started, successfully or not.
    pub asked: bool,
}

#[derive(Debug, Default)]
struct HostEntry {
    known: HostAddresses,
    under_way: bool,
    ended: Option<Instant>,
    /// The number of consecutive lookups that found nothing new.
    same: u32,
}

impl HostEntry {
    fn was_looked_up_recently(&self) -> bool {
        let pause = PAUSES[0].saturating_mul(1 << self.same.min(8)).min(PAUSES[1]);
        self.ended.is_some_and(|at| at.elapsed() < pause)
    }
}

#[derive(Debug, Default)]
struct HostTable {
    entries: Mutex<BTreeMap<String, HostEntry>>,
    answered: Condvar,
    /// The file that stores the addresses, so that they survive a restart of the daemon.
    memory: Option<PathBuf>,
    saving: Mutex<Saving>,
}

/// Whether a thread is writing the address file.
#[derive(Debug, Default, PartialEq, Eq)]
enum Saving {
    #[default]
    Idle,
    UnderWay,
    /// The addresses have changed again since the writing thread read them.
    Outdated,
}

/// A cache of the addresses of a cluster's host names. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub struct HostNames(Arc<HostTable>);

impl HostNames {
    /// Creates a cache that is loaded from the file `memory` and keeps that file up to date.
    pub fn remembered(memory: &Path) -> Self {
        let entries = Mutex::new(recall(memory));
        let memory = Some(memory.to_owned());
        Self(Arc::new(HostTable { entries, memory, ..HostTable::default() }))
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, HostEntry>> {
        // A poisoned lock is safe to use, because no panic can leave the table partly updated.
        self.0.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn known(&self, name: &str) -> HostAddresses {
        self.entries().get(name).map(|entry| entry.known.clone()).unwrap_or_default()
    }

    /// Starts a lookup of `name`, unless a lookup is in progress or finished recently.
    pub fn start_lookup(&self, name: &str) {
        let mut entries = self.entries();
        let entry = entries.entry(name.to_owned()).or_default();
        if entry.under_way || entry.was_looked_up_recently() {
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

    /// Starts lookups of `names`, and waits up to `limit` for all of them to finish.
    pub fn wait(&self, names: &[&str], limit: Duration) {
        names.iter().for_each(|name| self.start_lookup(name));
        let waits = |entries: &mut BTreeMap<String, HostEntry>| {
            names.iter().any(|name| entries.get(*name).is_none_or(|entry| entry.under_way))
        };
        // A poisoned lock can be ignored, because no panic can leave the table partly updated.
        drop(self.0.answered.wait_timeout_while(self.entries(), limit, waits));
    }

    /// Stores the result of a lookup. The node's event loop reads the table, so nothing that may
    /// block, such as tracing or a disk write, is done while the table is locked.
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
            Err(error) => debug!(name, %error, "cannot resolve a name"),
        }
    }

    /// Writes the address file. If another thread is already writing the file, this call only asks
    /// that thread to write it once more. A hung disk therefore blocks at most one thread.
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
            let written = crate::system::store::write_unthrottled(&new, text.as_bytes());
            if let Err(error) = written.and_then(|()| fs::rename(&new, memory)) {
                warn!(file = %memory.display(), %error, "cannot save the resolved addresses");
            }
        }
    }
}

/// Resolves `name` with the system's resolver. Blocks until the name servers reply.
///
/// # Errors
/// The name has no address that other machines can use.
pub fn addresses_of(name: &str) -> io::Result<Vec<IpAddr>> {
    let mut found: Vec<IpAddr> = Vec::new();
    for addr in (name, 0).to_socket_addrs()?.map(|found| found.ip().to_canonical()) {
        let is_link_scoped = match addr {
            IpAddr::V4(addr) => addr.is_link_local() || addr.is_broadcast(),
            IpAddr::V6(addr) => addr.is_unicast_link_local(),
        };
        let unusable = is_link_scoped || addr.is_unspecified() || addr.is_multicast();
        if !unusable && !found.contains(&addr) {
            found.push(addr);
        }
    }
    if found.is_empty() { Err(io::Error::other("no address")) } else { Ok(found) }
}

/// Formats the address file. Each line has a name followed by its addresses.
fn lines(entries: &BTreeMap<String, HostEntry>) -> String {
    let known = entries.iter().filter(|(_, entry)| !entry.known.addresses.is_empty());
    let line = |(name, entry): (&String, &HostEntry)| {
        let addresses: Vec<String> = entry.known.addresses.iter().map(IpAddr::to_string).collect();
        format!("{name} {}\n", addresses.join(" "))
    };
    known.map(line).collect()
}

/// Loads the saved addresses. A missing file or a damaged line is ignored, because the names are
/// looked up anyway.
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
    fn a_name_resolves_and_an_unknown_name_reports_an_error() {
        let names = HostNames::default();
        assert_eq!(names.known("localhost"), HostAddresses::default());
        // The `.invalid` domain never resolves (RFC 2606).
        names.wait(&["localhost", "no-such-host.invalid"], LIMIT);
        let found = names.known("localhost").addresses;
        assert!(!found.is_empty() && found.iter().all(IpAddr::is_loopback), "{found:?}");
        let unknown = names.known("no-such-host.invalid");
        assert!(unknown.asked && unknown.error.is_some() && unknown.addresses.is_empty());
    }

    /// Uses a named pipe without a reader, because writing to it hangs like writing to a frozen
    /// disk.
    #[cfg(target_os = "linux")]
    #[test]
    fn addresses_can_be_read_while_saving_them_hangs() {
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
    fn known_addresses_survive_failed_lookups_and_a_restart() {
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
