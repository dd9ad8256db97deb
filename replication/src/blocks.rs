//! The store of block volumes. It turns requests of an initiator and elements of the stream into
//! [`DiskJob`]s, which a server runs on threads and the simulator on its disk.

mod buffer;
mod frame;
mod geometry;
mod queue;
mod request;
mod source;
mod target;
mod work;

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
