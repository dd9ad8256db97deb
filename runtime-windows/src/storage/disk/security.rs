//! Owners and access lists of single files and folders. Nothing is passed down to what a folder
//! holds: that would change the rights of directories that were set aside.

use std::{io, os::windows::io::AsRawHandle, path::Path, ptr::null_mut};

use windows_sys::Win32::{
    Foundation::CloseHandle,
    Security::{
        ACE_HEADER, ACL, AdjustTokenPrivileges, DACL_SECURITY_INFORMATION,
        GROUP_SECURITY_INFORMATION, GetAce, GetKernelObjectSecurity, GetSecurityDescriptorDacl,
        INHERITED_ACE, LookupPrivilegeValueW, OWNER_SECURITY_INFORMATION, SE_BACKUP_NAME,
        SE_DACL_AUTO_INHERIT_REQ, SE_DACL_PROTECTED, SE_PRIVILEGE_ENABLED, SE_RESTORE_NAME,
        SetKernelObjectSecurity, SetSecurityDescriptorControl, TOKEN_ADJUST_PRIVILEGES,
        TOKEN_PRIVILEGES,
    },
    Storage::FileSystem::{READ_CONTROL, WRITE_DAC, WRITE_OWNER},
    System::Threading::{GetCurrentProcess, OpenProcessToken},
};

use super::native::links::open_itself;
use crate::win32::{bytes_of, check, rights::SecurityDescriptor};

const PARTS: u32 =
    OWNER_SECURITY_INFORMATION | GROUP_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;
/// Everything for the system and administrators. Other accounts may list folders, as
/// programs do that resolve a path, and read no file: an image holds everybody's files.
const SEALED: &str = "O:BAD:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)(A;CI;FRFX;;;AU)";
/// The most that NTFS stores.
const DESCRIPTOR_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RightsOrigin {
    /// For the top of a tree, which gets another parent: what it inherited becomes its own.
    Own,
    AsBefore,
}

/// Lets this process read all files and give them to any owner, as far as its account may. If it
/// may not, the file at which that matters is named later.
pub(super) fn act_as_backup_program() {
    for privilege in [SE_BACKUP_NAME, SE_RESTORE_NAME] {
        let mut token = null_mut();
        let mut wish = TOKEN_PRIVILEGES { PrivilegeCount: 1, ..Default::default() };
        wish.Privileges[0].Attributes = SE_PRIVILEGE_ENABLED;
        // SAFETY: the name ends in a zero; the token is used if it was opened, and closed once.
        unsafe {
            if LookupPrivilegeValueW(null_mut(), privilege, &mut wish.Privileges[0].Luid) != 0
                && OpenProcessToken(GetCurrentProcess(), TOKEN_ADJUST_PRIVILEGES, &mut token) != 0
            {
                AdjustTokenPrivileges(token, 0, &wish, 0, null_mut(), null_mut());
                CloseHandle(token);
            }
        }
    }
}

/// For a mount point, that is the root of what is mounted.
pub(super) fn seal(folder: &Path) -> io::Result<()> {
    crate::win32::rights::assign(folder, &SecurityDescriptor::parse(SEALED)?)
}

/// The descriptor, in words for its alignment.
pub(super) fn read(path: &Path) -> io::Result<Vec<u32>> {
    let file = open_itself(path, READ_CONTROL)?;
    let mut words = vec![0; DESCRIPTOR_BYTES_MAX / size_of::<u32>()];
    let (room, rights) = (bytes_of(&*words), words.as_mut_ptr().cast());
    // SAFETY: the buffer has that room.
    check(unsafe { GetKernelObjectSecurity(file.as_raw_handle(), PARTS, rights, room, &mut 0) })?;
    Ok(words)
}

pub(super) fn copy(from: &Path, to: &Path, origin: RightsOrigin) -> io::Result<()> {
    let (mut words, to) = (read(from)?, open_itself(to, WRITE_DAC | WRITE_OWNER)?);
    let rights = words.as_mut_ptr().cast();
    // Without this request Windows forgets that the list takes part in inheritance.
    let mut flags = SE_DACL_AUTO_INHERIT_REQ;
    // SAFETY: Windows made the descriptor; list and entries lie inside it, and it is ours.
    unsafe {
        if origin == RightsOrigin::Own {
            flags |= SE_DACL_PROTECTED;
            let (mut list, mut entry) = (null_mut::<ACL>(), null_mut());
            check(GetSecurityDescriptorDacl(rights, &mut 0, &mut list, &mut 0))?;
            for index in 0..list.as_ref().map_or(0, |list| list.AceCount) {
                check(GetAce(list, index.into(), &mut entry))?;
                (*entry.cast::<ACE_HEADER>()).AceFlags &= !(INHERITED_ACE as u8);
            }
        }
        check(SetSecurityDescriptorControl(rights, flags, flags))?;
        check(SetKernelObjectSecurity(to.as_raw_handle(), PARTS, rights))
    }
}
