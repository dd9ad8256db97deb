//! Restricts the state directory, the daemon's named pipe and the job objects to SYSTEM and
//! administrators.
//!
//! Every user may create folders in `ProgramData` and read what is there. The state directory holds
//! keys, and scripts that run as SYSTEM. The state directory therefore inherits no permissions.
//! Havre also refuses a state directory that belongs to an ordinary user.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::windows::{fs::OpenOptionsExt, io::AsRawHandle},
    path::Path,
    ptr::null_mut,
};

use anyhow::{Context, Result, ensure};
use tokio::net::windows::named_pipe::{NamedPipeServer, ServerOptions};
use windows_sys::Win32::{
    Foundation::LocalFree,
    Security::{
        Authorization::{
            ConvertSecurityDescriptorToStringSecurityDescriptorW,
            ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo, SDDL_REVISION_1,
            SE_KERNEL_OBJECT,
        },
        CheckTokenMembership, DACL_SECURITY_INFORMATION, EqualSid, GetSecurityDescriptorOwner,
        IsWellKnownSid, OWNER_SECURITY_INFORMATION, PSECURITY_DESCRIPTOR, PSID,
        SECURITY_ATTRIBUTES, SetKernelObjectSecurity, TokenUser, WinBuiltinAdministratorsSid,
        WinLocalSystemSid,
    },
    Storage::FileSystem::{
        CreateDirectoryW, FILE_FLAG_BACKUP_SEMANTICS, FILE_FLAG_OPEN_REPARSE_POINT, READ_CONTROL,
        WRITE_DAC, WRITE_OWNER,
    },
};

use crate::{
    process::ProcessHandle,
    win32::{bytes_of, check, from_wide, status, wide},
};

/// A security descriptor in SDDL. The owner is the Administrators group. That group and SYSTEM have
/// full access, and nothing is inherited from the parent.
const PRIVATE: &str = "O:BAD:P(A;;GA;;;SY)(A;;GA;;;BA)";
/// Like [`PRIVATE`], but everything that is created inside the folder inherits the permissions.
const PRIVATE_FOLDER: &str = "O:BAD:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)";
/// The groups that include ordinary users: Everyone, Users, Authenticated Users and Interactive.
const USER_GROUPS: [&str; 4] = [";WD", ";BU", ";AU", ";IU"];
const OWNER_AND_LIST: u32 = OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;

/// An owner and an access control list, in memory that Windows has allocated.
pub(crate) struct SecurityDescriptor(PSECURITY_DESCRIPTOR);

impl SecurityDescriptor {
    pub(crate) fn private() -> io::Result<Self> {
        Self::parse(PRIVATE)
    }

    pub(crate) fn parse(sddl: &str) -> io::Result<Self> {
        let mut made = null_mut();
        // SAFETY: the text is zero-terminated, and the pointer for the size may be null.
        check(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                wide(sddl).as_ptr(),
                SDDL_REVISION_1,
                &mut made,
                null_mut(),
            )
        })?;
        Ok(Self(made))
    }

    pub(crate) fn of(object: &impl AsRawHandle) -> io::Result<Self> {
        let (object, mut made) = (object.as_raw_handle(), null_mut());
        let (sid, list) = (null_mut(), null_mut());
        // SAFETY: the handle is open, and the pointers for the individual parts may be null.
        status(unsafe {
            GetSecurityInfo(
                object,
                SE_KERNEL_OBJECT,
                OWNER_AND_LIST,
                sid,
                sid,
                list,
                list,
                &mut made,
            )
        })?;
        Ok(Self(made))
    }

    /// Returns security attributes that point to this descriptor. They are valid only while `self`
    /// lives.
    pub(crate) fn attributes(&self) -> SECURITY_ATTRIBUTES {
        let empty = SECURITY_ATTRIBUTES::default();
        SECURITY_ATTRIBUTES { nLength: bytes_of(&empty), lpSecurityDescriptor: self.0, ..empty }
    }

    /// Returns the owner, or null if there is none. The pointer is valid only while `self` lives.
    fn owner(&self) -> PSID {
        let mut owner = null_mut();
        // SAFETY: the descriptor is valid.
        unsafe { GetSecurityDescriptorOwner(self.0, &mut owner, &mut 0) };
        owner
    }

    /// Returns whether the owner is SYSTEM, the administrators or the user of this process.
    pub(crate) fn has_trusted_owner(&self) -> bool {
        let owner = self.owner();
        let user = ProcessHandle::open(std::process::id()).and_then(|own| own.token(TokenUser));
        // SAFETY: the owner is a valid SID. A TOKEN_USER begins with a pointer to a SID inside its
        // own buffer.
        !owner.is_null()
            && unsafe {
                IsWellKnownSid(owner, WinBuiltinAdministratorsSid) != 0
                    || IsWellKnownSid(owner, WinLocalSystemSid) != 0
                    || user.is_ok_and(|user| EqualSid(owner, *user.as_ptr().cast()) != 0)
            }
    }

    fn admits_users(&self) -> io::Result<bool> {
        let (mut text, mut length) = (null_mut(), 0);
        // SAFETY: the descriptor is valid. The text has the reported length and is freed exactly
        // once.
        let list = unsafe {
            check(ConvertSecurityDescriptorToStringSecurityDescriptorW(
                self.0,
                SDDL_REVISION_1,
                DACL_SECURITY_INFORMATION,
                &mut text,
                &mut length,
            ))?;
            let list = from_wide(std::slice::from_raw_parts(text, length as usize));
            LocalFree(text.cast());
            list
        };
        let mut allowed = list.split(['(', ')']).filter(|entry| entry.starts_with("A;"));
        Ok(allowed.any(|entry| USER_GROUPS.iter().any(|group| entry.ends_with(group))))
    }
}

impl Drop for SecurityDescriptor {
    fn drop(&mut self) {
        // SAFETY: Windows allocated the descriptor, and it is not used again.
        unsafe { LocalFree(self.0) };
    }
}

pub(crate) fn private_pipe(options: &ServerOptions, name: &str) -> io::Result<NamedPipeServer> {
    let rights = SecurityDescriptor::private()?;
    let mut attributes = rights.attributes();
    // SAFETY: the attributes and their descriptor outlive the call.
    unsafe { options.create_with_security_attributes_raw(name, (&raw mut attributes).cast()) }
}

pub fn require_administrator() -> Result<()> {
    let (administrators, mut member) = (SecurityDescriptor::private()?, 0);
    // SAFETY: the owner is a valid SID. A null token means the token of this thread.
    check(unsafe { CheckTokenMembership(null_mut(), administrators.owner(), &mut member) })?;
    ensure!(
        member != 0,
        "this needs an administrator: open the prompt with \"Run as administrator\""
    );
    Ok(())
}

/// Creates a private folder, or makes an existing empty folder private. A folder that already has
/// contents keeps its permissions.
pub(crate) fn protect(folder: &Path) -> io::Result<()> {
    let (rights, name) = (SecurityDescriptor::parse(PRIVATE_FOLDER)?, wide(folder));
    if !folder.exists() {
        folder.parent().map_or(Ok(()), fs::create_dir_all)?;
        // SAFETY: the name is zero-terminated, and the descriptor outlives the call.
        match check(unsafe { CreateDirectoryW(name.as_ptr(), &rights.attributes()) }) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    if !SecurityDescriptor::of(&open_folder(folder)?)?.has_trusted_owner() {
        return Err(io::Error::other(
            "the folder belongs to a user, who could add programs that Havre would run. Remove \
             the folder, or, if you trust its contents, run `takeown /A /R /F` on the folder",
        ));
    }
    if fs::read_dir(folder)?.next().is_some() {
        return Ok(());
    }
    assign(folder, &rights)
}

/// Replaces the owner and the access control list of one file or folder. The folder's contents are
/// not changed.
pub(crate) fn assign(path: &Path, rights: &SecurityDescriptor) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.access_mode(WRITE_DAC | WRITE_OWNER).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    let file = options.open(path)?;
    // SAFETY: the handle is open, and the descriptor is valid.
    check(unsafe { SetKernelObjectSecurity(file.as_raw_handle(), OWNER_AND_LIST, rights.0) })
}

/// Opens a folder to read its permissions. If the folder is a junction, opens the junction itself,
/// because the junction's owner controls where it leads.
fn open_folder(folder: &Path) -> io::Result<File> {
    let flags = FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT;
    OpenOptions::new().access_mode(READ_CONTROL).custom_flags(flags).open(folder)
}

pub fn prepare_state(state_dir: &Path) -> Result<()> {
    require_administrator()?;
    let name = state_dir.display();
    protect(state_dir).with_context(|| format!("state directory {name}"))?;
    if SecurityDescriptor::of(&open_folder(state_dir)?)?.admits_users()? {
        eprintln!(
            "havre: every user can open {name}, which holds keys and scripts. Open the folder's \
             Properties, select the Security tab, and remove every entry except SYSTEM and \
             Administrators"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_folder_and_an_empty_one_admit_no_users() {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let open = SecurityDescriptor::parse("D:P(A;OICI;FA;;;WD)").expect("SDDL");
        let [new, empty] = ["a/new", "empty"].map(|name| parent.path().join(name));
        // SAFETY: the name is zero-terminated, and the descriptor outlives the call.
        check(unsafe { CreateDirectoryW(wide(&empty).as_ptr(), &open.attributes()) })
            .expect("made");
        let admits = |path: &Path| SecurityDescriptor::of(&open_folder(path)?)?.admits_users();
        assert!(admits(&empty).expect("read"));
        for folder in [new, empty] {
            prepare_state(&folder).expect("prepared");
            assert!(!admits(&folder).expect("read"), "{folder:?}");
            fs::write(folder.join("key"), "").expect("administrators may write");
            prepare_state(&folder).expect("taken again");
        }
    }

    #[test]
    fn only_administrators_are_trusted_as_owners() {
        let trusted = |sddl| SecurityDescriptor::parse(sddl).expect("SDDL").has_trusted_owner();
        assert!(trusted("O:BA") && trusted("O:SY"));
        assert!(!trusted("O:BU") && !trusted("O:S-1-5-21-1-2-3-1007") && !trusted("D:"));
    }

    #[test]
    fn the_pipe_admits_no_users() {
        crate::testing::block_on(async {
            let name = format!(r"\\.\pipe\havre-test-{}", std::process::id());
            let pipe = private_pipe(&ServerOptions::new(), &name).expect("made");
            let rights = SecurityDescriptor::of(&pipe).expect("read");
            assert!(rights.has_trusted_owner() && !rights.admits_users().expect("read"));
        });
    }
}
