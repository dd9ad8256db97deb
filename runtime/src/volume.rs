//! The parts of a module's data path (its *volume*) that are the same on every operating system.

pub mod bandwidth;
pub mod block;
pub mod dialer;
pub mod frozen;
pub mod helper;
pub mod idle;
pub mod link;
pub mod listener;
pub mod pace;
pub mod path;
pub mod precopy;
pub mod quarantine;
pub mod room;
pub mod stream;
#[cfg(test)]
pub(crate) mod testkit;
pub mod traffic;
pub mod verification;

/// Returns whether `sync` and `syncfs` wait until the data in a replicated directory is safe. Since
/// version 6.18, Linux passes these calls on to FUSE mounts that are backed by a block device
/// (docs/adr/0021-fuseblk.md).
pub fn syncfs_is_barrier() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let version = numbers.next().and_then(Result::ok).zip(numbers.next().and_then(Result::ok));
    version >= Some((6, 18)) && std::path::Path::new("/dev/loop-control").exists()
}
