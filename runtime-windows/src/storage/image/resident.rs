//! Keeps this process resident in memory while it serves disks.
//!
//! When memory is short, Windows frees some by writing cached pages to disk. For a virtual disk,
//! those writes go to this process. The pages of this process must therefore never be paged out. A
//! hard minimum for the process's working set protects its code, stacks and buffers.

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

/// The memory for the program, the control loop and the console.
const DAEMON_BYTES: usize = 64 << 20;
/// The memory for one volume, with a margin. It covers the volume's requests, the replication
/// frames in flight and the regions that are being compared.
const VOLUME_BYTES: usize = 96 << 20;
const IDLE_BYTES: usize = 1 << 20;

static VOLUMES: Mutex<usize> = Mutex::new(0);

/// A reservation of resident memory for one volume. It lasts until this value is dropped.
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
        // Ignore a failure, because a minimum that stays too high does not endanger any disk.
        let _ = keep(*volumes);
    }
}

fn keep(volumes: usize) -> io::Result<()> {
    let (least, rule) = match volumes {
        0 => (IDLE_BYTES, QUOTA_LIMITS_HARDWS_MIN_DISABLE),
        _ => (DAEMON_BYTES + volumes * VOLUME_BYTES, QUOTA_LIMITS_HARDWS_MIN_ENABLE),
    };
    let (most, rules) = (least + DAEMON_BYTES, rule | QUOTA_LIMITS_HARDWS_MAX_DISABLE);
    // SAFETY: the function takes only numbers and the pseudo handle of this process.
    check(unsafe { SetProcessWorkingSetSizeEx(GetCurrentProcess(), least, most, rules) })
}
