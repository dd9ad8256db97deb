//! Builds support snapshots: zip archives with the configuration, logs and system information of a
//! node and its modules.
//!
//! A snapshot must not contain secrets. From the cluster's folder it takes only `cluster.xml`.
//! Private keys are removed from the modules' files, and the values that modules pass to their
//! scripts are masked (`secrets`). On request, names and addresses are replaced as well
//! ([`anonymous`]).

pub mod anonymous;
pub(crate) mod secrets;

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

/// The folder of a snapshot that contains the input journal.
pub(crate) const JOURNAL_FOLDER: &str = "journal";

/// The size limit for one file or command output, in bytes. A longer file loses its beginning, and
/// a longer command output loses its end.
const TEXT_BYTES_MAX: u64 = 8 << 20;
/// How long a command may run.
const COMMAND_LIMIT: Duration = Duration::from_secs(10);
/// The maximum depth to which folders are searched.
const DEPTH_MAX: usize = 8;
/// The maximum number of files taken from one folder tree.
const FILES_MAX: usize = 2_000;

/// The Linux system files to include. Each pair is a name in the archive and a source path.
const SYSTEM_FILES: [(&str, &str); 6] = [
    ("system/os-release", "/etc/os-release"),
    ("system/version", "/proc/version"),
    ("system/meminfo", "/proc/meminfo"),
    ("system/loadavg", "/proc/loadavg"),
    ("system/mounts", "/proc/mounts"),
    ("system/uptime", "/proc/uptime"),
];
/// The commands whose output is included. Each pair is a file name in the archive and a command
/// line.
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

/// Selects the contents of a snapshot.
#[derive(Debug, Clone, Default)]
pub struct SnapshotOptions {
    /// The module to include. If `None`, all modules are included.
    pub module: Option<String>,
    /// Whether to include the modules' working files (`SAFEUSERVAR`), which may contain anything.
    pub working_files: bool,
    /// Whether to include the input journal, which `havre-sim replay` can replay.
    pub journal: bool,
    /// Whether to replace names and addresses. An anonymous snapshot never includes the journal.
    pub anonymous: bool,
}

/// Collects the files of a snapshot, keyed by their path in the archive. `more` contains additional
/// files from the caller. Files that cannot be read are listed in `missing.txt`.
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
            if belongs_to_module(wanted.module.as_deref(), folder, &name) {
                take(format!("{folder}/{name}"), &path);
            }
        }
    }
    for (name, path) in SYSTEM_FILES.into_iter().filter(|_| cfg!(unix)) {
        take(name.to_owned(), Path::new(path));
    }
    for (name, command_line) in SYSTEM_COMMANDS {
        if let Some(output) = output_of(command_line, COMMAND_LIMIT) {
            // Convert the output to UTF-8. Windows prints in a code page, and the snapshot would
            // omit such output because it does not count as text.
            files.insert(name.to_owned(), String::from_utf8_lossy(&output).into_owned().into());
        }
    }
    files.retain(|name, content| {
        let left_out = secrets::is_left_out(name, content);
        if left_out {
            missing += &format!("{name}: left out because it is not text or may contain secrets\n");
        }
        !left_out
    });
    let secret = secrets::mask(&mut files);
    if wanted.anonymous {
        files = Replacer::of(state_dir).replace(files);
    } else if wanted.journal {
        for name in [JOURNAL_NAME.to_owned(), format!("{JOURNAL_NAME}.1")] {
            match fs::read(state_dir.join(&name)) {
                // The journal holds the checkers' arguments, and cannot be replayed once changed.
                Ok(bytes) if secret.occur_in(&bytes) => {
                    missing +=
                        &format!("{JOURNAL_FOLDER}/{name}: left out because it has a secret\n");
                }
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

/// Returns whether a file belongs in a snapshot of `module`. The file is `name`, in the subfolder
/// `folder` of the state directory.
fn belongs_to_module(module: Option<&str>, folder: &str, name: &str) -> bool {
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

/// Lists the regular files under `folder`, each with its relative name and its full path. Symbolic
/// links are not followed.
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

/// Reads the last [`TEXT_BYTES_MAX`] bytes of a file.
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

/// Runs a command and returns its output. Returns `None` if the command fails or times out.
fn output_of(command_line: &[&str], limit: Duration) -> Option<Vec<u8>> {
    let (program, arguments) = command_line.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    // Use a new process group, so that a timeout also kills the command's children.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.spawn().ok()?;
    let mut output = child.stdout.take()?.take(TEXT_BYTES_MAX);
    // Read while the command runs, because the command cannot exit while its pipe is full.
    let reader = thread::spawn(move || {
        let mut bytes = Vec::new();
        output.read_to_end(&mut bytes).map(|_| bytes)
    });
    let status = setup::wait(&mut child, limit).ok()??;
    let bytes = reader.join().ok()?.ok()?;
    // If the output exceeds the limit, the pipe is closed and the command fails. The truncated
    // output is still useful.
    (status.success() || bytes.len() as u64 == TEXT_BYTES_MAX).then_some(bytes)
}

/// Writes `files` to a new zip archive that only its owner can read. An existing file is never
/// overwritten.
///
/// # Errors
/// The file already exists, or the write fails. No partial archive is left behind.
pub fn write(path: &Path, files: &BTreeMap<String, Vec<u8>>) -> io::Result<()> {
    write_new_private(path, &archive(files)?)
}

/// Encodes `files` as a zip archive.
///
/// # Errors
/// A file is too large for the zip format.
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
