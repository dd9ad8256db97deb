//! Why a SCSI command failed, as sense data of the fixed format (SPC-4, 4.5).

use std::io;

use super::pdu::{number, put};
use crate::volume::block::BlockFault;

pub(super) const SENSE_BYTES: usize = 18;
/// Statuses of a command; 0 is good.
pub(super) const CHECK_CONDITION: u32 = 0x02;
pub(super) const TASK_SET_FULL: u32 = 0x28;

/// The numbers are sense key, additional code and qualifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum ScsiSense {
    /// Of the ways not to be ready, one at which Windows does not try again.
    #[error("this node no longer serves the disk: use the primary")]
    Fenced = 0x02_04_03,
    /// A hardware error: a medium error would pass for a bad block, on the other node too.
    #[error("the disk beneath the image failed: see the module's log")]
    Failed = 0x04_44_00,
    #[error("the data do not have the length that the command needs")]
    DataLength = 0x05_0e_03,
    #[error("the list of blocks is cut off")]
    ListLength = 0x05_1a_00,
    #[error("the command is not offered")]
    NotOffered = 0x05_20_00,
    #[error("the blocks lie beyond the end of the disk")]
    OutOfRange = 0x05_21_00,
    #[error("the command asks for a page or an option that is not offered")]
    InvalidField = 0x05_24_00,
    #[error("the module has no disk of that number")]
    NoSuchDisk = 0x05_25_00,
    #[error("the disk has no saved settings")]
    NotSaved = 0x05_39_00,
    #[error("the file system that holds the image is full: make room there")]
    NoRoom = 0x07_27_07,
    #[error("the data came out of order: send the command again")]
    DataOrder = 0x0b_47_05,
    #[error("the blocks differ from those that were sent")]
    Miscompare = 0x0e_1d_00,
}

impl ScsiSense {
    /// `None`: all is well.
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
