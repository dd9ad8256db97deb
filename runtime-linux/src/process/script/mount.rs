//! Looks up mounts in the kernel's mount table. In particular, finds the mount that prevents a
//! program from running because of its `noexec` option.
//!
//! Sources: statvfs(3); proc_pid_fdinfo(5), `mnt_id`; proc_pid_mountinfo(5).

use std::{fs, os::fd::AsRawFd, path::Path};

use rustix::fs::{StatVfsMountFlags, statvfs};

/// Returns the mount point if `program` is on a `noexec` mount.
pub(super) fn noexec_mount(program: &Path) -> Option<String> {
    let flags = statvfs(program).ok()?.f_flag;
    let refuses = flags.contains(StatVfsMountFlags::NOEXEC);
    refuses.then(|| mount_of(program).unwrap_or_else(|| program.display().to_string()))
}

fn mount_of(program: &Path) -> Option<String> {
    let file = fs::File::open(program).ok()?;
    let about = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    let id = about.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    mount_point(|line| line.split(' ').next() == Some(id))
}

/// Finds the first line of the mount table that `wanted` accepts, and returns its mount point.
pub(super) fn mount_point(wanted: impl Fn(&str) -> bool) -> Option<String> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    // Fields: id, parent, device, root, mount point, options, ..., "-", type, source, options.
    mounts.lines().find(|line| wanted(line))?.split(' ').nth(4).map(unescape)
}

/// Decodes the four characters that the kernel escapes in octal. The backslash is decoded last,
/// because a decoded backslash could otherwise be mistaken for the start of another escape.
fn unescape(path: &str) -> String {
    let written = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    written.iter().fold(path.to_owned(), |path, (octal, plain)| path.replace(octal, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_is_unescaped() {
        assert_eq!(unescape(r"/a\040b\011c\012d"), "/a b\tc\nd");
        assert_eq!(unescape(r"/a\134040b"), r"/a\040b");
    }
}
