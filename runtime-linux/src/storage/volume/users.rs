//! Finds processes that opened a replicated directory before replication began.
//!
//! Mounting over a directory affects only new path lookups. A process can therefore keep writing to
//! the backing directory. It may do so through its working directory, an open directory, a file
//! that is open for writing, or a shared mapping. On a primary such writes are not replicated, and
//! on a secondary they corrupt the copy. Paths differ between mount namespaces, so an open file is
//! identified by the mount that was used to open it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use rustix::fs::{FileType, OFlags};

use super::ways::{AccessPath, FileSystemPlace, MountNamespace, mount_behind, sees_all_mounts};

/// The name used in messages for a process that is not visible in this PID namespace. Such a
/// process has the PID zero.
pub(super) const INVISIBLE: &str = "a process outside Havre's container or PID namespace";

/// A process that can write to a backing directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ForeignProcess {
    /// The process's directory in `/proc`.
    pub(super) process: PathBuf,
    name: String,
    /// The systemd unit that the process belongs to.
    unit: Option<String>,
    /// The files that the process has mapped, or has open for writing. Each is given by the index
    /// of its replicated directory and its path within that directory.
    pub(super) files: BTreeSet<(usize, PathBuf)>,
    /// Whether the process can map one of these files, or uses asynchronous I/O (`io_submit`).
    /// fanotify reports neither kind of write.
    pub(super) can_write_unreported: bool,
    /// The indices of the replicated directories that the process uses.
    pub(super) directories: BTreeSet<usize>,
}

impl fmt::Display for ForeignProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.pid() == Some(0) {
            return f.write_str(INVISIBLE);
        }
        let pid = self.process.file_name().unwrap_or_default().display();
        write!(f, "{} (pid {pid}", self.name)?;
        if let Some(unit) = &self.unit {
            write!(f, " of {unit}")?;
        }
        f.write_str(")")
    }
}

impl ForeignProcess {
    /// Creates an empty entry for `process`.
    pub(super) fn new(process: PathBuf) -> Self {
        let (name, unit, files, can_write_unreported, directories) = Default::default();
        Self { process, name, unit, files, can_write_unreported, directories }
    }

    /// Creates the entry for the invisible processes that have these files open, if there are any.
    pub(super) fn invisible(files: BTreeSet<(usize, PathBuf)>) -> Option<Self> {
        files.first()?;
        let directories = files.iter().map(|(number, _)| *number).collect();
        Some(Self { files, directories, can_write_unreported: true, ..Self::new("/proc/0".into()) })
    }

    /// Fills in the process's name and unit. Returns `None` if it uses no replicated directory.
    pub(super) fn named(mut self) -> Option<Self> {
        self.directories.first()?;
        let read = |name| fs::read_to_string(self.process.join(name)).unwrap_or_default();
        (self.name, self.unit) = (read("comm").trim_end().to_owned(), unit(&read("cgroup")));
        Some(self)
    }

    pub(super) fn pid(&self) -> Option<u32> {
        pid(&self.process)
    }

    /// Returns the remedy for the administrator. `serves` is `true` on the primary. There it is
    /// enough to restart a service, because the service then writes through the FUSE mount.
    pub(super) fn remedy(&self, serves: bool) -> String {
        match (&self.unit, self.files.is_empty()) {
            _ if self.pid() == Some(0) => "stop that process; if it only reads, let the container \
                share the host's PID namespace"
                .to_owned(),
            (Some(unit), _) if serves => {
                format!("run `systemctl disable {unit}`, then `systemctl restart {unit}`")
            }
            (Some(unit), _) => format!("run `systemctl disable --now {unit}`"),
            (None, true) => format!("stop {} (if it is a shell, `cd` elsewhere)", self.name),
            (None, false) => format!("stop {}", self.name),
        }
    }
}

/// The access paths of one mount namespace. Each path comes with the index of the replicated
/// directory that it leads to.
pub(super) type AccessPaths = Vec<(usize, AccessPath)>;

/// The processes of this daemon. They are allowed to have the backing directories open.
#[derive(Debug, Clone)]
pub(super) struct OwnProcesses {
    /// The executable of the daemon. The watchdog runs the same executable. So does the descriptor
    /// store, if this release started it.
    program: Option<String>,
    /// The PID of the descriptor store, which may run the executable of another release.
    descriptor_store: Option<u32>,
}

impl OwnProcesses {
    /// Returns this daemon's processes, given the PID of its descriptor store.
    pub(super) fn with_descriptor_store(descriptor_store: Option<u32>) -> Self {
        Self { program: program(Path::new("/proc/self")), descriptor_store }
    }

    /// Returns whether writes by `pid` are the data path's own writes.
    pub(super) fn writes_as(&self, pid: u32) -> bool {
        // Use the PID rather than the mount through which the write came, because other processes
        // also use a mount that was inherited from an earlier release's daemon.
        pid == std::process::id() || self.descriptor_store == Some(pid)
    }

    pub(super) fn has(&self, process: &Path) -> bool {
        program(process) == self.program
            || self.descriptor_store.is_some() && pid(process) == self.descriptor_store
    }
}

/// One scan of the processes. It reads the mount table of each namespace only once, so it should
/// get the processes in the order of [`jailed_last`](super::ways::jailed_last).
pub(super) struct ProcessScan {
    located: Vec<FileSystemPlace>,
    namespaces: Mutex<BTreeMap<PathBuf, AccessPaths>>,
}

impl ProcessScan {
    pub(super) fn new(located: Vec<FileSystemPlace>) -> Self {
        Self { located, namespaces: Mutex::default() }
    }

    /// Returns how the process uses the backing directories through the mounts that it sees.
    pub(super) fn user(&self, process: &Path) -> Option<ForeignProcess> {
        let known = || self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        let name = MountNamespace::name_of(process)?;
        let cached = known().get(&name).cloned();
        // One mount table stands for all processes of a namespace, so it must be complete. A
        // process that has just exited has no table, and one in a chroot sees only a part.
        let ways = cached.or_else(|| {
            let namespace = MountNamespace::of(process)?;
            let ways = ways(&self.located, &namespace);
            if sees_all_mounts(process) {
                known().insert(namespace.name, ways.clone());
            }
            Some(ways)
        });
        user(process.to_owned(), &ways.filter(|it| !it.is_empty())?)
    }
}

/// Returns the writable access paths to `places`.
fn ways(places: &[FileSystemPlace], namespace: &MountNamespace) -> AccessPaths {
    let found = places.iter().map(|place| place.ways(&namespace.mounts)).enumerate();
    let found = found.flat_map(|(number, ways)| ways.into_iter().map(move |way| (number, way)));
    found.filter(|(_, way)| !way.read_only).collect()
}

fn pid(process: &Path) -> Option<u32> {
    process.file_name()?.to_str()?.parse().ok()
}

/// Returns the path of a process's executable, even if a newer release has replaced the file.
fn program(process: &Path) -> Option<String> {
    let link = fs::read_link(process.join("exe")).ok()?;
    let link = link.to_string_lossy();
    Some(link.strip_suffix(" (deleted)").unwrap_or(&link).to_owned())
}

/// Returns how the process uses the backing directories, or `None` if it does not use them.
fn user(process: PathBuf, ways: &AccessPaths) -> Option<ForeignProcess> {
    let mut user = ForeignProcess::new(process);
    for SharedMapping { device, path, .. } in shared_mappings(&user.process) {
        let inside = |(number, way): &(usize, AccessPath)| {
            Some((*number, way.inside(&path).filter(|_| way.device == device)?))
        };
        user.files.extend(ways.iter().find_map(inside));
    }
    user.can_write_unreported = !user.files.is_empty();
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
    user.directories.extend(user.files.iter().map(|(number, _)| *number));
    user.can_write_unreported |= !user.files.is_empty() && uses_asynchronous_io(&user.process);
    user.named()
}

/// Returns whether the process has an AIO context, which the kernel maps into its memory.
fn uses_asynchronous_io(process: &Path) -> bool {
    fs::read(process.join("maps")).is_ok_and(|maps| maps.windows(6).any(|it| it == b"/[aio]"))
}

impl ForeignProcess {
    /// Records `link` if its target is inside a backing directory. The target must be a directory,
    /// or a file that is open for writing.
    fn uses(&mut self, link: &Path, ways: &AccessPaths, flags: impl FnOnce() -> OFlags) {
        let Ok(to) = fs::read_link(link) else { return };
        // Check the link's text first, because examining its target may block on a hung file
        // system. A deleted file is not part of any copy.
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
                self.files.extend(way.inside(&to).map(|path| (*number, path)));
                self.can_write_unreported |= flags.contains(OFlags::RDWR);
            }
            _ => return,
        }
        self.directories.insert(*number);
    }
}

/// The suffix that the kernel appends to the paths of deleted files.
pub(super) const GONE: &[u8] = b" (deleted)";

/// A writable shared mapping of a file.
pub(super) struct SharedMapping {
    /// The link in `/proc` that leads to the file.
    pub(super) link: PathBuf,
    device: String,
    path: PathBuf,
}

pub(super) fn shared_mappings(process: &Path) -> Vec<SharedMapping> {
    let maps = fs::read(process.join("maps")).unwrap_or_default();
    let parse = |line: &str| {
        // The fields are addresses, permissions, offset, device, inode and path.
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

/// Converts a hexadecimal device number from `maps` to the decimal form that mount tables use.
fn device(shown: &str) -> Option<String> {
    let (major, minor) = shown.split_once(':')?;
    let number = |text| u32::from_str_radix(text, 16).ok();
    Some(format!("{}:{}", number(major)?, number(minor)?))
}

/// Returns the service that a process runs in, given its cgroups. User sessions do not count.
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
        os::unix::fs::symlink,
        process::{Child, Command, Stdio},
    };

    use super::*;
    use crate::storage::volume::ways::{jailed_last, processes};

    fn scan(places: &[FileSystemPlace], own: &OwnProcesses) -> Vec<ForeignProcess> {
        scan_among(jailed_last(processes()), places, own)
    }

    fn scan_among(
        processes: impl Iterator<Item = PathBuf>,
        places: &[FileSystemPlace],
        own: &OwnProcesses,
    ) -> Vec<ForeignProcess> {
        let scan = ProcessScan::new(places.to_vec());
        processes.filter(|it| !own.has(it)).filter_map(|it| scan.user(&it)).collect()
    }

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
    fn writers_are_found_but_not_readers_or_our_own_processes() {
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
        let users = scan(&places, &own);
        let files = |process: PathBuf| {
            let user = users.iter().find(|user| user.process == process).expect("found");
            assert_eq!(user.directories, BTreeSet::from([1]));
            user.files.iter().map(|(_, path)| path.clone()).collect::<Vec<_>>()
        };
        assert_eq!(files(inside.process()), Vec::<PathBuf>::new());
        assert_eq!(files(writer.process()), [PathBuf::from("file")]);
        assert_eq!(users.len(), 2, "{users:?}");
        drop(writer);
        assert_eq!(scan(&places, &own).len(), 1);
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
        assert_eq!(scan(&places, &OwnProcesses::with_descriptor_store(None)).len(), 1);
    }

    #[test]
    fn a_process_that_exits_or_is_in_a_chroot_hides_no_other_process_of_its_namespace() {
        let place = tempfile::tempdir().expect("a directory");
        let inside = Running::start(|command| command.current_dir(&place));
        let namespace = fs::read_link(inside.process().join("ns/mnt")).expect("its namespace");
        let places = [FileSystemPlace::beneath(place.path()).expect("a place")];
        let own = OwnProcesses::with_descriptor_store(None);
        for (root, table) in
            [("/", None), ("/jail", Some("1 1 0:1 / /proc rw - proc p rw")), ("/", Some(""))]
        {
            let first = tempfile::tempdir().expect("a directory like those in /proc");
            fs::create_dir(first.path().join("ns")).expect("mkdir");
            symlink(&namespace, first.path().join("ns/mnt")).expect("a link");
            symlink(root, first.path().join("root")).expect("a link");
            if let Some(table) = table {
                fs::write(first.path().join("mountinfo"), table).expect("write");
            }
            let processes = [first.path().to_owned(), inside.process()];
            assert_eq!(scan_among(processes.into_iter(), &places, &own).len(), 1, "{root}");
        }
    }

    #[test]
    fn a_process_that_leaves_its_namespace_during_the_scan_hides_no_other_process() {
        let [place, first] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let inside = Running::start(|command| command.current_dir(&place));
        let namespace = fs::read_link(inside.process().join("ns/mnt")).expect("its namespace");
        let [link, table] = ["ns/mnt", "mountinfo"].map(|name| first.path().join(name));
        fs::create_dir(first.path().join("ns")).expect("mkdir");
        symlink(namespace, &link)
            .and_then(|()| symlink("/", first.path().join("root")))
            .expect("ln");
        // The pipe holds the scan between the namespace's name and its mount table.
        rustix::fs::mkfifoat(rustix::fs::CWD, &table, 0o600.into()).expect("a pipe");
        let leave = std::thread::spawn(move || {
            let _pipe = File::create(&table)?;
            fs::remove_file(&table).and_then(|()| fs::write(&table, ""))?;
            fs::remove_file(&link).and_then(|()| symlink("mnt:[1]", &link))
        });
        let places = [FileSystemPlace::beneath(place.path()).expect("a place")];
        let processes = [first.path().to_owned(), inside.process()].into_iter();
        let found = scan_among(processes, &places, &OwnProcesses::with_descriptor_store(None));
        leave.join().expect("the thread ends").expect("the namespace changes");
        assert_eq!(found.len(), 1);
    }

    #[test]
    fn a_process_in_a_chroot_is_found_although_it_comes_first() {
        havre_harness::need::root();
        havre_harness::need::programs(&["python3"]);
        let jail = tempfile::tempdir().expect("a directory");
        let data = jail.path().join("data");
        fs::create_dir(&data).expect("mkdir");
        let script = "import os, time; os.chroot('..'); time.sleep(60)";
        let child = Command::new("python3").args(["-c", script]).current_dir(&data).spawn();
        let (jailed, free) = (Running(child.expect("it is there")), Running::start(|it| it));
        let is_jailed = || fs::read_link(jailed.process().join("root")).is_ok_and(|it| it != *"/");
        crate::storage::volume::testkit::until("the chroot", is_jailed);
        let places = [FileSystemPlace::beneath(&data).expect("a place")];
        let own = OwnProcesses::with_descriptor_store(None);
        let processes = jailed_last([jailed.process(), free.process()].into_iter());
        assert_eq!(scan_among(processes, &places, &own).len(), 1);
    }

    #[test]
    fn the_service_of_a_process_is_named_and_the_session_of_a_user_is_not() {
        assert_eq!(unit("0::/system.slice/mariadb.service\n"), Some("mariadb.service".into()));
        assert_eq!(unit("0::/user.slice/user-0.slice/session-1.scope\n"), None);
        assert_eq!(unit("0::/user.slice/user@0.service\n"), None);
        assert_eq!(device("fe:00"), Some("254:0".into()));
    }
}
