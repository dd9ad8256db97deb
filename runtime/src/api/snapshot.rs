//! Snapshots for support: what is known about a node and its modules, in one zip archive.
//!
//! Secrets never get in: of the cluster only `cluster.xml`, of the modules no private keys, and
//! what scripts are given is masked in every file (`secrets`). On request, names and addresses are
//! replaced too ([`anonymous`]).

pub mod anonymous;
mod secrets;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Cursor, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use self::anonymous::Replacer;
use crate::{node::journal::JOURNAL_NAME, packages::setup, system::store::write_new_private};

/// Folder of a snapshot in which the input journal is.
pub(crate) const JOURNAL_FOLDER: &str = "journal";

/// Most that is kept of one file, in bytes, counted from its end; of a command's output, from its
/// beginning.
const TEXT_BYTES_MAX: u64 = 8 << 20;
/// How long a command may run.
const COMMAND_LIMIT: Duration = Duration::from_secs(10);
/// Most levels of folders that are looked into.
const DEPTH_MAX: usize = 8;
/// Most files of one folder tree.
const FILES_MAX: usize = 2_000;

/// What Linux tells about itself: file in the archive, and where to read it.
const SYSTEM_FILES: [(&str, &str); 6] = [
    ("system/os-release", "/etc/os-release"),
    ("system/version", "/proc/version"),
    ("system/meminfo", "/proc/meminfo"),
    ("system/loadavg", "/proc/loadavg"),
    ("system/mounts", "/proc/mounts"),
    ("system/uptime", "/proc/uptime"),
];
/// Commands whose output goes in: file in the archive, and the command line.
#[cfg(unix)]
const SYSTEM_COMMANDS: [(&str, &[&str]); 3] = [
    ("system/addresses", &["ip", "-d", "address"]),
    ("system/routes", &["ip", "route", "show", "table", "all"]),
    ("system/neighbours", &["ip", "neighbour"]),
];
#[cfg(windows)]
const SYSTEM_COMMANDS: [(&str, &[&str]); 5] = [
    ("system/version", &["cmd", "/d", "/c", "ver"]),
    ("system/mounts", &["mountvol"]),
    ("system/addresses", &["ipconfig"]),
    ("system/routes", &["route", "print"]),
    ("system/neighbours", &["arp", "-a"]),
];

/// What goes into a snapshot.
#[derive(Debug, Clone, Default)]
pub struct SnapshotOptions {
    /// The module; `None`: all of them.
    pub module: Option<String>,
    /// Whether the working files of modules go in (`SAFEUSERVAR`): nobody knows what is in them.
    pub working_files: bool,
    /// Whether the input journal goes in, which `havre-sim replay` repeats.
    pub journal: bool,
    /// Whether names and addresses are replaced. Leaves the journal out.
    pub anonymous: bool,
}

/// The files of a snapshot by their paths in it. `more` are added: what only the caller knows.
/// What cannot be read is named in `missing.txt` instead.
pub fn collect(
    state_dir: &Path,
    wanted: &SnapshotOptions,
    more: Vec<(String, Vec<u8>)>,
) -> BTreeMap<String, Vec<u8>> {
    let mut files: BTreeMap<String, Vec<u8>> = more.into_iter().collect();
    let mut missing = String::new();
    let mut take = |name: String, path: &Path| match tail(path) {
        Ok(bytes) => drop(files.insert(name, bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => missing += &format!("{name}: {error}\n"),
    };
    take("cluster/cluster.xml".to_owned(), &state_dir.join("cluster/cluster.xml"));
    let folders = ["modules", "active", "log", "var"];
    for folder in &folders[..if wanted.working_files { 4 } else { 3 }] {
        for (name, path) in tree(&state_dir.join(folder)) {
            if is_of(wanted.module.as_deref(), folder, &name) {
                take(format!("{folder}/{name}"), &path);
            }
        }
    }
    for (name, path) in SYSTEM_FILES.into_iter().filter(|_| cfg!(unix)) {
        take(name.to_owned(), Path::new(path));
    }
    for (name, words) in SYSTEM_COMMANDS {
        if let Some(output) = output_of(words, COMMAND_LIMIT) {
            // Windows prints in a code page, and what is no text would be left out.
            files.insert(name.to_owned(), String::from_utf8_lossy(&output).into_owned().into());
        }
    }
    files.retain(|name, content| {
        let left_out = secrets::is_left_out(name, content);
        if left_out {
            missing += &format!("{name}: left out, it is no text or may be secret\n");
        }
        !left_out
    });
    secrets::mask(&mut files);
    if wanted.anonymous {
        files = Replacer::of(state_dir).replace(files);
    } else if wanted.journal {
        for name in [JOURNAL_NAME.to_owned(), format!("{JOURNAL_NAME}.1")] {
            match fs::read(state_dir.join(&name)) {
                Ok(bytes) => drop(files.insert(format!("{JOURNAL_FOLDER}/{name}"), bytes)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => missing += &format!("{JOURNAL_FOLDER}/{name}: {error}\n"),
            }
        }
    }
    if !missing.is_empty() {
        files.insert("missing.txt".to_owned(), missing.into_bytes());
    }
    files
}

/// Whether a file of a folder of the state directory concerns the module.
fn is_of(module: Option<&str>, folder: &str, name: &str) -> bool {
    let Some(module) = module else { return true };
    let first = name.split('/').next().unwrap_or(name);
    match folder {
        "log" => {
            !first.ends_with(".jsonl") && !first.ends_with(".jsonl.1")
                || ["node", "commands.log", module].iter().any(|log| {
                    let rest = first.strip_prefix(log);
                    rest.is_some_and(|r| r.starts_with(".jsonl") || r.starts_with(".output.jsonl"))
                })
        }
        _ => first == module,
    }
}

/// The plain files under a folder, with their paths in it. Links are not followed.
fn tree(folder: &Path) -> Vec<(String, PathBuf)> {
    let mut found = Vec::new();
    let mut open = vec![(String::new(), folder.to_owned(), 0)];
    while let Some((prefix, folder, depth)) = open.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        for entry in entries.flatten() {
            let Ok(kind) = entry.file_type() else { continue };
            let name = format!("{prefix}{}", entry.file_name().display());
            if kind.is_dir() && depth < DEPTH_MAX {
                open.push((format!("{name}/"), entry.path(), depth + 1));
            } else if kind.is_file() && found.len() < FILES_MAX {
                found.push((name, entry.path()));
            }
        }
    }
    found
}

/// The end of a file.
fn tail(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = fs::File::open(path)?;
    let length = file.metadata()?.len();
    if length > TEXT_BYTES_MAX {
        file.seek(SeekFrom::Start(length - TEXT_BYTES_MAX))?;
    }
    let mut bytes = Vec::new();
    file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// What a command prints; `None` if it fails or does not end in time.
fn output_of(words: &[&str], limit: Duration) -> Option<Vec<u8>> {
    let (program, arguments) = words.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    // What it has started ends with it at the limit.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.spawn().ok()?;
    let mut output = child.stdout.take()?.take(TEXT_BYTES_MAX);
    // Read while it runs: it cannot end while its pipe is full.
    let reader = thread::spawn(move || {
        let mut bytes = Vec::new();
        output.read_to_end(&mut bytes).map(|_| bytes)
    });
    let status = setup::wait(&mut child, limit).ok()??;
    let bytes = reader.join().ok()?.ok()?;
    // One that has more to say fails when the reader has gone.
    (status.success() || bytes.len() as u64 == TEXT_BYTES_MAX).then_some(bytes)
}

/// Writes files as a zip archive that only its owner can read. One of that name stays as it is.
///
/// # Errors
/// There is such a file already, or the disk refuses; nothing is left behind then.
pub fn write(path: &Path, files: &BTreeMap<String, Vec<u8>>) -> io::Result<()> {
    write_new_private(path, &archive(files)?)
}

/// The files as a zip archive.
///
/// # Errors
/// A file is too large for the format.
pub fn archive(files: &BTreeMap<String, Vec<u8>>) -> io::Result<Vec<u8>> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Deflated);
    for (name, bytes) in files {
        writer.start_file(name.as_str(), options).map_err(io::Error::other)?;
        writer.write_all(bytes)?;
    }
    Ok(writer.finish().map_err(io::Error::other)?.into_inner())
}

#[cfg(test)]
mod tests;
