//! Keeps the console window from showing a password while it is typed.

use std::{io, os::windows::io::AsRawHandle};

use windows_sys::Win32::System::Console::{ENABLE_ECHO_INPUT, GetConsoleMode, SetConsoleMode};

use crate::win32::check;

pub fn set_echo(shown: bool) -> io::Result<()> {
    let (input, mut mode) = (io::stdin().as_raw_handle(), 0);
    // SAFETY: `mode` outlives the call. The call fails if the handle is not a console.
    check(unsafe { GetConsoleMode(input, &mut mode) })?;
    let mode = if shown { mode | ENABLE_ECHO_INPUT } else { mode & !ENABLE_ECHO_INPUT };
    // SAFETY: the standard input stays open.
    check(unsafe { SetConsoleMode(input, mode) })
}
