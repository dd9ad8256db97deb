//! The conventions of Windows' functions: wide strings, ways to fail, handles.

pub(crate) mod codepage;
pub(crate) mod registry;
pub(crate) mod rights;
pub(crate) mod terminal;

use std::{
    ffi::{CStr, OsStr},
    io,
    os::windows::{
        ffi::OsStrExt,
        io::{FromRawHandle, OwnedHandle},
    },
    ptr::null_mut,
    time::Duration,
};

use windows_sys::{
    Win32::{
        Foundation::{HANDLE, INVALID_HANDLE_VALUE},
        System::{
            LibraryLoader::{GetProcAddress, LOAD_LIBRARY_SEARCH_SYSTEM32, LoadLibraryExW},
            Threading::INFINITE,
        },
    },
    core::BOOL,
};

/// UTF-16 with a zero at its end.
pub(crate) fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// The text up to the first zero.
pub(crate) fn from_wide(units: &[u16]) -> String {
    String::from_utf16_lossy(units.split(|unit| *unit == 0).next().unwrap_or_default())
}

/// For a function that returns zero when it fails.
pub(crate) fn check(result: BOOL) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// For a function that returns the number of its error.
pub(crate) fn status(code: u32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

pub(crate) fn is_code(error: &io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// For a function that returns a new handle, or one of the two values that mean failure.
///
/// # Safety
/// Nobody else closes the handle, and `CloseHandle` is the way to close it.
pub(crate) unsafe fn owned(handle: HANDLE) -> io::Result<OwnedHandle> {
    if handle.is_null() || handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: it is open, and the caller gives it away.
    Ok(unsafe { OwnedHandle::from_raw_handle(handle) })
}

/// The size of a structure or buffer, as functions want it.
pub(crate) fn bytes_of<T: ?Sized>(value: &T) -> u32 {
    u32::try_from(size_of_val(value)).unwrap_or(u32::MAX)
}

pub(crate) fn milliseconds(limit: Option<Duration>) -> u32 {
    limit.and_then(|limit| u32::try_from(limit.as_millis()).ok()).unwrap_or(INFINITE)
}

/// A function of a system library that not every Windows has. Linking it would keep the whole
/// program from running there.
///
/// # Safety
/// `F` is the type of a pointer to that function.
pub(crate) unsafe fn optional<F: Copy>(library: &str, name: &CStr) -> io::Result<F> {
    let file = wide(library);
    // SAFETY: both names end in a zero; the library is never unloaded.
    let function = unsafe {
        let module = LoadLibraryExW(file.as_ptr(), null_mut(), LOAD_LIBRARY_SEARCH_SYSTEM32);
        if module.is_null() { None } else { GetProcAddress(module, name.as_ptr().cast()) }
    };
    let Some(function) = function else {
        let text = format!("this Windows has no {} in {library}", name.to_string_lossy());
        return Err(io::Error::new(io::ErrorKind::Unsupported, text));
    };
    // SAFETY: the caller vouches for the type.
    Ok(unsafe { std::mem::transmute_copy(&function) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_called_if_it_is_there_and_named_if_not() {
        // SAFETY: the one that exists has this type.
        let find = |name| unsafe { optional::<extern "system" fn() -> u32>("kernel32.dll", name) };
        assert_eq!(find(c"GetCurrentProcessId").expect("it is there")(), std::process::id());
        assert!(find(c"NoSuchCall").expect_err("it is not").to_string().contains("NoSuchCall"));
    }
}
