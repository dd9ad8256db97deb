//! Reads files whose paths come from a user. Only a limited number of bytes is read.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

/// Reads a regular file, up to `most + 1` bytes. The extra byte lets the caller detect a file that
/// is too large.
///
/// # Errors
/// The file cannot be read, or is a folder, a pipe or a device. Reading a pipe or a device might
/// never end.
pub fn read(path: &Path, most: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let most = u64::try_from(most).unwrap_or(u64::MAX);
    open(path)?.take(most.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a whole file or pipe, such as `/dev/stdin`. `mib` is the limit in MiB.
///
/// # Errors
/// The file cannot be read, or exceeds the limit.
pub fn read_whole(path: &Path, mib: usize) -> io::Result<Vec<u8>> {
    let (most, mut bytes) = (mib << 20, Vec::new());
    File::open(path)?.take(most as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > most {
        let text = format!("the file is larger than the limit of {mib} MiB; check its name");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// Reads UTF-8 text like [`read_whole`].
///
/// # Errors
/// The file cannot be read, exceeds the limit, or is not UTF-8.
pub fn read_text(path: &Path, mib: usize) -> io::Result<String> {
    io::read_to_string(read_whole(path, mib)?.as_slice())
}

/// Opens a regular file. The errors are the same as for [`read`].
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let kind = fs::metadata(path).map_err(|error| match fs::read_link(path) {
        Ok(target) if error.kind() == io::ErrorKind::NotFound => {
            let text = format!(
                "the file is a link to {}, which does not exist; if you copied the folder that \
                 holds the link, copy it again with `cp -rL`, which follows links",
                target.display()
            );
            io::Error::new(error.kind(), text)
        }
        _ => error,
    })?;
    if !kind.is_file() {
        return Err(io::Error::other("not a plain file"));
    }
    File::open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_files_are_refused_and_long_files_are_truncated() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("f");
        fs::write(&file, b"abcdef").expect("writes");
        assert_eq!(read(&file, 6).expect("reads"), b"abcdef");
        assert_eq!(read(&file, 2).expect("reads"), b"abc");
        assert!(read(dir.path(), 2).is_err(), "a folder");
        if cfg!(unix) {
            let error = read(Path::new("/dev/zero"), 2).expect_err("a device");
            assert!(error.to_string().contains("plain"), "{error}");
            let error = read_whole(Path::new("/dev/zero"), 1).expect_err("it never ends");
            assert!(error.to_string().contains("limit of 1 MiB"), "{error}");
        }
    }
}
