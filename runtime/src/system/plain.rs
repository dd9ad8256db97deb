//! Files that a user names: read only if they are plain ones, and only so much of them.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

/// Reads a plain file, and of a larger one the first `most` bytes and one more.
///
/// # Errors
/// It cannot be read, or is a folder, a pipe or a device, which may have no end.
pub fn read(path: &Path, most: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let most = u64::try_from(most).unwrap_or(u64::MAX);
    open(path)?.take(most.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Opens a plain file. Errors as [`read`].
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let kind = fs::metadata(path).map_err(|error| match fs::read_link(path) {
        Ok(target) if error.kind() == io::ErrorKind::NotFound => {
            let text = format!(
                "a link to {}, which is not there; if its folder is a copy, copy it again with \
                 `cp -rL`, which takes the files that links lead to",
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
    fn what_has_no_end_is_refused_and_what_is_too_long_is_cut() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("f");
        fs::write(&file, b"abcdef").expect("writes");
        assert_eq!(read(&file, 6).expect("reads"), b"abcdef");
        assert_eq!(read(&file, 2).expect("reads"), b"abc");
        assert!(read(dir.path(), 2).is_err(), "a folder");
        if cfg!(unix) {
            let error = read(Path::new("/dev/zero"), 2).expect_err("a device");
            assert!(error.to_string().contains("plain"), "{error}");
        }
    }
}
