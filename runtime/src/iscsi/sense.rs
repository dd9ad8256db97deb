//! The reasons why a SCSI command fails, encoded as fixed-format sense data (SPC-4, 4.5).

use std::io;

use super::pdu::{number, put};
use crate::volume::block::BlockFault;

pub(super) const SENSE_BYTES: usize = 18;
/// The status codes of a command. The code for success is 0.
pub(super) const CHECK_CONDITION: u32 = 0x02;
pub(super) const TASK_SET_FULL: u32 = 0x28;

/// Each value holds the sense key, the additional sense code and its qualifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum ScsiSense {
    /// This "not ready" code was chosen because Windows does not retry after it.
    #[error("this node no longer serves the disk: use the primary")]
    Fenced = 0x02_04_03,
    /// This is reported as a hardware error instead of a medium error. After a medium error, the
    /// initiator would consider the block bad, even after a failover to the other node.
    #[error("the disk that holds the image has failed: see the module's log")]
    Failed = 0x04_44_00,
    #[error("the length of the data does not match the command")]
    DataLength = 0x05_0e_03,
    #[error("the list of blocks is truncated")]
    ListLength = 0x05_1a_00,
    #[error("the command is not supported")]
    NotOffered = 0x05_20_00,
    #[error("the blocks lie beyond the end of the disk")]
    OutOfRange = 0x05_21_00,
    #[error("the command asks for a page or an option that is not supported")]
    InvalidField = 0x05_24_00,
    #[error("the module has no disk of that number")]
    NoSuchDisk = 0x05_25_00,
    #[error("the disk has no saved settings")]
    NotSaved = 0x05_39_00,
    #[error("the file system that holds the image is full: free some space on it")]
    NoRoom = 0x07_27_07,
    #[error("the data arrived out of order: send the command again")]
    DataOrder = 0x0b_47_05,
    #[error("the blocks differ from those that were sent")]
    Miscompare = 0x0e_1d_00,
}

impl ScsiSense {
    /// Encodes sense data. `None` encodes "no error".
    pub(super) fn encode(sense: Option<Self>) -> [u8; SENSE_BYTES] {
        let code = sense.map_or(0, |sense| sense as u64);
        let mut bytes = [0; SENSE_BYTES];
        (bytes[0], bytes[2], bytes[7]) = (0x70, (code >> 16) as u8, SENSE_BYTES as u8 - 8);
        put(&mut bytes[12..14], code);
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        use ScsiSense::*;
        let code = number(bytes.get(12..14)?) | u64::from(bytes[2] & 0x0f) << 16;
        let of_disks = [Fenced, Failed, NoRoom, NoSuchDisk];
        let of_data = [DataLength, DataOrder, ListLength, Miscompare];
        let of_commands = [NotOffered, OutOfRange, InvalidField, NotSaved];
        [of_disks, of_data, of_commands].into_iter().flatten().find(|sense| *sense as u64 == code)
    }
}

impl From<BlockFault> for ScsiSense {
    fn from(fault: BlockFault) -> Self {
        match fault {
            BlockFault::NoRoom => Self::NoRoom,
            BlockFault::Failed => Self::Failed,
            BlockFault::Fenced => Self::Fenced,
        }
    }
}

impl From<ScsiSense> for io::Error {
    fn from(sense: ScsiSense) -> Self {
        let kind = match sense {
            ScsiSense::NoRoom => io::ErrorKind::StorageFull,
            ScsiSense::NoSuchDisk => io::ErrorKind::NotFound,
            ScsiSense::Fenced | ScsiSense::Failed => io::ErrorKind::Other,
            _ => io::ErrorKind::InvalidInput,
        };
        Self::new(kind, sense)
    }
}
