//! Synchronous I/O and control requests to files and devices. They work on both overlapped and
//! ordinary handles.

use std::{
    fs::File,
    io,
    os::windows::io::{AsRawHandle, OwnedHandle},
    ptr::{self, null, null_mut},
};

use windows_sys::{
    Win32::{
        Foundation::{ERROR_IO_PENDING, HANDLE, TRUE},
        System::{
            IO::{DeviceIoControl, GetOverlappedResult, OVERLAPPED, OVERLAPPED_0_0},
            Ioctl::{STORAGE_DEVICE_NUMBER, VOLUME_DISK_EXTENTS},
            Threading::CreateEventW,
        },
    },
    core::BOOL,
};

use crate::win32::{bytes_of, check, is_code, owned};

thread_local! {
    /// Each thread waits on its own event. If a thread waited on the file handle, it would also
    /// wake up when another thread's request completes.
    static ENDED: Option<OwnedHandle> = event().ok();
}

fn event() -> io::Result<OwnedHandle> {
    // SAFETY: no name and no security attributes are passed, and nothing else owns the new handle.
    unsafe { owned(CreateEventW(null(), TRUE, 0, null())) }
}

/// A type that a driver may fill with its output.
///
/// # Safety
/// Every bit pattern must be a valid value of the type.
pub(crate) unsafe trait DriverAnswer {}
// SAFETY: the type holds only numbers.
unsafe impl DriverAnswer for [u8] {}
// SAFETY: the type holds only numbers.
unsafe impl<const N: usize> DriverAnswer for [u64; N] {}
// SAFETY: the type holds only numbers.
unsafe impl<const N: usize> DriverAnswer for [u32; N] {}
// SAFETY: the type holds only numbers.
unsafe impl DriverAnswer for STORAGE_DEVICE_NUMBER {}
// SAFETY: the type holds only numbers.
unsafe impl DriverAnswer for VOLUME_DISK_EXTENTS {}

/// Starts a request with `begin`, waits until it has completed, and returns the number of bytes
/// transferred.
pub(super) fn completed(
    file: &File,
    offset: u64,
    begin: impl FnOnce(HANDLE, *mut OVERLAPPED) -> BOOL,
) -> io::Result<usize> {
    let event = ENDED.with(|event| event.as_ref().map(AsRawHandle::as_raw_handle));
    let mut request =
        OVERLAPPED { hEvent: event.ok_or(io::ErrorKind::OutOfMemory)?, ..Default::default() };
    request.Anonymous.Anonymous =
        OVERLAPPED_0_0 { Offset: offset as u32, OffsetHigh: (offset >> 32) as u32 };
    let (request, mut moved) = (&raw mut request, 0);
    match check(begin(file.as_raw_handle(), request)) {
        Err(error) if !is_code(&error, ERROR_IO_PENDING) => return Err(error),
        _ => {}
    }
    // SAFETY: the request was started on this file, and is not moved until it has completed.
    check(unsafe { GetOverlappedResult(file.as_raw_handle(), request, &mut moved, TRUE) })?;
    Ok(moved as usize)
}

/// Sends a control code whose input contains no pointers. Returns the length of the output in
/// bytes.
pub(crate) fn control<I: ?Sized, O: DriverAnswer + ?Sized>(
    file: &File,
    code: u32,
    input: &I,
    output: &mut O,
) -> io::Result<usize> {
    let (sent, room, mut returned) = (bytes_of(input), bytes_of(output), 0);
    let input = if sent == 0 { null() } else { ptr::from_ref(input).cast() };
    let output = if room == 0 { null_mut() } else { ptr::from_mut(output).cast() };
    // SAFETY: both buffers have the lengths that are passed, and stay borrowed until the request
    // has completed.
    let moved = completed(file, 0, |file, request| unsafe {
        DeviceIoControl(file, code, input, sent, output, room, &mut returned, request)
    })?;
    // Windows sets only one of the two counts reliably, depending on whether the handle is
    // overlapped.
    Ok(moved.max(returned as usize))
}

/// Sends a control code that has no output.
pub(crate) fn send_control<I: ?Sized>(file: &File, code: u32, input: &I) -> io::Result<()> {
    control(file, code, input, &mut [0u64; 0]).map(drop)
}

/// Sends a control code that has no input, and returns its output.
pub(crate) fn query<O: DriverAnswer + Default>(file: &File, code: u32) -> io::Result<O> {
    let mut answer = O::default();
    control(file, code, &(), &mut answer).map(|_| answer)
}
