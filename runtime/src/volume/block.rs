//! The block volume: virtual disks on a server. `havre_replication::blocks` decides.
//!
//! ```text
//! initiator - crate::iscsi - source - workers - image    image - workers - target
//!                              '----------- frames, under TLS -------------'
//! ```
//! One thread for each module (`thread`) owns sockets and roles; a few more wait for the disk.
//! An operating system brings only [`ImageFile`]. See docs/internals/block.md.

mod access;
mod disks;
mod file;
mod image;
mod label;
mod port;
mod quarantine;
mod role;
mod settings;
mod shipping;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod thread;
mod verification;
mod waker;
mod work;
mod workers;

pub use havre_replication::blocks::{
    BLOCK_BYTES, BlockBuffer, BlockFault, BlockOperation, BlockRequest, DISKS_MAX, DiskExtent,
    REQUESTS_MAX, TRANSFER_BYTES_MAX, ZERO_BYTES_MAX,
};

pub use self::{
    access::DiskAccess,
    file::{ImageFile, ImageOpener},
    image::{DISK_BYTES_MAX, DiskImage, HEADER_BYTES},
    port::PortKeeper,
    settings::{BlockSettings, BlockSystem, IMAGE_NAME, image_paths},
    thread::BlockVolume,
};
