//! Creates and copies junctions and other reparse points. Source: [MS-FSCC] 2.1.2.5.
//!
//! Unlike a symbolic link, a junction is resolved by the file server, so it also works in a network
//! share.

use std::{
    fs::{self, File, Metadata},
    io,
    os::windows::fs::{FileTypeExt, OpenOptionsExt},
    path::Path,
};

use windows_sys::Win32::{
    Foundation::GENERIC_WRITE,
    Storage::FileSystem::{
        FILE_FLAG_BACKUP_SEMANTICS, FILE_FLAG_OPEN_REPARSE_POINT, FILE_READ_ATTRIBUTES,
        MAXIMUM_REPARSE_DATA_BUFFER_SIZE,
    },
    System::{
        Ioctl::{FSCTL_GET_REPARSE_POINT, FSCTL_SET_REPARSE_POINT},
        SystemServices::IO_REPARSE_TAG_MOUNT_POINT,
    },
};

use crate::{
    storage::image::control::{control, send_control},
    win32::wide,
};

/// Opens a file, a folder or a link. A link is not followed.
pub(crate) fn open_itself(path: &Path, access: u32) -> io::Result<File> {
    let flags = FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT;
    File::options().access_mode(access).custom_flags(flags).open(path)
}

pub(super) fn junction(dir: &Path, to: &Path) -> io::Result<()> {
    let data = junction_data(to)?;
    fs::create_dir(dir)?;
    set(dir, &data).inspect_err(|_| drop(fs::remove_dir(dir)))
}

pub(crate) fn copy(from: &Path, to: &Path, facts: &Metadata) -> io::Result<()> {
    let mut data = vec![0u8; MAXIMUM_REPARSE_DATA_BUFFER_SIZE as usize];
    let from = open_itself(from, FILE_READ_ATTRIBUTES)?;
    let len = control(&from, FSCTL_GET_REPARSE_POINT, &(), &mut *data)?;
    if facts.file_type().is_symlink_dir() { fs::create_dir(to) } else { fs::write(to, []) }?;
    set(to, &data[..len])
}

fn set(path: &Path, data: &[u8]) -> io::Result<()> {
    send_control(&open_itself(path, GENERIC_WRITE)?, FSCTL_SET_REPARSE_POINT, data)
}

fn junction_data(to: &Path) -> io::Result<Vec<u8>> {
    let shown = wide(to);
    let followed = Vec::from_iter(r"\??\".encode_utf16().chain(shown.iter().copied()));
    let (first, second) = (2 * followed.len(), 2 * shown.len());
    let mut data = IO_REPARSE_TAG_MOUNT_POINT.to_le_bytes().to_vec();
    // The fields are the length of the remaining data, a reserved field, and the offset and length
    // of each name. The lengths exclude the terminating zero.
    for field in [8 + first + second, 0, 0, first - 2, first, second - 2] {
        data.extend(u16::try_from(field).or(Err(io::ErrorKind::InvalidFilename))?.to_le_bytes());
    }
    data.extend(followed.into_iter().chain(shown).flat_map(u16::to_le_bytes));
    Ok(data)
}

#[cfg(test)]
mod tests {
    use windows_sys::Win32::Foundation::ERROR_NOT_SUPPORTED;

    use super::*;

    #[test]
    fn a_junction_has_the_bytes_of_the_specification() -> io::Result<()> {
        let head = b"\x03\0\0\xa0\x20\0\0\0\0\0\x0e\0\x10\0\x06\0";
        let names = b"\\\0?\0?\0\\\0D\0:\0\\\0\0\0D\0:\0\\\0\0\0";
        assert_eq!(junction_data(Path::new(r"D:\"))?, [&head[..], names].concat());
        Ok(())
    }

    #[test]
    fn a_junction_and_its_copy_work_once_their_target_is_there() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let [link, second, target] = ["a", "b", "c"].map(|name| folder.path().join(name));
        if let Err(error) = junction(&link, &target) {
            assert!(crate::win32::is_code(&error, ERROR_NOT_SUPPORTED), "{error}");
            havre_harness::need::missing("junctions");
        }
        copy(&link, &second, &link.symlink_metadata()?)?;
        assert!(fs::write(link.join("file"), "lost").is_err());
        fs::create_dir(&target)?;
        fs::write(link.join("file"), "kept")?;
        assert_eq!(fs::read(second.join("file"))?, b"kept");
        Ok(())
    }
}
