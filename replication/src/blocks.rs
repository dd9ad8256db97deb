//! Replication of block volumes (virtual disks that are stored in image files).
//!
//! This module turns the requests of an iSCSI initiator and the elements of the replication stream
//! into [`DiskJob`]s. A server runs the jobs on threads, and the simulator runs them on its
//! simulated disk.

mod buffer;
mod frame;
mod geometry;
mod queue;
mod request;
mod source;
mod target;
mod work;

/// The name of a disk's image in its folder.
pub const IMAGE_NAME: &str = "disk.img";
/// The offset in an image at which the disk's data begin.
pub const HEADER_BYTES: u64 = 1 << 20;

pub use self::{
    buffer::BlockBuffer,
    geometry::{BlockDisks, BlockGeometry, DiskShape, REGION_BYTES, dirty_region_of, place_of},
    queue::JobQueue,
    request::{
        BLOCK_BYTES, BlockFault, BlockOperation, BlockRequest, DISKS_MAX, DiskExtent, REQUESTS_MAX,
        TRANSFER_BYTES_MAX, ZERO_BYTES_MAX,
    },
    source::{BlockSource, BlockSourceHost},
    target::{BlockTarget, BlockTargetHost},
    work::{DiskFailure, DiskFailureKind, DiskJob, DiskWork},
};
