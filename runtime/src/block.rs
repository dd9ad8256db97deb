//! The block volume: virtual disks that are replicated by the same machines as directories.
//!
//! ```text
//! initiator - crate::iscsi - source - queue - image        image - queue - target
//!                              '----------- frames, under TLS -------------'
//! ```
//! One thread for each module (`thread`) owns sockets and machines; a few more wait for the disk.
//! An operating system brings only [`ImageFile`]. See docs/internals/block.md.

mod access;
mod buffer;
mod disks;
mod file;
mod frame;
mod image;
mod label;
mod port;
mod quarantine;
mod queue;
mod request;
mod role;
mod settings;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod thread;
mod verification;
mod waker;
mod work;

pub use self::{
    access::DiskAccess,
    buffer::BlockBuffer,
    file::{ImageFile, ImageOpener},
    image::{DISK_BYTES_MAX, DiskImage, HEADER_BYTES},
    port::PortKeeper,
    request::{
        BLOCK_BYTES, BlockFault, BlockOperation, BlockRequest, DISKS_MAX, DiskExtent, REQUESTS_MAX,
        TRANSFER_BYTES_MAX, ZERO_BYTES_MAX,
    },
    settings::{BlockSettings, BlockSystem, IMAGE_NAME, image_paths},
    thread::BlockVolume,
};
