//! Reads the command line of another process.

use std::{os::windows::io::AsRawHandle, ptr::null_mut};

use windows_sys::{
    Wdk::System::Threading::{
        NtQueryInformationProcess, ProcessBasicInformation, ProcessCommandLineInformation,
    },
    Win32::{
        Foundation::UNICODE_STRING,
        System::{
            Diagnostics::Debug::ReadProcessMemory,
            Threading::{PROCESS_BASIC_INFORMATION, PROCESS_QUERY_INFORMATION, PROCESS_VM_READ},
        },
    },
};

use super::ProcessHandle;
use crate::win32::{bytes_of, from_wide};

/// The size, in words, of a buffer for a header and the longest command line (32,767 characters).
const LINE_WORDS: usize = 66_000 / size_of::<usize>();

impl ProcessHandle {
    /// Returns the process's command line. If Windows does not report the command line, reads it
    /// from the process's memory instead. That needs more access rights.
    pub(crate) fn command_line(&self) -> Option<String> {
        let access = PROCESS_QUERY_INFORMATION | PROCESS_VM_READ;
        self.reported_line().or_else(|| Self::open_for(self.pid, access).ok()?.line_in_memory())
    }

    fn reported_line(&self) -> Option<String> {
        let mut buffer = vec![0usize; LINE_WORDS];
        let (process, size) = (self.handle.as_raw_handle(), bytes_of(&buffer[..]));
        let (class, place) = (ProcessCommandLineInformation, buffer.as_mut_ptr().cast());
        // SAFETY: the buffer has the size that is passed. The call fills it with a header that
        // points into the same buffer.
        unsafe {
            if NtQueryInformationProcess(process, class, place, size, null_mut()) < 0 {
                return None;
            }
            let text: UNICODE_STRING = *place.cast();
            let units = usize::from(text.Length / 2);
            (units > 0).then(|| from_wide(std::slice::from_raw_parts(text.Buffer, units)))
        }
    }

    fn line_in_memory(&self) -> Option<String> {
        let mut basics = PROCESS_BASIC_INFORMATION::default();
        let (process, class) = (self.handle.as_raw_handle(), ProcessBasicInformation);
        let (size, place) = (bytes_of(&basics), (&raw mut basics).cast());
        // SAFETY: the buffer has the size that is passed, and the structures hold only numbers and
        // addresses.
        unsafe {
            if NtQueryInformationProcess(process, class, place, size, null_mut()) < 0 {
                return None;
            }
            let parameters = self.read(basics.PebBaseAddress, 1)?[0].ProcessParameters;
            let line = self.read(parameters, 1)?[0].CommandLine;
            Some(from_wide(&self.read(line.Buffer, usize::from(line.Length / 2))?))
        }
    }

    /// Copies `count` values from an address in the process.
    ///
    /// # Safety
    /// Every bit pattern must be a valid `T`.
    unsafe fn read<T: Clone + Default>(&self, from: *const T, count: usize) -> Option<Vec<T>> {
        let (process, mut values) = (self.handle.as_raw_handle(), vec![T::default(); count]);
        let (size, place) = (size_of_val(&values[..]), values.as_mut_ptr().cast());
        // SAFETY: the buffer has the size that is passed, and Windows validates the source address.
        let done = unsafe { ReadProcessMemory(process, from.cast(), place, size, null_mut()) };
        (done != 0).then_some(values)
    }
}
