//! Requests to files and devices, overlapped or not, that return when they have ended.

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
    /// The file's own signal would wake a thread for the request of another.
    static ENDED: Option<OwnedHandle> = event().ok();
}

fn event() -> io::Result<OwnedHandle> {
    // SAFETY: no name and no rights are passed, and the new handle is ours.
    unsafe { owned(CreateEventW(null(), TRUE, 0, null())) }
}

/// What a driver may fill.
///
/// # Safety
/// Any bytes are a value of the type.
pub(crate) unsafe trait DriverAnswer {}
// SAFETY: it holds numbers only.
unsafe impl DriverAnswer for [u8] {}
// SAFETY: it holds numbers only.
unsafe impl<const N: usize> DriverAnswer for [u64; N] {}
// SAFETY: it holds numbers only.
unsafe impl DriverAnswer for STORAGE_DEVICE_NUMBER {}
// SAFETY: it holds numbers only.
unsafe impl DriverAnswer for VOLUME_DISK_EXTENTS {}

/// Waits for the request that `begin` makes, and returns how many bytes it moved.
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
    // SAFETY: the request was begun on this file, and stays in place until it has ended.
    check(unsafe { GetOverlappedResult(file.as_raw_handle(), request, &mut moved, TRUE) })?;
    Ok(moved as usize)
}

/// Sends a control code whose input holds no pointers. Returns the bytes of the answer.
pub(crate) fn control<I: ?Sized, O: DriverAnswer + ?Sized>(
    file: &File,
    code: u32,
    input: &I,
    output: &mut O,
) -> io::Result<usize> {
    let (sent, room, mut returned) = (bytes_of(input), bytes_of(output), 0);
    let input = if sent == 0 { null() } else { ptr::from_ref(input).cast() };
    let output = if room == 0 { null_mut() } else { ptr::from_mut(output).cast() };
    // SAFETY: both buffers have those lengths, and are borrowed until the request has ended.
    let moved = completed(file, 0, |file, request| unsafe {
        DeviceIoControl(file, code, input, sent, output, room, &mut returned, request)
    })?;
    // Only one of the two is promised, according to whether the file is overlapped.
    Ok(moved.max(returned as usize))
}

/// For a code without an answer.
pub(crate) fn tell<I: ?Sized>(file: &File, code: u32, input: &I) -> io::Result<()> {
    control(file, code, input, &mut [0u64; 0]).map(drop)
}

/// For a code without input.
pub(crate) fn ask<O: DriverAnswer + Default>(file: &File, code: u32) -> io::Result<O> {
    let mut answer = O::default();
    control(file, code, &(), &mut answer).map(|_| answer)
}
