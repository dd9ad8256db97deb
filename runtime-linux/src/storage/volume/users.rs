//! Who has had a replicated directory open since before it was replicated.
//!
//! A mount and a read-only cover lie over paths only. A process whose working directory, open
//! directories, files open for writing or shared mappings are beneath goes on writing there: on a
//! primary nobody replicates it, on a secondary it spoils the copy. What a process has open is
//! told by the mount through which it was opened, because names differ between mount namespaces.

use std::{
    collections::BTreeSet,
    fmt, fs,
    path::{Path, PathBuf},
};

use rustix::fs::{FileType, OFlags};

use super::ways::{AccessPath, FileSystemPlace, mount_behind, mounts, processes};

/// A process that can write beneath.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ForeignProcess {
    /// Its directory in `/proc`.
    pub(super) process: PathBuf,
    name: String,
    /// The unit of the service manager to which it belongs.
    unit: Option<String>,
    /// What it has open for writing: the number of the replicated directory, and the path there.
    pub(super) files: BTreeSet<(usize, PathBuf)>,
    /// Files that it has mapped or can map, and so can change without a system call.
    pub(super) mapped: BTreeSet<(usize, PathBuf)>,
    /// The directories that it uses.
    pub(super) directories: BTreeSet<usize>,
}

impl fmt::Display for ForeignProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pid = self.process.file_name().unwrap_or_default().display();
        write!(f, "{} (pid {pid}", self.name)?;
        if let Some(unit) = &self.unit {
            write!(f, " of {unit}")?;
        }
        f.write_str(")")
    }
}

impl ForeignProcess {
    /// One of which nothing is known yet.
    pub(super) fn new(process: PathBuf) -> Self {
        let (name, unit, files, mapped, directories) = Default::default();
        Self { process, name, unit, files, mapped, directories }
    }

    /// Adds its name and its service; `None` if it uses no replicated directory.
    pub(super) fn named(mut self) -> Option<Self> {
        self.directories.first()?;
        let read = |name| fs::read_to_string(self.process.join(name)).unwrap_or_default();
        (self.name, self.unit) = (read("comm").trim_end().to_owned(), unit(&read("cgroup")));
        Some(self)
    }

    pub(super) fn pid(&self) -> Option<u32> {
        pid(&self.process)
    }

    /// What to do about it. What is started again on a node that `serves` writes to the mount.
    pub(super) fn remedy(&self, serves: bool) -> String {
        match (&self.unit, self.files.is_empty() && self.mapped.is_empty()) {
            (Some(unit), _) if serves => {
                format!("`systemctl disable {unit}`, `systemctl restart {unit}`")
            }
            (Some(unit), _) => format!("`systemctl disable --now {unit}`"),
            (None, true) => format!("end {} (a shell: `cd` elsewhere)", self.name),
            (None, false) => format!("end {}", self.name),
        }
    }
}

/// Ways of one mount namespace, each with the number of the directory to which it leads.
pub(super) type AccessPaths = Vec<(usize, AccessPath)>;

/// The processes of this daemon, which have descriptors beneath by right.
#[derive(Debug, Clone)]
pub(super) struct OwnProcesses {
    /// Daemon, guard, and a holder that this release started.
    program: Option<String>,
    /// A holder may be of another release, which lies elsewhere.
    descriptor_store: Option<u32>,
}

impl OwnProcesses {
    /// This process, and the one that holds its mounts.
    pub(super) fn with_descriptor_store(descriptor_store: Option<u32>) -> Self {
        Self { program: program(Path::new("/proc/self")), descriptor_store }
    }

    /// Whether it writes for the data path.
    pub(super) fn writes_as(&self, pid: u32) -> bool {
        // A data path that was begun by an earlier release writes through a mount of others.
        pid == std::process::id() || self.descriptor_store == Some(pid)
    }

    pub(super) fn has(&self, process: &Path) -> bool {
        program(process) == self.program
            || self.descriptor_store.is_some() && pid(process) == self.descriptor_store
    }
}

/// Looks at every process; `go_on` is asked before each.
pub(super) fn look(
    places: &[FileSystemPlace],
    own: &OwnProcesses,
    go_on: impl Fn() -> bool,
) -> Vec<ForeignProcess> {
    let mut known: Vec<(PathBuf, AccessPaths)> = Vec::new();
    let mut users = Vec::new();
    for process in processes() {
        if !go_on() {
            break;
        }
        let Ok(namespace) = fs::read_link(process.join("ns/mnt")) else { continue };
        let at = known.iter().position(|(name, _)| *name == namespace).unwrap_or_else(|| {
            known.push((namespace, ways(places, &process)));
            known.len() - 1
        });
        let ways = &known[at].1;
        if !ways.is_empty() && !own.has(&process) {
            users.extend(user(process, ways));
        }
    }
    users
}

/// The ways that a process has to these places, and could write through.
fn ways(places: &[FileSystemPlace], process: &Path) -> AccessPaths {
    let mounts = mounts(process).unwrap_or_default();
    let found = places.iter().map(|place| place.ways(&mounts)).enumerate();
    let found = found.flat_map(|(number, ways)| ways.into_iter().map(move |way| (number, way)));
    found.filter(|(_, way)| !way.read_only).collect()
}

fn pid(process: &Path) -> Option<u32> {
    process.file_name()?.to_str()?.parse().ok()
}

/// The program of a process, which may have been replaced by a newer release.
fn program(process: &Path) -> Option<String> {
    let link = fs::read_link(process.join("exe")).ok()?;
    let link = link.to_string_lossy();
    Some(link.strip_suffix(" (deleted)").unwrap_or(&link).to_owned())
}

/// What the process does beneath; `None`: nothing.
fn user(process: PathBuf, ways: &AccessPaths) -> Option<ForeignProcess> {
    let mut user = ForeignProcess::new(process);
    for SharedMapping { device, path, .. } in shared_mappings(&user.process) {
        let inside = |(number, way): &(usize, AccessPath)| {
            Some((*number, way.inside(&path).filter(|_| way.device == device)?))
        };
        user.mapped.extend(ways.iter().find_map(inside));
    }
    for name in ["cwd", "root"] {
        user.uses(&user.process.join(name), ways, || OFlags::RDONLY);
    }
    for entry in fs::read_dir(user.process.join("fd")).into_iter().flatten().flatten() {
        let about = user.process.join("fdinfo").join(entry.file_name());
        user.uses(&entry.path(), ways, || {
            let about = fs::read_to_string(&about).unwrap_or_default();
            let flags = about.lines().find_map(|line| line.strip_prefix("flags:"));
            let flags = flags.and_then(|flags| u32::from_str_radix(flags.trim(), 8).ok());
            OFlags::from_bits_retain(flags.unwrap_or(0))
        });
    }
    user.directories.extend(user.mapped.iter().map(|(number, _)| *number));
    user.named()
}

impl ForeignProcess {
    /// Takes note if the link leads beneath, to a directory or to a file that is open for writing.
    fn uses(&mut self, link: &Path, ways: &AccessPaths, flags: impl FnOnce() -> OFlags) {
        let Ok(to) = fs::read_link(link) else { return };
        // The text decides first, because looking at what is there may wait for a file system that
        // does not answer. A file that has lost its name is in no copy.
        let leads = |(_, way): &&(usize, AccessPath)| way.inside(&to).is_some();
        if !ways.iter().any(|way| leads(&way)) || to.as_os_str().as_encoded_bytes().ends_with(GONE)
        {
            return;
        }
        let Ok((mount, kind)) = mount_behind(link) else { return };
        let mut ways = ways.iter().filter(leads);
        let Some((number, way)) = ways.find(|(_, way)| way.mount == mount) else { return };
        match (kind, flags()) {
            (FileType::Directory, _) => {}
            (FileType::RegularFile, flags) if flags.intersects(OFlags::WRONLY | OFlags::RDWR) => {
                let file = way.inside(&to).map(|path| (*number, path));
                self.mapped.extend(file.clone().filter(|_| flags.contains(OFlags::RDWR)));
                self.files.extend(file);
            }
            _ => return,
        }
        self.directories.insert(*number);
    }
}

/// What the kernel appends to names that are gone.
pub(super) const GONE: &[u8] = b" (deleted)";

/// A shared mapping of a file that a process can write to.
pub(super) struct SharedMapping {
    /// Leads to the file.
    pub(super) link: PathBuf,
    device: String,
    path: PathBuf,
}

pub(super) fn shared_mappings(process: &Path) -> Vec<SharedMapping> {
    let maps = fs::read(process.join("maps")).unwrap_or_default();
    let parse = |line: &str| {
        // Addresses, rights, offset, device, inode, path.
        let mut fields = line.split_ascii_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        fields.next().filter(|rights| rights.contains('w') && rights.ends_with('s'))?;
        let [start, end] = [start, end].map(|address| address.trim_start_matches('0'));
        Some(SharedMapping {
            link: process.join(format!("map_files/{start}-{end}")),
            device: device(fields.nth(1)?)?,
            path: line[line.find('/')?..].into(),
        })
    };
    String::from_utf8_lossy(&maps).lines().filter_map(parse).collect()
}

/// A device of `maps`, in hexadecimal numbers, as lists of mounts write it.
fn device(shown: &str) -> Option<String> {
    let (major, minor) = shown.split_once(':')?;
    let number = |text| u32::from_str_radix(text, 16).ok();
    Some(format!("{}:{}", number(major)?, number(minor)?))
}

/// The service in which a process runs, by its control groups. Sessions of users are none.
fn unit(groups: &str) -> Option<String> {
    let group = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let unit = group.rsplit('/').find(|part| part.ends_with(".service"))?;
    (!unit.starts_with("user@")).then(|| unit.to_owned())
}

#[cfg(test)]
mod tests {
    //! Tests with processes that use a directory.

    use std::{
        fs::{File, OpenOptions},
        process::{Child, Command, Stdio},
    };

    use super::*;

    struct Running(Child);

    impl Running {
        fn start(change: impl FnOnce(&mut Command) -> &mut Command) -> Self {
            Self(change(Command::new("sleep").arg("60")).spawn().expect("sleep is there"))
        }

        fn process(&self) -> PathBuf {
            format!("/proc/{}", self.0.id()).into()
        }
    }

    impl Drop for Running {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    #[test]
    fn who_can_write_beneath_is_found_and_who_reads_or_is_ours_is_not() {
        let place = tempfile::tempdir().expect("a directory");
        let (used, free) = (place.path().join("used"), place.path().join("used-not"));
        fs::create_dir_all(used.join("below")).expect("mkdir");
        fs::create_dir(&free).expect("mkdir");
        let _own = File::create(used.join("file")).expect("create");
        let inside = Running::start(|command| command.current_dir(used.join("below")));
        let log = OpenOptions::new().append(true).open(used.join("file")).expect("open");
        let writer = Running::start(|command| command.stdout(log));
        let read = File::open(used.join("file")).expect("open");
        let _reader = Running::start(|command| command.stdin(Stdio::from(read)));
        let places = [&free, &used].map(|dir| FileSystemPlace::beneath(dir).expect("a place"));
        let descriptor_store = Running::start(|command| command.current_dir(&used));
        let own = OwnProcesses::with_descriptor_store(Some(descriptor_store.0.id()));
        let users = look(&places, &own, || true);
        let files = |process: PathBuf| {
            let user = users.iter().find(|user| user.process == process).expect("found");
            assert_eq!(user.directories, BTreeSet::from([1]));
            user.files.iter().map(|(_, path)| path.clone()).collect::<Vec<_>>()
        };
        assert_eq!(files(inside.process()), Vec::<PathBuf>::new());
        assert_eq!(files(writer.process()), [PathBuf::from("file")]);
        assert_eq!(users.len(), 2, "{users:?}");
        drop(writer);
        assert_eq!(look(&places, &own, || true).len(), 1);
    }

    #[test]
    fn a_process_whose_first_thread_has_ended_is_found() {
        havre_harness::need::programs(&["python3"]);
        let place = tempfile::tempdir().expect("a directory");
        let script = "import ctypes, threading, time\n\
            threading.Thread(target=time.sleep, args=[60]).start()\n\
            ctypes.CDLL(None).pthread_exit(0)";
        let child = Command::new("python3").args(["-c", script]).current_dir(&place).spawn();
        let inside = Running(child.expect("it is there"));
        let has_ended = || fs::read_link(inside.process().join("cwd")).is_err();
        crate::storage::volume::testkit::until("the end of the first thread", has_ended);
        let places = [FileSystemPlace::beneath(place.path()).expect("a place")];
        assert_eq!(look(&places, &OwnProcesses::with_descriptor_store(None), || true).len(), 1);
    }

    #[test]
    fn the_service_of_a_process_is_named_and_the_session_of_a_user_is_not() {
        assert_eq!(unit("0::/system.slice/mariadb.service\n"), Some("mariadb.service".into()));
        assert_eq!(unit("0::/user.slice/user-0.slice/session-1.scope\n"), None);
        assert_eq!(unit("0::/user.slice/user@0.service\n"), None);
        assert_eq!(device("fe:00"), Some("254:0".into()));
    }
}
