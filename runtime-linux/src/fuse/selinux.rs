//! The SELinux label of a mount.
//!
//! The kernel gives every file of a FUSE mount the same label. That label comes from the mount's
//! `context` option. The default is `fusefs_t`, and most services are denied access to files with
//! this label. Havre therefore sets the option to the label of the backing directory.
//!
//! Sources: mount(8) "context="; Linux `security/selinux/hooks.c` (`selinux_sb_eat_lsm_opts`).

use std::path::Path;

const ENABLED: &str = "/sys/fs/selinux/enforce";
const LABEL: &str = "security.selinux";

/// Returns the label of a directory, or `None` if SELinux is not enabled.
pub(super) fn label(directory: &Path) -> Option<String> {
    if !Path::new(ENABLED).exists() {
        return None;
    }
    let mut value = [0; 4096];
    let len = rustix::fs::getxattr(directory, LABEL, &mut value[..]).ok()?;
    readable(&value[..len])
}

/// Decodes a label and strips the kernel's trailing NUL. Returns `None` if the label cannot be used
/// in a mount option.
fn readable(value: &[u8]) -> Option<String> {
    let label = std::str::from_utf8(value).ok()?.trim_end_matches('\0');
    let fits = !label.is_empty() && !label.contains(|sign: char| sign == '"' || sign.is_control());
    fits.then(|| label.to_owned())
}

/// Returns the mount option for a label. The label is quoted because it may contain commas, which
/// otherwise separate options.
pub(super) fn option(label: &str) -> String {
    format!(",context=\"{label}\"")
}

/// Returns the warning for the administrator when the kernel refuses the label.
pub(super) fn refused(label: &str, error: rustix::io::Errno) -> String {
    format!(
        "SELinux does not let the mount have the label {label} of the backing directory \
         ({error}): services may be denied access to its files. `ausearch -m avc -ts recent` \
         shows what is missing"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_becomes_one_option_whatever_is_in_it() {
        let label = readable(b"system_u:object_r:postgresql_db_t:s0:c1,c2\0").expect("a label");
        let expected = ",context=\"system_u:object_r:postgresql_db_t:s0:c1,c2\"";
        assert_eq!(option(&label), expected);
        for bad in [&b""[..], b"\0", b"a\",allow_other\0", b"\xff\0", b"a\nb\0"] {
            assert_eq!(readable(bad), None, "{bad:?}");
        }
    }
}
