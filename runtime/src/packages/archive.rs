//! Converts between module folders and module packages (`.safe` files, which are zip archives).
//!
//! A package is read completely into memory. The number, sizes and names of its entries are checked
//! before anything is written to disk. Packages from other products are accepted too. They may have
//! an enclosing folder, use `\` as the path separator, contain obsolete files, or lack permissions.
//! Source: PKWARE APPNOTE.TXT 6.3.10.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Cursor, Read, Write},
    path::{Path, PathBuf},
};

use havre_core::config::text;
use thiserror::Error;
use zip::{
    CompressionMethod, DateTime, ZipArchive, ZipWriter, result::ZipError, write::SimpleFileOptions,
};

use crate::system::plain;

/// The maximum size of a package.
pub const PACKAGE_BYTES_MAX: usize = 64 << 20;
/// The maximum total size of a package's files after unpacking.
pub const UNPACKED_BYTES_MAX: usize = 128 << 20;
/// The maximum number of files in a package.
pub const FILES_MAX: usize = 10_000;
/// The maximum length of a file's path, and the maximum number of components in it.
const PATH_BYTES_MAX: usize = 512;
const DEPTH_MAX: usize = 16;
/// The size of an entry in an archive's central directory, without the name (APPNOTE.TXT 4.3.12).
const DIRECTORY_HEADER_BYTES: usize = 46;
/// The only file that every module must have.
pub const CONFIGURATION: &str = "conf/userconfig.xml";
const PROGRAMS: &str = "bin/";
/// The folder with the scripts and other files for `havre lab try`.
const TRIAL: &str = "try/";

/// The reason why a package cannot be used. Nothing has been written to disk.
#[derive(Debug, Error)]
pub enum PackageError {
    #[error("the package is larger than {0} MiB: it cannot be a module")]
    TooLarge(usize),
    #[error("the package has more than {FILES_MAX} files: it cannot be a module")]
    TooMany,
    #[error("not a module package (a .safe file is a zip archive), or damaged in transit: {0}")]
    Damaged(String),
    #[error("{0}: packed or encrypted in a way that is not supported; pack it with plain zip")]
    Method(String),
    #[error("file name {0:?} in the package: {1}")]
    Name(String, &'static str),
    /// Two entries have the same name. Zip programs disagree on which entry to use.
    #[error("the package contains two files with the same name; pack it again")]
    Repeated,
    #[error("{0}: a link or special file; a package holds plain files only")]
    Link(String),
    #[error("no {CONFIGURATION} in the package (it holds: {0})")]
    NotAModule(String),
}

/// A file of a package.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedFile {
    pub bytes: Vec<u8>,
    pub executable: bool,
}

/// A module's files, keyed by their paths with `/` as the separator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Package {
    pub files: BTreeMap<String, PackedFile>,
    /// Messages about the files that were omitted or repaired.
    pub notices: Vec<String>,
}

impl Package {
    /// Reads and checks a package.
    ///
    /// # Errors
    /// The bytes are not a package, or the package is not safe to unpack.
    pub fn read(bytes: &[u8]) -> Result<Self, PackageError> {
        if bytes.len() > PACKAGE_BYTES_MAX {
            return Err(PackageError::TooLarge(PACKAGE_BYTES_MAX >> 20));
        }
        // Check the declared number of entries first, because opening the archive reads every
        // entry's header into memory.
        if claimed(bytes).is_some_and(|count| count > FILES_MAX as u64) {
            return Err(PackageError::TooMany);
        }
        let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(|e| damaged(&e))?;
        let listed = listed(bytes, archive.central_directory_start());
        if archive.len() > FILES_MAX || listed > FILES_MAX {
            return Err(PackageError::TooMany);
        }
        if listed != archive.len() {
            return Err(PackageError::Repeated);
        }
        let mut package = Self::default();
        let mut left = UNPACKED_BYTES_MAX;
        let mut seen = BTreeSet::new();
        for index in 0..archive.len() {
            let Some((path, file)) = entry(&mut archive, index, &mut left)? else { continue };
            // Names that differ only in case refer to the same file on some systems.
            if !seen.insert(path.to_lowercase()) {
                return Err(PackageError::Name(path, "occurs twice"));
            }
            package.files.insert(path, file);
        }
        package.check_folders()?;
        package.files.retain(|path, _| !is_desktop_metadata(path));
        package.strip_outer_folders();
        package.leave_out();
        package.complete()?;
        package.make_readable();
        Ok(package)
    }

    /// Builds a package from a module's folder.
    ///
    /// # Errors
    /// A file cannot be read, or there are too many files.
    pub fn of_folder(dir: &Path) -> io::Result<Self> {
        let mut package = Self::default();
        let mut total = 0;
        let mut pending = vec![(dir.to_owned(), String::new())];
        while let Some((folder, prefix)) = pending.pop() {
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                let name = entry.file_name();
                let name = name.to_str().ok_or_else(|| {
                    io::Error::other(format!("{}: not a UTF-8 name", entry.path().display()))
                })?;
                let path = format!("{prefix}{name}");
                if let Some(reason) = fault_of_path(&path) {
                    return Err(io::Error::other(format!("{path}: {reason}")));
                }
                if entry.path().is_dir() {
                    pending.push((entry.path(), format!("{path}/")));
                    continue;
                }
                let bytes = plain::read(&entry.path(), UNPACKED_BYTES_MAX)
                    .map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))?;
                total += bytes.len();
                if total > UNPACKED_BYTES_MAX || package.files.len() >= FILES_MAX {
                    return Err(io::Error::other(
                        "the folder is too large for a module, or has too many files",
                    ));
                }
                let executable = is_executable(&entry.path())?;
                package.files.insert(path, PackedFile { bytes, executable });
            }
        }
        Ok(package)
    }

    /// Encodes the package as a zip archive. The same files always produce the same bytes.
    ///
    /// # Errors
    /// A file is too large for the zip format.
    pub fn to_zip(&self) -> io::Result<Vec<u8>> {
        let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
        for (path, file) in &self.files {
            let mode = if file.executable { 0o755 } else { 0o644 };
            let options = SimpleFileOptions::default()
                .compression_method(CompressionMethod::Deflated)
                .last_modified_time(DateTime::default())
                .unix_permissions(mode);
            writer.start_file(path, options).map_err(io::Error::other)?;
            writer.write_all(&file.bytes)?;
        }
        Ok(writer.finish().map_err(io::Error::other)?.into_inner())
    }

    /// Writes the files into a folder that does not exist yet.
    ///
    /// # Errors
    /// A folder or file cannot be created or written.
    pub fn write_into(&self, dir: &Path) -> io::Result<()> {
        for (path, file) in &self.files {
            let target: PathBuf = dir.join(path);
            fs::create_dir_all(target.parent().unwrap_or(dir))?;
            let mut options = fs::OpenOptions::new();
            options.write(true).create_new(true);
            #[cfg(unix)]
            {
                use std::os::unix::fs::OpenOptionsExt;
                options.mode(if file.executable { 0o755 } else { 0o644 });
            }
            options.open(&target)?.write_all(&file.bytes)?;
        }
        Ok(())
    }

    /// Rejects a name that is used for both a file and a folder, because only one of them could be
    /// written.
    fn check_folders(&self) -> Result<(), PackageError> {
        for path in self.files.keys() {
            let ends = path.match_indices('/').map(|(end, _)| &path[..end]);
            if let Some(file) = ends.into_iter().find(|folder| self.files.contains_key(*folder)) {
                return Err(PackageError::Name(file.to_owned(), "is both a file and a folder"));
            }
        }
        Ok(())
    }

    /// Strips the folders that enclose the module, and drops the files outside the module's folder.
    fn strip_outer_folders(&mut self) {
        let template = format!("{CONFIGURATION}.template");
        if self.files.contains_key(CONFIGURATION) || self.files.contains_key(&template) {
            return;
        }
        let around = |path: &String| {
            let outer = path.strip_suffix(CONFIGURATION).or_else(|| path.strip_suffix(&template));
            outer.filter(|outer| outer.ends_with('/')).map(str::to_owned)
        };
        let folders: BTreeSet<String> = self.files.keys().filter_map(around).collect();
        // If the package contains several modules, there is no way to choose one.
        let [outer] = &Vec::from_iter(folders)[..] else { return };
        for (path, file) in std::mem::take(&mut self.files) {
            match path.strip_prefix(outer.as_str()) {
                Some(inner) => drop(self.files.insert(inner.to_owned(), file)),
                None => self.notices.push(format!("{path} left out: it is outside {outer}")),
            }
        }
    }

    /// Drops the files that other products add to a package. Havre does not use them.
    fn leave_out(&mut self) {
        let notices = &mut self.notices;
        self.files.retain(|path, _| {
            let reason = match path.as_str() {
                "id" => "the module id is assigned at installation",
                "manifest.xml" => "obsolete",
                _ if path.starts_with("web/") => "obsolete: pages of an old console",
                _ if path.starts_with("conf/modulekey.") => {
                    "not needed: the cluster's own keys protect all traffic"
                }
                _ => return true,
            };
            notices.push(format!("{path} left out: {reason}"));
            false
        });
    }

    /// Checks that the package has a configuration, and makes the files in `bin/` executable.
    fn complete(&mut self) -> Result<(), PackageError> {
        let template = format!("{CONFIGURATION}.template");
        if !self.files.contains_key(CONFIGURATION)
            && let Some(file) = self.files.remove(&template)
        {
            self.notices.push(format!("{template} is used as {CONFIGURATION}"));
            self.files.insert(CONFIGURATION.to_owned(), file);
        }
        if !self.files.contains_key(CONFIGURATION) {
            let some: Vec<&str> = self.files.keys().take(5).map(String::as_str).collect();
            return Err(PackageError::NotAModule(some.join(", ")));
        }
        for (path, file) in &mut self.files {
            file.executable |= path.starts_with(PROGRAMS);
        }
        Ok(())
    }

    /// Repairs the damage that editors and other systems do to text files. It fixes scripts whose
    /// encoding or line endings prevent them from running, and converts the configuration to UTF-8,
    /// which all nodes and programs expect.
    pub fn make_readable(&mut self) {
        for (path, file) in &mut self.files {
            if let Some((plain, message)) = readable(path, &file.bytes) {
                file.bytes = plain;
                self.notices.push(message);
            }
        }
    }
}

/// Returns whether the file is a metadata file that a desktop file manager created.
fn is_desktop_metadata(path: &str) -> bool {
    const OWN: [&str; 4] = [".DS_Store", "Thumbs.db", "desktop.ini", ".directory"];
    let name = path.rsplit('/').next().unwrap_or(path);
    path.split('/').any(|part| part == "__MACOSX") || OWN.contains(&name) || name.starts_with("._")
}

/// A file's path within a module's folder, and its repaired content.
pub type RepairedFile = (String, Vec<u8>);

/// Finds the text files in a module's folder that [`Package::make_readable`] would repair. Returns
/// their repaired copies and a message for each repair.
///
/// # Errors
/// A file cannot be read.
pub fn readable_copies(dir: &Path) -> io::Result<(Vec<RepairedFile>, Vec<String>)> {
    let (mut copies, mut messages) = (Vec::new(), Vec::new());
    let mut paths = vec![CONFIGURATION.to_owned()];
    let programs = fs::read_dir(dir.join(PROGRAMS)).into_iter().flatten().flatten();
    paths.extend(programs.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        entry.path().is_file().then(|| format!("{PROGRAMS}{name}"))
    }));
    for path in paths {
        let bytes = plain::read(&dir.join(&path), text::TEXT_BYTES_MAX)?;
        // A file that exceeds the size limit is not a script.
        if bytes.len() <= text::TEXT_BYTES_MAX
            && let Some((plain, what)) = readable(&path, &bytes)
        {
            copies.push((path, plain));
            messages.push(what);
        }
    }
    messages.sort();
    Ok((copies, messages))
}

/// Returns the repaired content of a text file and a message about the repair, or `None` if the
/// file needs no repair.
fn readable(path: &str, bytes: &[u8]) -> Option<(Vec<u8>, String)> {
    // cmd.exe can read neither UTF-16 nor a byte order mark.
    if is_batch_file(path) && matches!(bytes, [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..]) {
        let text = text::decode(Path::new(path), bytes.to_vec()).ok()?;
        let plain = text.trim_start_matches('\u{feff}').into();
        return Some((plain, format!("{path}: saved as UTF-8 without a byte order mark")));
    }
    if path.starts_with(PROGRAMS) || path.starts_with(TRIAL) {
        let message = format!("{path}: Windows line endings or byte order mark removed");
        return Some((as_program(path, bytes)?, message));
    }
    if path != CONFIGURATION || std::str::from_utf8(bytes).is_ok_and(|text| !text.contains('\0')) {
        return None;
    }
    let text = text::decode(Path::new(path), bytes.to_vec()).ok()?;
    Some((text.into_bytes(), format!("{path}: saved as UTF-8")))
}

pub(crate) fn is_batch_file(name: &str) -> bool {
    [".cmd", ".bat"].iter().any(|ending| name.to_ascii_lowercase().ends_with(ending))
}

/// Removes two things that Windows editors add and that prevent a script from running: a byte order
/// mark before `#!`, and CRLF line endings. Returns `None` if there is nothing to remove.
fn as_program(path: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    let script = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    // A `.sh` file needs no `#!` line if other scripts only include it with the shell's `.`
    // command.
    let is_script = |line: &&[u8]| line.starts_with(b"#!") || path.ends_with(".sh");
    let first = script.split(|byte| *byte == b'\n').next().filter(is_script)?;
    if !first.ends_with(b"\r") {
        return (script.len() < bytes.len()).then(|| script.to_vec());
    }
    let mut plain = Vec::with_capacity(script.len());
    for (at, byte) in script.iter().enumerate() {
        if *byte != b'\r' || script.get(at + 1) != Some(&b'\n') {
            plain.push(*byte);
        }
    }
    Some(plain)
}

/// Returns the number of entries that the archive's end record declares (APPNOTE.TXT 4.3.14 to
/// 4.3.16).
fn claimed(bytes: &[u8]) -> Option<u64> {
    const END: (&[u8], usize) = (b"PK\x05\x06", 22);
    const LARGE: &[u8] = b"PK\x06\x06";
    // A comment of up to 65535 bytes may follow the end record.
    let from = bytes.len().saturating_sub(END.1 + usize::from(u16::MAX));
    let end = from + bytes[from..].windows(END.0.len()).rposition(|four| four == END.0)?;
    let count = u16::from_le_bytes(bytes.get(end + 10..end + 12)?.try_into().ok()?);
    if count < u16::MAX {
        return Some(count.into());
    }
    // The count field holds its maximum value, so the real count is in the ZIP64 end record. That
    // record comes just before the ordinary end record.
    let near = &bytes[end.saturating_sub(128)..end];
    let large = near.windows(LARGE.len()).rposition(|four| four == LARGE);
    let count = large.and_then(|at| near.get(at + 32..at + 40)?.try_into().ok());
    Some(count.map_or(u64::from(u16::MAX), u64::from_le_bytes))
}

fn damaged(error: &ZipError) -> PackageError {
    PackageError::Damaged(error.to_string())
}

/// Counts the entries in the archive's central directory, including entries with duplicate names.
/// `ZipArchive` hides those, because it keeps only the last entry of each name. Counting stops as
/// soon as [`FILES_MAX`] is exceeded.
fn listed(bytes: &[u8], start: u64) -> usize {
    let mut at = usize::try_from(start).unwrap_or(usize::MAX);
    let mut count = 0;
    while let Some(header) = bytes.get(at..).and_then(|rest| rest.get(..DIRECTORY_HEADER_BYTES)) {
        if !header.starts_with(b"PK\x01\x02") || count > FILES_MAX {
            break;
        }
        let length =
            |field: usize| usize::from(u16::from_le_bytes([header[field], header[field + 1]]));
        // These fields are the lengths of the name, the extra field and the comment.
        at += DIRECTORY_HEADER_BYTES + length(28) + length(30) + length(32);
        count += 1;
    }
    count
}

/// Reads one entry of an archive. Returns `None` for a folder.
fn entry(
    archive: &mut ZipArchive<Cursor<&[u8]>>,
    index: usize,
    left: &mut usize,
) -> Result<Option<(String, PackedFile)>, PackageError> {
    let raw = archive.by_index_raw(index).map_err(|e| damaged(&e))?;
    let name = raw.name().map_err(|e| damaged(&e))?.into_owned();
    let known = [CompressionMethod::Stored, CompressionMethod::Deflated];
    if raw.encrypted() || !known.contains(&raw.compression()) {
        return Err(PackageError::Method(name));
    }
    let (mode, is_dir) = (raw.unix_mode(), raw.is_dir());
    drop(raw);
    // Archives created on Windows may use \ as the path separator.
    let path = name.replace('\\', "/");
    let path = path.trim_end_matches('/').to_owned();
    if let Some(reason) = fault_of_path(&path) {
        return Err(PackageError::Name(name, reason));
    }
    let kind = mode.unwrap_or(0) & 0o170_000;
    let plain = [0, 0o100_000, 0o040_000].contains(&kind);
    if !plain {
        return Err(PackageError::Link(path));
    }
    if is_dir || name.ends_with('\\') || kind == 0o040_000 {
        return Ok(None);
    }
    let file = archive.by_index(index).map_err(|e| damaged(&e))?;
    // The sizes in the archive cannot be trusted, so count the bytes that are actually unpacked.
    let mut bytes = Vec::new();
    let limit = u64::try_from(*left).unwrap_or(u64::MAX);
    let read = file.take(limit.saturating_add(1)).read_to_end(&mut bytes);
    read.map_err(|error| PackageError::Damaged(format!("{path}: {error}")))?;
    *left =
        left.checked_sub(bytes.len()).ok_or(PackageError::TooLarge(UNPACKED_BYTES_MAX >> 20))?;
    let executable = mode.is_some_and(|mode| mode & 0o111 != 0);
    Ok(Some((path, PackedFile { bytes, executable })))
}

/// Returns the reason why a path in a package is invalid, or `None` if it is valid.
fn fault_of_path(path: &str) -> Option<&'static str> {
    let mut parts = path.split('/');
    if path.is_empty() || path.len() > PATH_BYTES_MAX || path.split('/').count() > DEPTH_MAX {
        return Some("empty, too long or too deep");
    }
    if path.chars().any(char::is_control) {
        return Some("has a control character in it");
    }
    if path.contains(':') || path.starts_with('/') {
        return Some("is absolute, or names a drive");
    }
    if parts.any(|part| part.is_empty() || part == "." || part == ".." || part.len() > 255) {
        return Some("leads outside the package, or has an invalid component");
    }
    // Windows strips trailing dots and spaces, so ".. " or "a." would name a different file.
    if cfg!(windows) && path.split('/').any(|part| part.ends_with(['.', ' '])) {
        return Some("has a component that ends with a dot or a space");
    }
    None
}

#[cfg(unix)]
fn is_executable(path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::PermissionsExt;
    Ok(fs::metadata(path)?.permissions().mode() & 0o111 != 0)
}

#[cfg(not(unix))]
fn is_executable(path: &Path) -> io::Result<bool> {
    Ok(path.parent().and_then(Path::file_name).is_some_and(|folder| folder == "bin"))
}

#[cfg(test)]
mod tests;
