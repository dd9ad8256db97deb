//! Helpers for the conventions of the Windows API: wide strings, error reporting and handles.
//!
//! - `codepage`: decodes the output of console programs.
//! - `registry`: reads and writes registry values.
//! - `rights`: restricts access to SYSTEM and administrators.
//! - `terminal`: hides a password while it is typed.

pub mod codepage;
pub(crate) mod registry;
pub mod rights;
pub mod terminal;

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

/// Converts text to zero-terminated UTF-16.
pub(crate) fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// Converts UTF-16 to a string, up to the first zero.
pub(crate) fn from_wide(units: &[u16]) -> String {
    String::from_utf16_lossy(units.split(|unit| *unit == 0).next().unwrap_or_default())
}

/// Converts the result of a function that returns zero on failure.
pub(crate) fn check(result: BOOL) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Converts the result of a function that returns an error code.
pub(crate) fn status(code: u32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

pub fn is_code(error: &io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// Takes ownership of a handle that a function has returned. Fails if the handle is null or
/// `INVALID_HANDLE_VALUE`.
///
/// # Safety
/// Nothing else may close the handle, and `CloseHandle` must be the correct way to close it.
pub(crate) unsafe fn owned(handle: HANDLE) -> io::Result<OwnedHandle> {
    if handle.is_null() || handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the handle is open, and the caller has given up ownership of it.
    Ok(unsafe { OwnedHandle::from_raw_handle(handle) })
}

/// Returns the size of a structure or buffer as the `u32` that Windows functions expect.
pub(crate) fn bytes_of<T: ?Sized>(value: &T) -> u32 {
    u32::try_from(size_of_val(value)).unwrap_or(u32::MAX)
}

pub(crate) fn milliseconds(limit: Option<Duration>) -> u32 {
    limit.and_then(|limit| u32::try_from(limit.as_millis()).ok()).unwrap_or(INFINITE)
}

/// Looks up a function of a system library at run time. Use this for functions that some editions
/// of Windows lack. If the program linked to such a function, it would not start at all on those
/// editions.
///
/// # Safety
/// `F` must be the type of a pointer to that function.
pub(crate) unsafe fn optional<F: Copy>(library: &str, name: &CStr) -> io::Result<F> {
    let file = wide(library);
    // SAFETY: both names are zero-terminated, and the library is never unloaded.
    let function = unsafe {
        let module = LoadLibraryExW(file.as_ptr(), null_mut(), LOAD_LIBRARY_SEARCH_SYSTEM32);
        if module.is_null() { None } else { GetProcAddress(module, name.as_ptr().cast()) }
    };
    let Some(function) = function else {
        let text = format!("this Windows has no {} in {library}", name.to_string_lossy());
        return Err(io::Error::new(io::ErrorKind::Unsupported, text));
    };
    // SAFETY: the caller guarantees the type.
    Ok(unsafe { std::mem::transmute_copy(&function) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_called_if_it_is_there_and_named_if_not() {
        // SAFETY: `GetCurrentProcessId` has this signature, and the other function does not exist.
        let find = |name| unsafe { optional::<extern "system" fn() -> u32>("kernel32.dll", name) };
        assert_eq!(find(c"GetCurrentProcessId").expect("it is there")(), std::process::id());
        assert!(find(c"NoSuchCall").expect_err("it is not").to_string().contains("NoSuchCall"));
    }
}
