//! Finds and reads an input journal in a state directory, in a support snapshot, or in a single
//! file.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use zip::{ZipArchive, result::ZipError};

use super::JOURNAL_NAME;
use crate::api::snapshot::JOURNAL_FOLDER;

/// The maximum number of bytes read from one file. It is several times the size that a daemon
/// writes.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Returns the path of the previous, rotated journal file.
pub(super) fn older(path: &Path) -> PathBuf {
    path.with_extension("journal.1")
}

/// Reads the files of a journal, oldest first. `path` is a state directory, a support snapshot
/// (zipped or unpacked), or a single journal file.
///
/// # Errors
/// No journal is found or it cannot be read. The message says where the journal was expected.
pub fn read(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let missing = |what: &str| {
        let text = format!("no {JOURNAL_NAME} {what}: name a state directory or a snapshot");
        io::Error::new(io::ErrorKind::NotFound, text)
    };
    if path.is_file() {
        return match ZipArchive::new(File::open(path)?) {
            Ok(mut archive) => {
                let files = in_archive(&mut archive)?;
                if files.is_empty() { Err(missing("in this archive")) } else { Ok(files) }
            }
            Err(_) => Ok(vec![limited(File::open(path)?)?]),
        };
    }
    for folder in [path.to_owned(), path.join(JOURNAL_FOLDER)] {
        let newest = folder.join(JOURNAL_NAME);
        if newest.is_file() {
            let files = [older(&newest), newest].into_iter().filter(|file| file.is_file());
            return files.map(|file| limited(File::open(file)?)).collect();
        }
    }
    Err(missing("there"))
}

fn in_archive(archive: &mut ZipArchive<File>) -> io::Result<Vec<Vec<u8>>> {
    let mut files = Vec::new();
    for name in [format!("{JOURNAL_NAME}.1"), JOURNAL_NAME.to_owned()] {
        match archive.by_name(&format!("{JOURNAL_FOLDER}/{name}")) {
            Ok(file) => files.push(limited(file)?),
            Err(ZipError::FileNotFound) => {}
            Err(error) => return Err(io::Error::other(error)),
        }
    }
    Ok(files)
}

fn limited(file: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}
