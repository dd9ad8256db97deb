//! The image of a virtual disk: a sparse file that is read and written without Windows' cache.
//!
//! When the cache holds too many dirty pages, Windows throttles every process that writes into it.
//! The NTFS on the virtual disk writes its dirty pages out through the daemon. If the daemon used
//! the cache and were throttled, those pages could never leave the cache, and the machine would
//! deadlock.

pub(crate) mod control;
pub(crate) mod resident;
#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io,
    os::windows::{
        fs::{MetadataExt, OpenOptionsExt},
        io::AsRawHandle,
    },
    path::Path,
    ptr::null_mut,
    time::Duration,
};

use havre_core::replication::label::LabelFileId;
use havre_runtime::volume::block::{BlockSystem, ImageFile};
use windows_sys::Win32::{
    Foundation::{
        ERROR_FILE_SYSTEM_LIMITATION, ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED,
        ERROR_SHARING_VIOLATION,
    },
    Storage::FileSystem::{
        BY_HANDLE_FILE_INFORMATION, FILE_ATTRIBUTE_COMPRESSED, FILE_FLAG_NO_BUFFERING,
        FILE_FLAG_OVERLAPPED, GetFileInformationByHandle, ReadFile, WriteFile,
    },
    System::Ioctl::{FSCTL_QUERY_ALLOCATED_RANGES, FSCTL_SET_SPARSE, FSCTL_SET_ZERO_DATA},
};

use self::control::{completed, control, send_control};
use crate::win32::{
    bytes_of, check, is_code,
    rights::{self, SecurityDescriptor},
};

pub const SYSTEM: BlockSystem =
    BlockSystem { open, clock: crate::daemon::clock::now, free_bytes, open_folder: None };

fn free_bytes(folder: &Path) -> Option<u64> {
    crate::storage::disk::native::DriveRoom::at(folder).ok().map(|room| room.free)
}

/// The maximum number of attempts to open an image. Several may be needed, because a virus scanner
/// briefly opens a file that has just been closed.
const OPEN_TRIES: u32 = 10;
const OPEN_PAUSE: Duration = Duration::from_millis(100);

struct UnbufferedFile(File);

fn open(path: &Path) -> io::Result<Box<dyn ImageFile>> {
    let file = open_exclusively(path)?;
    let facts = file.metadata()?;
    if facts.len() == 0 {
        // Make a new image private. Otherwise it would inherit the permissions of its folder, and
        // on most drives every user could read it.
        rights::assign(path, &SecurityDescriptor::private()?)?;
    }
    if facts.file_attributes() & FILE_ATTRIBUTE_COMPRESSED != 0 {
        let text = "Windows always caches a compressed file: run `compact /u /s` in its folder";
        return Err(io::Error::other(text));
    }
    match send_control(&file, FSCTL_SET_SPARSE, &()).map_err(classified) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => Err(error),
        _ => Ok(Box::new(UnbufferedFile(file))),
    }
}

fn open_exclusively(path: &Path) -> io::Result<File> {
    // Use an overlapped handle, because Windows serialises all requests on any other handle.
    let flags = FILE_FLAG_NO_BUFFERING | FILE_FLAG_OVERLAPPED;
    for _ in 0..OPEN_TRIES {
        match File::options().read(true).write(true).share_mode(0).custom_flags(flags).open(path) {
            Err(error) if is_code(&error, ERROR_SHARING_VIOLATION) => {
                std::thread::sleep(OPEN_PAUSE)
            }
            opened => return opened,
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

fn classified(error: io::Error) -> io::Error {
    match error.raw_os_error().map(i32::cast_unsigned) {
        Some(ERROR_INVALID_FUNCTION | ERROR_NOT_SUPPORTED) => io::ErrorKind::Unsupported.into(),
        Some(ERROR_FILE_SYSTEM_LIMITATION) => io::Error::new(
            io::ErrorKind::StorageFull,
            "the image has more fragments than NTFS can list: defragment its drive",
        ),
        _ => error,
    }
}

impl ImageFile for UnbufferedFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        // SAFETY: the buffer has the length that is passed, and stays borrowed until the request
        // has completed.
        let read = completed(&self.0, offset, |file, request| unsafe {
            ReadFile(file, buffer.as_mut_ptr(), bytes_of(buffer), null_mut(), request)
        })?;
        if read == buffer.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        // SAFETY: the slice has the length that is passed, and stays borrowed until the request has
        // completed.
        let written = completed(&self.0, offset, |file, request| unsafe {
            WriteFile(file, bytes.as_ptr(), bytes_of(bytes), null_mut(), request)
        });
        let is_whole = written.map_err(classified)? == bytes.len();
        if is_whole { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        send_control(&self.0, FSCTL_SET_ZERO_DATA, &[offset, offset + len]).map_err(classified)
    }

    fn is_hole(&self, offset: u64, len: u64) -> bool {
        let first = &mut [0u64; 2];
        matches!(control(&self.0, FSCTL_QUERY_ALLOCATED_RANGES, &[offset, len], first), Ok(0))
    }

    fn flush(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn extend_to(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn identity(&self) -> io::Result<LabelFileId> {
        let mut facts = BY_HANDLE_FILE_INFORMATION::default();
        // SAFETY: the handle is open, and the structure has the type that the function fills in.
        check(unsafe { GetFileInformationByHandle(self.0.as_raw_handle(), &mut facts) })?;
        let index = u64::from(facts.nFileIndexHigh) << 32 | u64::from(facts.nFileIndexLow);
        Ok(LabelFileId::plain(index))
    }
}
