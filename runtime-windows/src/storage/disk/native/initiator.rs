//! Windows' iSCSI initiator, through its library: the secret is on no command line. Neither target
//! nor login is persistent, so a node that boots attaches nothing by itself.
//!
//! Sources: iscsidsc.h and iscsierr.h of the Windows SDK; the order of calls and their arguments
//! agree with OpenStack's os-win.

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
/// Which login options are given: user, secret, kind of authentication.
const CHAP_OPTIONS: u32 = 0x20 | 0x40 | 0x80;
const ANY_PORT: u32 = u32::MAX;
/// A list may grow between the question for its length and that for its content.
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

/// # Safety
/// `F` is the type of the function.
unsafe fn function<F: Copy>(name: &CStr) -> Result<F> {
    // SAFETY: the caller vouches for the type.
    unsafe { win32::optional("iscsidsc.dll", name) }.map_err(|_| {
        anyhow!(
            "this system has no iSCSI initiator (iscsidsc.dll), which replicated directories \
             need: use a full Windows, or whole disks with <rfs type=\"block\">"
        )
    })
}

fn answer(code: u32) -> Result<()> {
    match code {
        0 => Ok(()),
        SERVICE_NOT_RUNNING => bail!(
            "the iSCSI initiator service is stopped: run `sc.exe config MSiSCSI start= auto` and \
             `sc.exe start MSiSCSI`"
        ),
        ERROR_ACCESS_DENIED => bail!("the iSCSI initiator refuses: run this as administrator"),
        CONNECTION_FAILED => bail!("no connection: let security software allow it on 127.0.0.1"),
        AUTHENTICATION_FAILED => bail!("the secret is refused: stop the module and start it"),
        DEVICE_BUSY => bail!("a program has a disk open"),
        0x1_0000.. => bail!("the iSCSI initiator says {code:#X}: see the System event log"),
        _ => bail!("iSCSI initiator: {}", io::Error::from_raw_os_error(code.cast_signed())),
    }
}

/// Calls `fill` with more room until that suffices. It returns its code and the entries it needs.
fn listed<T: Default + Clone>(mut fill: impl FnMut(&mut [T]) -> (u32, usize)) -> Result<Vec<T>> {
    let mut entries = vec![T::default()];
    for _ in 0..LIST_TRIES {
        match fill(&mut entries) {
            (ERROR_INSUFFICIENT_BUFFER, needed) => entries.resize(needed + 1, T::default()),
            (code, _) => return answer(code).map(|()| entries),
        }
    }
    bail!("the lists of the iSCSI initiator keep changing")
}

pub(super) fn session(target: &str) -> Result<Option<SessionId>> {
    // SAFETY: this is its type.
    let list: ListSessions = unsafe { function(c"GetIScsiSessionListW") }?;
    let mut count = 0;
    let sessions = listed(|room| {
        let mut bytes = bytes_of(room);
        // SAFETY: there are that many bytes, for the entries and for the names behind them.
        let code = unsafe { list(&mut bytes, &mut count, room.as_mut_ptr()) };
        (code, bytes as usize / size_of::<ISCSI_SESSION_INFOW>())
    })?;
    let is_ours = |name: *mut u16| {
        // SAFETY: a name that is given lies in `sessions`, and ends in a zero.
        let text = || unsafe { std::slice::from_raw_parts(name, lstrlenW(name) as usize) };
        !name.is_null() && from_wide(text()).eq_ignore_ascii_case(target)
    };
    let mut sessions = sessions.iter().take(count as usize);
    let ours = sessions.find(|it| is_ours(it.TargetNodeName) || is_ours(it.TargetName));
    Ok(ours.map(|session| session.SessionId))
}

pub(super) fn disks(target: &str) -> Result<Vec<SessionDisk>> {
    let Some(session) = session(target)? else { return Ok(Vec::new()) };
    // SAFETY: this is its type.
    let list: ListDevices = unsafe { function(c"GetDevicesForIScsiSessionW") }?;
    let mut count = 0;
    let devices = listed(|room| {
        count = room.len() as u32;
        // SAFETY: there is room for that many entries.
        (unsafe { list(&session, &mut count, room.as_mut_ptr()) }, count as usize)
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
    // SAFETY: these are their types; the name ends in a zero, user and secret have those lengths,
    // and what is null may be left out.
    answer(unsafe {
        // Only a known target can be logged in to. That it is known already is no fault, and any
        // other shows at the login.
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
    // SAFETY: these are their types, and the name ends in a zero.
    unsafe {
        answer(function::<LogOut>(c"LogoutIScsiTarget")?(&session))?;
        // A name that stays in the list does no harm.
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
        let entries = listed(|room: &mut [u8]| {
            let needed = lengths.next().expect("three questions suffice");
            let filled = room.get_mut(..needed).map(|room| room.fill(7));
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
