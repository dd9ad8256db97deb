//! The block volume, which provides replicated virtual disks on a server. The decisions are made in
//! `havre_replication::blocks`, and the code here performs the I/O.
//!
//! ```text
//! initiator - crate::iscsi - source - workers - image    image - workers - target
//!                              '----------- frames, under TLS -------------'
//! ```
//! Each module has one thread (`thread`) that owns the sockets. That thread acts as the *source* on
//! the primary, and as the *target* on the secondary. A few worker threads do the blocking disk
//! I/O. Each operating system only has to implement [`ImageFile`]. See docs/internals/block.md.

mod access;
mod disks;
mod file;
mod frozen;
mod image;
mod label;
mod overwritten;
mod port;
mod precopy;
mod quarantine;
mod role;
mod settings;
mod shipping;
pub mod size;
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
    HEADER_BYTES, IMAGE_NAME, REQUESTS_MAX, TRANSFER_BYTES_MAX, ZERO_BYTES_MAX,
};

pub use self::{
    access::DiskAccess,
    file::{ImageFile, ImageOpener},
    image::{DISK_BYTES_MAX, DiskImage},
    port::PortKeeper,
    quarantine::explain_absence,
    settings::{BlockSettings, BlockSystem, image_paths},
    thread::BlockVolume,
};
