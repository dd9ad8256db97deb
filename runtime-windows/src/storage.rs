//! Replicated storage on Windows, where every replicated directory is an NTFS file system on a
//! virtual disk.
//!
//! - `disk`: attaches, mounts and detaches the virtual disks, and moves existing files onto them.
//! - `image`: accesses the image files that hold the disks' contents.

pub mod disk;
pub mod image;
