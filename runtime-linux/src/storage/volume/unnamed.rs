//! Keeps unnamed files alive when no descriptor can be spared for them. Each such file gets a
//! hidden hard link in the [`housekeeping`] folder of its replicated directory.
//!
//! A data path calls [`clear`] when it starts. Any links that remain from a machine crash are no
//! longer in use.

use std::{
    io,
    os::fd::{BorrowedFd, OwnedFd},
};

use havre_replication::{files::housekeeping, fs::Handle};
use rustix::{
    fs::{AtFlags, Mode, OFlags},
    io::Errno,
};

use super::fs::{descriptor, duplicate};

const FOLDER: &[u8] = b"unnamed";

fn name_of(number: u64) -> String {
    format!("{number:x}")
}

fn open_folder(root: BorrowedFd<'_>) -> io::Result<Handle> {
    housekeeping::open_private(&*housekeeping::open(&*duplicate(root)?)?, FOLDER)
}

fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::NOENT)
}

/// Gives a hidden name to an open file that was created with `O_TMPFILE`.
///
/// Returns `ENOENT` if the file has had a name before, because such a file can never be linked
/// again.
pub fn keep(root: BorrowedFd<'_>, file: BorrowedFd<'_>, number: u64) -> Result<(), Errno> {
    link(root, file, b"", number)
}

/// Gives a hidden name to the file `name` in `directory`. Call this just before the file is
/// unlinked.
pub fn link(
    root: BorrowedFd<'_>,
    directory: BorrowedFd<'_>,
    name: &[u8],
    number: u64,
) -> Result<(), Errno> {
    let create =
        |_| housekeeping::ensure_private(&*housekeeping::ensure(&*duplicate(root)?)?, FOLDER);
    let folder = open_folder(root).or_else(create).map_err(errno)?;
    let (folder, hidden) = (descriptor(&*folder), name_of(number));
    let link = || rustix::fs::linkat(directory, name, folder, &hidden, AtFlags::EMPTY_PATH);
    match link() {
        Err(Errno::EXIST) => {
            rustix::fs::unlinkat(folder, &hidden, AtFlags::empty()).and_then(|()| link())
        }
        done => done,
    }
}

pub fn open(root: BorrowedFd<'_>, number: u64) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NOATIME;
    let folder = open_folder(root).map_err(errno)?;
    rustix::fs::openat(descriptor(&*folder), name_of(number), flags, Mode::empty())
}

/// Removes the hidden name `number`, if it exists.
pub fn remove(root: BorrowedFd<'_>, number: u64) {
    // If this fails, the next start removes the file.
    let _ = open_folder(root).and_then(|folder| folder.unlink(name_of(number).as_bytes()));
}

pub fn numbers(root: BorrowedFd<'_>) -> Vec<u64> {
    let entries = open_folder(root).and_then(|folder| folder.entries()).unwrap_or_default();
    let number = |name: &[u8]| u64::from_str_radix(str::from_utf8(name).ok()?, 16).ok();
    entries.iter().filter_map(|(name, _)| number(name)).collect()
}

pub fn clear(root: BorrowedFd<'_>) {
    numbers(root).into_iter().for_each(|number| remove(root, number));
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Write as _, os::fd::AsFd as _};

    use havre_harness::need;
    use tempfile::tempdir;

    use super::*;

    #[test]
    fn a_file_without_a_descriptor_is_found_again_until_it_is_removed() {
        need::root();
        let dir = tempdir().expect("tempdir");
        let root = File::open(dir.path()).expect("open");
        let made = |number| {
            let flags = OFlags::TMPFILE | OFlags::RDWR;
            let file = rustix::fs::openat(&root, ".", flags, Mode::RUSR).expect("O_TMPFILE");
            let mut file = File::from(file);
            file.write_all(b"text").expect("write");
            keep(root.as_fd(), file.as_fd(), number)
        };
        assert_eq!(made(7), Ok(()));
        assert_eq!(made(7), Ok(()), "what an earlier run left is replaced");
        std::fs::write(dir.path().join("f"), b"named").expect("write");
        assert_eq!(link(root.as_fd(), root.as_fd(), b"f", 8), Ok(()));
        let content = |number| {
            let file = File::from(open(root.as_fd(), number).expect("there"));
            std::io::read_to_string(file).expect("text")
        };
        assert_eq!((content(7).as_str(), content(8).as_str()), ("text", "named"));
        remove(root.as_fd(), 7);
        assert_eq!(open(root.as_fd(), 7).err(), Some(Errno::NOENT));
        clear(root.as_fd());
        assert_eq!(open(root.as_fd(), 8).err(), Some(Errno::NOENT));
    }

    #[test]
    fn a_file_that_had_a_name_never_gets_one_again() {
        need::root();
        let dir = tempdir().expect("tempdir");
        let root = File::open(dir.path()).expect("open");
        let file = File::create(dir.path().join("f")).expect("create");
        std::fs::remove_file(dir.path().join("f")).expect("unlink");
        assert_eq!(keep(root.as_fd(), file.as_fd(), 1), Err(Errno::NOENT));
    }
}
