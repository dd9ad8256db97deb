//! Reads a restore point back and compares it with the files on disk. restic returns the point as a
//! tar archive (POSIX.1-2008, pax), so the comparison needs no room.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use havre_console::backup::{points::RestorePoint, restic::Restic};

const BLOCK_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 256 << 10;

/// Returns the number of regular files, if all of them are equal.
pub(super) fn compare(restic: &Restic<'_>, point: &RestorePoint) -> Result<u64> {
    let (top, mut stored) = (Path::new("/"), 0);
    let words = ["dump", "--no-lock", "--", &point.id, "/"].map(OsStr::new);
    restic.stream(top, &words, &mut |archive| compare_files(archive, top).map(|it| stored = it))?;
    let (mut due, mut present) = (point.directories.clone(), 0);
    while let Some(directory) = due.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            present += u64::from(entry.file_type()?.is_file());
            due.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    ensure!(stored == present, "the point holds {stored} files instead of {present}");
    Ok(stored)
}

fn compare_files(archive: &mut dyn Read, top: &Path) -> Result<u64> {
    let (mut header, mut files) = ([0; BLOCK_BYTES as usize], 0);
    // An extended header gives the path or the size of the next entry.
    let (mut long_path, mut long_size) = (None, None);
    let mut buffers = [(); 2].map(|()| vec![0; CHUNK_BYTES]);
    loop {
        archive.read_exact(&mut header).context("the archive ends early")?;
        if header.iter().all(|byte| *byte == 0) {
            return Ok(files);
        }
        let kind = header[156];
        let own_size = size_in(&header[124..136])?;
        let size = if matches!(kind, b'x' | b'L') {
            own_size
        } else {
            long_size.take().unwrap_or(own_size)
        };
        let mut content = archive.take(size);
        if matches!(kind, b'x' | b'L') {
            let mut text = Vec::new();
            content.read_to_end(&mut text)?;
            let value = |key| if kind == b'x' { pax_value(&text, key) } else { None };
            long_path =
                value(b"path=").or((kind == b'L').then(|| field(&text))).map(<[u8]>::to_vec);
            long_size = value(b"size=").and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        } else if kind != b'K' {
            let prefix =
                if header[257..263] == *b"ustar\0" { field(&header[345..500]) } else { b"" };
            let path =
                long_path.take().unwrap_or_else(|| [prefix, b"/", field(&header[..100])].concat());
            let path = top.join(OsStr::from_bytes(path.strip_prefix(b"/").unwrap_or(&path)));
            if kind == b'0' {
                let is_equal = is_equal(&mut content, &path, &mut buffers);
                let is_equal = is_equal.with_context(|| path.display().to_string())?;
                ensure!(is_equal, "{} differs in the restore point", path.display());
                files += 1;
            }
        }
        let rest = content.limit() + size.next_multiple_of(BLOCK_BYTES) - size;
        io::copy(&mut archive.take(rest), &mut io::sink())?;
    }
}

fn is_equal(
    stored: &mut io::Take<impl Read>,
    path: &Path,
    [one, other]: &mut [Vec<u8>; 2],
) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let mut is_equal = file.metadata()?.len() == stored.limit();
    while is_equal && stored.limit() > 0 {
        let len = stored.limit().min(CHUNK_BYTES as u64) as usize;
        stored.read_exact(&mut one[..len])?;
        file.read_exact(&mut other[..len])?;
        is_equal = one[..len] == other[..len];
    }
    Ok(is_equal)
}

fn field(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Parses a size, which is octal, or binary if its highest bit is set.
fn size_in(bytes: &[u8]) -> Result<u64> {
    if bytes[0] & 0x80 != 0 {
        return Ok(bytes[4..].iter().fold(0, |size, byte| size << 8 | u64::from(*byte)));
    }
    Ok(u64::from_str_radix(str::from_utf8(field(bytes))?.trim(), 8)?)
}

/// Finds a value among records of the form `LENGTH KEY=VALUE\n`.
fn pax_value<'a>(mut records: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    loop {
        let space = records.iter().position(|byte| *byte == b' ')?;
        let (record, rest) =
            records.split_at_checked(str::from_utf8(&records[..space]).ok()?.parse().ok()?)?;
        if let Some(value) = record.get(space + 1..)?.strip_prefix(key) {
            return value.strip_suffix(b"\n");
        }
        records = rest;
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn one_changed_byte_is_found_in_both_formats_with_long_names() {
        havre_harness::need::programs(&["tar"]);
        for format in ["--format=pax", "--format=gnu"] {
            let top = tempfile::tempdir().expect("a directory");
            let (long, content) = (top.path().join("é".repeat(100)), vec![7; CHUNK_BYTES + 3]);
            fs::write(&long, &content)
                .and_then(|()| fs::write(top.path().join("b"), ""))
                .expect("files");
            let mut tar = Command::new("tar");
            let archive =
                tar.args(["-c", format, "."]).current_dir(&top).output().expect("tar").stdout;
            assert_eq!(compare_files(&mut &archive[..], top.path()).expect("equal"), 2);
            fs::write(&long, [&content[1..], &[8]].concat()).expect("a file");
            assert!(compare_files(&mut &archive[..], top.path()).is_err());
        }
    }
}
