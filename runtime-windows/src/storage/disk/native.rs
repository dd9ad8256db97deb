//! Implements [`DiskHost`] with Windows' own APIs. The operations that a takeover needs call these
//! APIs directly. Disks are rarely formatted or extended, so those two operations use PowerShell's
//! Storage commands.

mod initiator;
pub(super) mod links;
pub(crate) mod powershell;

use std::{
    fs::{self, File},
    io,
    os::windows::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    ptr::null_mut,
    time::Duration,
};

use anyhow::{Context as _, Result};
use havre_runtime::volume::block::DiskAccess;
use windows_sys::Win32::{
    Foundation::{GENERIC_READ, GENERIC_WRITE, INVALID_HANDLE_VALUE, MAX_PATH},
    Storage::FileSystem::{
        DeleteVolumeMountPointW, FILE_SHARE_READ, FILE_SHARE_WRITE, FindFirstVolumeW,
        FindNextVolumeW, FindVolumeClose, GetDiskFreeSpaceExW, GetVolumeNameForVolumeMountPointW,
        IOCTL_VOLUME_GET_VOLUME_DISK_EXTENTS, SetVolumeMountPointW,
    },
    System::Ioctl::{
        DISK_ATTRIBUTE_OFFLINE, DISK_ATTRIBUTE_READ_ONLY, FSCTL_DISMOUNT_VOLUME, FSCTL_LOCK_VOLUME,
        IOCTL_DISK_GET_DISK_ATTRIBUTES, IOCTL_DISK_SET_DISK_ATTRIBUTES,
        IOCTL_DISK_UPDATE_PROPERTIES, IOCTL_STORAGE_GET_DEVICE_NUMBER, SET_DISK_ATTRIBUTES,
        STORAGE_DEVICE_NUMBER, VOLUME_DISK_EXTENTS,
    },
};

use super::host::{DiskHost, DiskPartition, SessionDisk};
use crate::{
    storage::image::control::{query, send_control},
    win32::{check, from_wide, wide},
};

/// How long devices may take to appear. When Windows sees a disk for the first time, it installs
/// the disk, which takes many seconds.
const WAIT_LIMIT: Duration = Duration::from_secs(40);
/// This access mode is enough to query a device, and does not cause a file system to be mounted.
const NO_ACCESS: u32 = 0;
const FULL_ACCESS: u32 = GENERIC_READ | GENERIC_WRITE;
/// The functions 0x38 and 0x39 of a disk, which windows-sys lacks. Source: Windows SDK, ntdddisk.h.
const IOCTL_DISK_GET_CACHE_SETTING: u32 = 0x7_40e0;
const IOCTL_DISK_SET_CACHE_SETTING: u32 = 0x7_c0e4;

pub(crate) struct NativeDisks;

impl DiskHost for NativeDisks {
    fn grace_period(&self) -> Duration {
        WAIT_LIMIT
    }

    fn is_logged_in(&self, target: &str) -> Result<bool> {
        Ok(initiator::session(target)?.is_some())
    }

    fn log_in(&self, access: &DiskAccess) -> Result<()> {
        initiator::log_in(access)
    }

    fn log_out(&self, target: &str) -> Result<()> {
        initiator::log_out(target)
    }

    fn disks(&self, target: &str) -> Result<Vec<SessionDisk>> {
        initiator::disks(target)
    }

    /// Also clears the read-only attribute, because Windows Server's default policy leaves a disk
    /// on a shared bus offline and read-only.
    fn set_online(&self, disk: &SessionDisk) -> Result<()> {
        set_attributes(disk, DISK_ATTRIBUTE_OFFLINE | DISK_ATTRIBUTE_READ_ONLY, 0)
    }

    fn set_offline(&self, disk: &SessionDisk) -> Result<()> {
        set_attributes(disk, DISK_ATTRIBUTE_OFFLINE, DISK_ATTRIBUTE_OFFLINE)
    }

    fn restore_flushes(&self, disk: &SessionDisk) -> Result<bool> {
        Ok(set_power_protected(disk, false)?)
    }

    fn partition(&self, disk: &SessionDisk) -> Result<Option<DiskPartition>> {
        let number = number_of(disk)?;
        // If the query fails for a volume, skip that volume. The query fails for a drive without a
        // medium and for a volume that spans several disks, and neither can be Havre's.
        Ok(volumes()?.into_iter().find_map(|volume| {
            let device = device(&volume, NO_ACCESS).ok()?;
            let VOLUME_DISK_EXTENTS { NumberOfDiskExtents: count, Extents: [extent] } =
                query(&device, IOCTL_VOLUME_GET_VOLUME_DISK_EXTENTS).ok()?;
            let end = (extent.StartingOffset + extent.ExtentLength).cast_unsigned();
            (count == 1 && extent.DiskNumber == number).then_some(DiskPartition { volume, end })
        }))
    }

    fn format(&self, disk: &SessionDisk, serial: &str) -> Result<()> {
        change_partition("format", disk, serial)
    }

    fn extend(&self, disk: &SessionDisk, serial: &str) -> Result<()> {
        change_partition("extend", disk, serial)
    }

    fn flush(&self, at: &Path) -> Result<()> {
        if at.is_symlink() {
            device(volume_at(at)?, FULL_ACCESS)?.sync_all()?;
        }
        Ok(())
    }

    fn dismount(&self, partition: &DiskPartition) -> Result<()> {
        let volume = device(&partition.volume, FULL_ACCESS)?;
        // The lock request makes indexers and scanners release the volume. Ignore a failure,
        // because a program that keeps the volume open must not delay a takeover.
        let _ = send_control(&volume, FSCTL_LOCK_VOLUME, &());
        Ok(send_control(&volume, FSCTL_DISMOUNT_VOLUME, &())?)
    }

    fn mount(&self, partition: &DiskPartition, at: &Path) -> Result<()> {
        let (point, root) = (wide(at.join("")), format!(r"{}\", partition.volume));
        if volume_at(at).is_ok_and(|present| present.eq_ignore_ascii_case(&partition.volume)) {
            return Ok(());
        }
        self.unmount(at)?;
        fs::create_dir(at)?;
        // SAFETY: both names are zero-terminated.
        Ok(check(unsafe { SetVolumeMountPointW(point.as_ptr(), wide(root).as_ptr()) })?)
    }

    fn unmount(&self, at: &Path) -> Result<()> {
        if at.symlink_metadata().is_err() {
            return Ok(());
        }
        // The call may fail if the volume is gone. Removing the folder then ends the mount anyway.
        // SAFETY: the name is zero-terminated.
        unsafe { DeleteVolumeMountPointW(wide(at.join("")).as_ptr()) };
        fs::remove_dir(at).with_context(|| {
            format!("cannot remove the mount point {}: move it away", at.display())
        })
    }

    fn link(&self, dir: &Path, to: &Path) -> Result<()> {
        Ok(links::junction(dir, to)?)
    }

    fn link_of(&self, dir: &Path) -> Option<PathBuf> {
        fs::read_link(dir).ok()
    }
}

fn device(path: impl AsRef<Path>, access: u32) -> io::Result<File> {
    File::options().access_mode(access).share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE).open(path)
}

/// Sets whether Windows leaves out the flushes for a disk, and returns the previous setting.
/// Source: Windows-driver-samples, `DiskIoctlSetCacheSetting` in storage/class/disk/src/disk.c.
pub(crate) fn set_power_protected(disk: &SessionDisk, wanted: bool) -> io::Result<bool> {
    // The fields of `DISK_CACHE_SETTING`. The last one is a byte, followed by padding.
    let [size, state, is_power_protected]: [u32; 3] =
        query(&device(&disk.device, GENERIC_READ)?, IOCTL_DISK_GET_CACHE_SETTING)?;
    let previous = is_power_protected & 0xff != 0;
    if previous != wanted {
        let device = device(&disk.device, FULL_ACCESS)?;
        send_control(&device, IOCTL_DISK_SET_CACHE_SETTING, &[size, state, u32::from(wanted)])?;
    }
    Ok(previous)
}

fn number_of(disk: &SessionDisk) -> io::Result<u32> {
    let device = device(&disk.device, NO_ACCESS)?;
    Ok(query::<STORAGE_DEVICE_NUMBER>(&device, IOCTL_STORAGE_GET_DEVICE_NUMBER)?.DeviceNumber)
}

fn set_attributes(disk: &SessionDisk, mask: u64, wanted: u64) -> Result<()> {
    let device = device(&disk.device, FULL_ACCESS)?;
    let [_version, present]: [u64; 2] = query(&device, IOCTL_DISK_GET_DISK_ATTRIBUTES)?;
    if present & mask != wanted {
        let change = SET_DISK_ATTRIBUTES {
            Version: size_of::<SET_DISK_ATTRIBUTES>() as u32,
            Attributes: wanted,
            AttributesMask: mask,
            ..Default::default()
        };
        send_control(&device, IOCTL_DISK_SET_DISK_ATTRIBUTES, &change)?;
        send_control(&device, IOCTL_DISK_UPDATE_PROPERTIES, &())?;
    }
    Ok(())
}

/// Returns a volume's name without the trailing backslash. With the backslash, the name would refer
/// to the volume's root folder.
fn volume_name(root: &[u16]) -> String {
    from_wide(root).trim_end_matches('\\').to_owned()
}

fn volume_at(point: &Path) -> io::Result<String> {
    let (point, mut root) = (wide(point.join("")), [0; MAX_PATH as usize]);
    // SAFETY: the name is zero-terminated, and the buffer has the size that is passed.
    check(unsafe {
        GetVolumeNameForVolumeMountPointW(point.as_ptr(), root.as_mut_ptr(), MAX_PATH)
    })?;
    Ok(volume_name(&root))
}

fn volumes() -> io::Result<Vec<String>> {
    let (mut name, mut all) = ([0; MAX_PATH as usize], Vec::new());
    // SAFETY: the buffer has the size that is passed. The search handle is used only while it is
    // open, and is closed exactly once.
    unsafe {
        let search = FindFirstVolumeW(name.as_mut_ptr(), MAX_PATH);
        check((search != INVALID_HANDLE_VALUE).into())?;
        while all.is_empty() || FindNextVolumeW(search, name.as_mut_ptr(), MAX_PATH) != 0 {
            all.push(volume_name(&name));
        }
        FindVolumeClose(search);
    }
    Ok(all)
}

fn change_partition(action: &str, disk: &SessionDisk, serial: &str) -> Result<()> {
    let number = number_of(disk)?.to_string();
    let values = [("HAVRE_ACTION", action), ("HAVRE_DISK", &number), ("HAVRE_SERIAL", serial)];
    powershell::run(include_str!("native/partition.ps1"), &values).map(drop)
}

/// The free and the total space of a drive, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DriveRoom {
    pub(crate) free: u64,
    pub(crate) total: u64,
}

impl DriveRoom {
    pub(crate) fn at(folder: &Path) -> io::Result<Self> {
        let (folder, mut free, mut total) = (wide(folder), 0, 0);
        // SAFETY: the name is zero-terminated, and the last output pointer may be null.
        check(unsafe { GetDiskFreeSpaceExW(folder.as_ptr(), &mut free, &mut total, null_mut()) })?;
        Ok(Self { free, total })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_listed_by_names_that_open_them() -> io::Result<()> {
        let system = volume_at(Path::new(r"C:\"))?;
        assert!(system.ends_with('}') && volumes()?.contains(&system), "{system}");
        device(system, NO_ACCESS).map(drop)
    }

    #[test]
    fn files_at_a_mount_point_are_never_removed() -> Result<()> {
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("file"), "kept")?;
        assert!(NativeDisks.unmount(folder.path()).is_err());
        fs::remove_file(folder.path().join("file"))?;
        (0..2).try_for_each(|_| NativeDisks.unmount(folder.path()))?;
        assert!(!folder.path().exists());
        Ok(())
    }
}
