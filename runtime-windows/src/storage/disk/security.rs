//! Reads and sets the owner and the access control list of single files and folders.
//!
//! Changes are never propagated to a folder's contents. Havre's folder holds the application's
//! former directories (`before-N`), and their permissions must not change.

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
/// Full access for SYSTEM and administrators. Other accounts may list folders, because programs
/// need that right to resolve a path. Other accounts may not read files, because a disk image
/// contains the files of all users.
const SEALED: &str = "O:BAD:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)(A;CI;FRFX;;;AU)";
/// The size of the largest security descriptor that NTFS stores.
const DESCRIPTOR_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RightsOrigin {
    /// Inherited access control entries become explicit entries. This is used for the root of a
    /// copied tree, because the copy has a different parent folder.
    Own,
    AsBefore,
}

/// Enables the backup and restore privileges, if the account has them. With these privileges, this
/// process can read all files and assign any owner. If a privilege is missing, the copy fails later
/// with an error that names the affected file.
pub(super) fn act_as_backup_program() {
    for privilege in [SE_BACKUP_NAME, SE_RESTORE_NAME] {
        let mut token = null_mut();
        let mut privileges = TOKEN_PRIVILEGES { PrivilegeCount: 1, ..Default::default() };
        privileges.Privileges[0].Attributes = SE_PRIVILEGE_ENABLED;
        // SAFETY: the name is zero-terminated. The token is used only if it was opened, and is
        // closed exactly once.
        unsafe {
            if LookupPrivilegeValueW(null_mut(), privilege, &mut privileges.Privileges[0].Luid) != 0
                && OpenProcessToken(GetCurrentProcess(), TOKEN_ADJUST_PRIVILEGES, &mut token) != 0
            {
                AdjustTokenPrivileges(token, 0, &privileges, 0, null_mut(), null_mut());
                CloseHandle(token);
            }
        }
    }
}

/// Restricts a folder to the permissions in [`SEALED`]. For a mount point, this applies to the root
/// of the mounted volume.
pub(super) fn seal(folder: &Path) -> io::Result<()> {
    crate::win32::rights::assign(folder, &SecurityDescriptor::parse(SEALED)?)
}

/// Returns a file's security descriptor. It is stored as `u32` words for the sake of alignment.
pub(super) fn read(path: &Path) -> io::Result<Vec<u32>> {
    let file = open_itself(path, READ_CONTROL)?;
    let mut words = vec![0; DESCRIPTOR_BYTES_MAX / size_of::<u32>()];
    let (room, rights) = (bytes_of(&*words), words.as_mut_ptr().cast());
    // SAFETY: the buffer has the size that is passed.
    check(unsafe { GetKernelObjectSecurity(file.as_raw_handle(), PARTS, rights, room, &mut 0) })?;
    Ok(words)
}

pub(super) fn copy(from: &Path, to: &Path, origin: RightsOrigin) -> io::Result<()> {
    let (mut words, to) = (read(from)?, open_itself(to, WRITE_DAC | WRITE_OWNER)?);
    let rights = words.as_mut_ptr().cast();
    // Without `SE_DACL_AUTO_INHERIT_REQ`, Windows would clear the mark which says that the access
    // control list inherits entries automatically.
    let mut flags = SE_DACL_AUTO_INHERIT_REQ;
    // SAFETY: Windows created the descriptor, and this function owns it. The list and its entries
    // lie inside the descriptor.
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
