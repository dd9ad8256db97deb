//! The iSCSI target of a block volume (RFC 7143), and a small initiator for testing it.
//!
//! ```text
//! portal - target - connection -+- login - keys, chap
//! sockets  no I/O               '- session - tasks - task - scsi - inquiry, modes
//! ```
//! The target converts SCSI commands into [`crate::volume::block::BlockRequest`]s. It knows nothing
//! about images or replication. See docs/internals/iscsi.md.

mod chap;
mod connection;
mod initiator;
mod inquiry;
mod keys;
mod login;
mod modes;
mod pdu;
mod portal;
mod report;
mod scsi;
mod sense;
mod session;
mod target;
mod task;
mod tasks;
#[cfg(test)]
mod tests;

pub use self::{
    initiator::IscsiInitiator,
    inquiry::serial_of,
    portal::IscsiPortal,
    report::{CommandCounts, counted},
    target::{IscsiConnectionId, IscsiTarget},
};
