//! Keeps this process in memory while it serves disks.
//!
//! A machine that is short of memory makes room by writing cached pages out, to us. So our own
//! pages must stay. A hard minimum of the working set covers code, stacks and buffers alike.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

use windows_sys::Win32::System::{
    Memory::{
        QUOTA_LIMITS_HARDWS_MAX_DISABLE, QUOTA_LIMITS_HARDWS_MIN_DISABLE,
        QUOTA_LIMITS_HARDWS_MIN_ENABLE, SetProcessWorkingSetSizeEx,
    },
    Threading::GetCurrentProcess,
};

use crate::win32::check;

/// The program, the control loop and the console.
const DAEMON_BYTES: usize = 64 << 20;
/// Requests, the window of frames and the regions under comparison, with room to spare.
const VOLUME_BYTES: usize = 96 << 20;
const IDLE_BYTES: usize = 1 << 20;

static VOLUMES: Mutex<usize> = Mutex::new(0);

/// The room for one volume, until it is dropped.
#[derive(Debug)]
pub(crate) struct ResidentMemory(());

impl ResidentMemory {
    pub(crate) fn reserve() -> io::Result<Self> {
        let mut volumes = VOLUMES.lock().unwrap_or_else(PoisonError::into_inner);
        keep(*volumes + 1)?;
        *volumes += 1;
        Ok(Self(()))
    }
}

impl Drop for ResidentMemory {
    fn drop(&mut self) {
        let mut volumes = VOLUMES.lock().unwrap_or_else(PoisonError::into_inner);
        *volumes -= 1;
        // A minimum that stays too high harms no disk.
        let _ = keep(*volumes);
    }
}

fn keep(volumes: usize) -> io::Result<()> {
    let (least, rule) = match volumes {
        0 => (IDLE_BYTES, QUOTA_LIMITS_HARDWS_MIN_DISABLE),
        _ => (DAEMON_BYTES + volumes * VOLUME_BYTES, QUOTA_LIMITS_HARDWS_MIN_ENABLE),
    };
    let (most, rules) = (least + DAEMON_BYTES, rule | QUOTA_LIMITS_HARDWS_MAX_DISABLE);
    // SAFETY: it takes numbers, and the handle that always means this process.
    check(unsafe { SetProcessWorkingSetSizeEx(GetCurrentProcess(), least, most, rules) })
}
