//! Finds mounts: the one whose option `noexec` keeps a program from running, or any other by its
//! line in the kernel's list.
//!
//! Sources: statvfs(3); proc_pid_fdinfo(5), `mnt_id`; proc_pid_mountinfo(5).

use std::{fs, os::fd::AsRawFd, path::Path};

use rustix::fs::{StatVfsMountFlags, statvfs};

/// The mount with `noexec` on which a program lies, if it does.
pub(super) fn without_programs(program: &Path) -> Option<String> {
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

/// Where the first mount is whose line in the kernel's list is `wanted`.
pub(super) fn mount_point(wanted: impl Fn(&str) -> bool) -> Option<String> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    // Fields: id, parent, device, root, mount point, options, ..., "-", type, source, options.
    mounts.lines().find(|line| wanted(line))?.split(' ').nth(4).map(unescape)
}

/// The kernel writes these four characters in octal. The backslash comes last: before it, one that
/// is part of a name would be taken for the beginning of another.
fn unescape(path: &str) -> String {
    let written = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    written.iter().fold(path.to_owned(), |path, (octal, plain)| path.replace(octal, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_is_named_as_people_write_it() {
        assert_eq!(unescape(r"/a\040b\011c\012d"), "/a b\tc\nd");
        assert_eq!(unescape(r"/a\134040b"), r"/a\040b");
    }
}
