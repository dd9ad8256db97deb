//! Controls Windows' iSCSI initiator through its library, so that the CHAP secret never appears on
//! a command line. Neither the target nor the login is persistent, so a node attaches nothing
//! automatically when it boots.
//!
//! Sources: iscsidsc.h and iscsierr.h of the Windows SDK. The order of the calls and their
//! arguments agree with OpenStack's os-win.

use std::{
    ffi::{CStr, c_void},
    io,
    ptr::null,
};

use anyhow::{Result, anyhow, bail};
use havre_runtime::volume::block::DiskAccess;
use windows_sys::{
    Win32::{
        Foundation::{ERROR_ACCESS_DENIED, ERROR_INSUFFICIENT_BUFFER},
        Globalization::lstrlenW,
        Storage::{
            FileSystem::FILE_DEVICE_DISK,
            IscsiDisc::{
                ISCSI_CHAP_AUTH_TYPE, ISCSI_DEVICE_ON_SESSIONW, ISCSI_LOGIN_OPTIONS,
                ISCSI_SESSION_INFOW, ISCSI_TARGET_PORTALW, ISCSI_UNIQUE_SESSION_ID as SessionId,
            },
        },
    },
    core::PCWSTR,
};

use crate::{
    storage::disk::host::SessionDisk,
    win32::{self, bytes_of, from_wide, wide},
};

const CONNECTION_FAILED: u32 = 0xEFFF_0003;
const AUTHENTICATION_FAILED: u32 = 0xEFFF_0009;
const SERVICE_NOT_RUNNING: u32 = 0xEFFF_003E;
const DEVICE_BUSY: u32 = 0xEFFF_0040;
/// These flags say which login options are given: user, secret and authentication type.
const CHAP_OPTIONS: u32 = 0x20 | 0x40 | 0x80;
const ANY_PORT: u32 = u32::MAX;
/// The maximum number of attempts to read a list. One call gets the list's length and a second call
/// gets its contents, and the list may grow in between.
const LIST_TRIES: u32 = 8;

type Unused = *const c_void;
type ListSessions = unsafe extern "system" fn(&mut u32, &mut u32, *mut ISCSI_SESSION_INFOW) -> u32;
type ListDevices =
    unsafe extern "system" fn(&SessionId, &mut u32, *mut ISCSI_DEVICE_ON_SESSIONW) -> u32;
type AddTarget =
    unsafe extern "system" fn(PCWSTR, PCWSTR, u32, bool, Unused, Unused, Unused) -> u32;
type RemoveTarget = unsafe extern "system" fn(PCWSTR) -> u32;
type LogOut = unsafe extern "system" fn(&SessionId) -> u32;
type LogIn = unsafe extern "system" fn(
    target: PCWSTR,
    is_informational: bool,
    initiator: PCWSTR,
    initiator_port: u32,
    portal: &mut ISCSI_TARGET_PORTALW,
    security_flags: u64,
    mappings: Unused,
    options: &mut ISCSI_LOGIN_OPTIONS,
    key_bytes: u32,
    key: Unused,
    is_persistent: bool,
    session: &mut SessionId,
    connection: &mut SessionId,
) -> u32;

/// Looks up a function in the initiator's library.
///
/// # Safety
/// `F` must be the type of a pointer to that function.
unsafe fn function<F: Copy>(name: &CStr) -> Result<F> {
    // SAFETY: the caller guarantees the type.
    unsafe { win32::optional("iscsidsc.dll", name) }.map_err(|_| {
        anyhow!(
            "this system has no iSCSI initiator (iscsidsc.dll), which replicated directories \
             need: use a full Windows, or whole disks with <rfs type=\"block\">"
        )
    })
}

fn check_code(code: u32) -> Result<()> {
    match code {
        0 => Ok(()),
        SERVICE_NOT_RUNNING => bail!(
            "the iSCSI initiator service is stopped: run `sc.exe config MSiSCSI start= auto` and \
             `sc.exe start MSiSCSI`"
        ),
        ERROR_ACCESS_DENIED => {
            bail!("the iSCSI initiator denies access: run this as administrator")
        }
        CONNECTION_FAILED => bail!(
            "the iSCSI initiator cannot connect: allow connections to \
            127.0.0.1 in the security software"
        ),
        AUTHENTICATION_FAILED => {
            bail!("the iSCSI secret was rejected: stop the module and start it again")
        }
        DEVICE_BUSY => bail!("a program has a disk open"),
        0x1_0000.. => {
            bail!("the iSCSI initiator reports error {code:#X}: see the System event log")
        }
        _ => bail!("iSCSI initiator: {}", io::Error::from_raw_os_error(code.cast_signed())),
    }
}

/// Calls `fill` with a growing buffer until the buffer is large enough. `fill` returns its error
/// code and the number of entries that it needs.
fn listed<T: Default + Clone>(mut fill: impl FnMut(&mut [T]) -> (u32, usize)) -> Result<Vec<T>> {
    let mut entries = vec![T::default()];
    for _ in 0..LIST_TRIES {
        match fill(&mut entries) {
            (ERROR_INSUFFICIENT_BUFFER, needed) => entries.resize(needed + 1, T::default()),
            (code, _) => return check_code(code).map(|()| entries),
        }
    }
    bail!("the lists of the iSCSI initiator keep changing")
}

pub(super) fn session(target: &str) -> Result<Option<SessionId>> {
    // SAFETY: `ListSessions` is the signature of this function.
    let list: ListSessions = unsafe { function(c"GetIScsiSessionListW") }?;
    let mut count = 0;
    let sessions = listed(|buffer| {
        let mut bytes = bytes_of(buffer);
        // SAFETY: the buffer has `bytes` bytes, for the entries and for the names that follow them.
        let code = unsafe { list(&mut bytes, &mut count, buffer.as_mut_ptr()) };
        (code, bytes as usize / size_of::<ISCSI_SESSION_INFOW>())
    })?;
    let is_ours = |name: *mut u16| {
        // SAFETY: a non-null name points into `sessions` and is zero-terminated.
        let text = || unsafe { std::slice::from_raw_parts(name, lstrlenW(name) as usize) };
        !name.is_null() && from_wide(text()).eq_ignore_ascii_case(target)
    };
    let mut sessions = sessions.iter().take(count as usize);
    let ours = sessions.find(|it| is_ours(it.TargetNodeName) || is_ours(it.TargetName));
    Ok(ours.map(|session| session.SessionId))
}

pub(super) fn disks(target: &str) -> Result<Vec<SessionDisk>> {
    let Some(session) = session(target)? else { return Ok(Vec::new()) };
    // SAFETY: `ListDevices` is the signature of this function.
    let list: ListDevices = unsafe { function(c"GetDevicesForIScsiSessionW") }?;
    let mut count = 0;
    let devices = listed(|buffer| {
        count = buffer.len() as u32;
        // SAFETY: the buffer has space for `count` entries.
        (unsafe { list(&session, &mut count, buffer.as_mut_ptr()) }, count as usize)
    })?;
    let disk = |found: &ISCSI_DEVICE_ON_SESSIONW| {
        let device = from_wide(&found.DeviceInterfaceName);
        (found.StorageDeviceNumber.DeviceType == FILE_DEVICE_DISK && !device.is_empty())
            .then(|| SessionDisk { lun: found.ScsiAddress.Lun, device: device.into() })
    };
    Ok(devices.iter().take(count as usize).filter_map(disk).collect())
}

pub(super) fn log_in(access: &DiskAccess) -> Result<()> {
    let (target, address) = (wide(&access.target), wide(access.portal.ip().to_string()));
    let mut portal = ISCSI_TARGET_PORTALW { Socket: access.portal.port(), ..Default::default() };
    portal.Address[..address.len()].copy_from_slice(&address);
    let [mut user, mut secret] = [&access.user, &access.secret].map(|it| it.as_bytes().to_vec());
    let mut options = ISCSI_LOGIN_OPTIONS {
        InformationSpecified: CHAP_OPTIONS,
        AuthType: ISCSI_CHAP_AUTH_TYPE,
        UsernameLength: bytes_of(&*user),
        PasswordLength: bytes_of(&*secret),
        Username: user.as_mut_ptr(),
        Password: secret.as_mut_ptr(),
        ..Default::default()
    };
    // SAFETY: the types are the signatures of these functions. The name is zero-terminated, the
    // user and the secret have the stated lengths, and every null argument is optional.
    check_code(unsafe {
        // A login needs a registered target. Ignore the result: the target may already be
        // registered, and any real error also makes the login fail.
        let add: AddTarget = function(c"AddIScsiStaticTargetW")?;
        add(target.as_ptr(), null(), 0, false, null(), null(), null());
        function::<LogIn>(c"LoginIScsiTargetW")?(
            target.as_ptr(),
            false,
            null(),
            ANY_PORT,
            &mut portal,
            0,
            null(),
            &mut options,
            0,
            null(),
            false,
            &mut SessionId::default(),
            &mut SessionId::default(),
        )
    })
}

pub(super) fn log_out(target: &str) -> Result<()> {
    let Some(session) = session(target)? else { return Ok(()) };
    // SAFETY: the types are the signatures of these functions, and the name is zero-terminated.
    unsafe {
        check_code(function::<LogOut>(c"LogoutIScsiTarget")?(&session))?;
        // Ignore the result, because a target that stays registered does no harm.
        function::<RemoveTarget>(c"RemoveIScsiStaticTargetW")?(wide(target).as_ptr());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_grows_meanwhile_is_read_whole() -> Result<()> {
        let mut lengths = [3, 9, 9].into_iter();
        let entries = listed(|buffer: &mut [u8]| {
            let needed = lengths.next().expect("three calls suffice");
            let filled = buffer.get_mut(..needed).map(|buffer| buffer.fill(7));
            (filled.map_or(ERROR_INSUFFICIENT_BUFFER, |()| 0), needed)
        })?;
        assert!(entries.starts_with(&[7; 9]));
        Ok(())
    }

    #[test]
    fn a_stopped_service_is_named_with_its_remedy() {
        let error = listed::<u8>(|_| (SERVICE_NOT_RUNNING, 0)).expect_err("it is stopped");
        assert!(error.to_string().contains("sc.exe start MSiSCSI"));
    }
}
