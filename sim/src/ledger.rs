//! What the client wrote, and what of it was acknowledged.

use havre_core::effect::ModuleCommand;

use crate::{disk::Block, fact::Fact, net::HostId, oracle::ViolationSubject, time::SimTime};

/// What is wrong with the content of a block. A tag is the number of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WrongContent {
    #[error("block {block} holds write {tag}, but write {acked} was acknowledged")]
    Lost { block: u64, tag: u64, acked: u64 },
    #[error("block {block} holds {tag:#x}, which was never written there")]
    Invented { block: u64, tag: u64 },
}

impl WrongContent {
    pub const fn subject(self) -> Option<ViolationSubject> {
        match self {
            Self::Lost { acked, .. } => Some(ViolationSubject::Write(acked)),
            Self::Invented { .. } => None,
        }
    }
}

/// Writes and acknowledgements of a run. Tags are unique and grow with the order in which the
/// one client submitted its writes.
#[derive(Debug, Clone)]
pub struct WriteLedger {
    /// The newest acknowledged tag of each block.
    acked: Vec<u64>,
    /// The block of each tag; tag 0 is the initial content.
    blocks: Vec<u64>,
    acked_count: u64,
    last_ack: Option<(SimTime, HostId)>,
    /// An administrator ordered a node to go on with the copy that it has.
    commanded: [bool; 2],
}

impl WriteLedger {
    /// All blocks are zero at first.
    pub fn new(blocks: u64) -> Self {
        Self {
            acked: vec![0; blocks as usize],
            blocks: vec![u64::MAX],
            acked_count: 0,
            last_ack: None,
            commanded: [false; 2],
        }
    }

    pub fn observe(&mut self, now: SimTime, fact: &Fact) {
        match fact {
            Fact::Submitted(_, block, tag) => {
                assert_eq!(*tag, self.blocks.len() as u64, "tags are given out in order");
                self.blocks.push(*block);
            }
            Fact::Acked(host, writes) => {
                self.last_ack = Some((now, *host));
                self.acked_count += 1;
                for (block, tag) in writes {
                    let acked = &mut self.acked[*block as usize];
                    *acked = (*acked).max(*tag);
                }
            }
            Fact::Commanded(host, command) if host.index() < 2 => match command {
                ModuleCommand::Prim { .. } => self.commanded[host.index()] = true,
                ModuleCommand::Stop | ModuleCommand::ForceStop => {
                    self.commanded[host.index()] = false
                }
                _ => {}
            },
            // A copy that may lack writes waits for the other node, unless an administrator accepts
            // the loss. After that, no earlier write counts as acknowledged.
            Fact::AppRuns(host)
                if host.index() < 2 && std::mem::take(&mut self.commanded[host.index()]) =>
            {
                self.acked.fill(0);
            }
            _ => {}
        }
    }

    /// The next tag to be given out.
    pub fn next_tag(&self) -> u64 {
        self.blocks.len() as u64
    }

    pub fn block_count(&self) -> u64 {
        self.acked.len() as u64
    }

    /// Transactions acknowledged so far.
    pub const fn acked_count(&self) -> u64 {
        self.acked_count
    }

    /// The last acknowledgement.
    pub const fn last_ack(&self) -> Option<(SimTime, HostId)> {
        self.last_ack
    }

    /// The newest acknowledged tag of a block.
    pub fn acked(&self, block: u64) -> u64 {
        self.acked[block as usize]
    }

    /// What is wrong with this content of a block, if anything: every sector must be the last
    /// acknowledged write of that block or a later one.
    pub fn judge(&self, block: u64, content: &Block) -> Option<WrongContent> {
        self.judge_from(self.acked(block), block, content)
    }

    /// The same, for a reader that asked when `acked` was the newest acknowledged write.
    pub fn judge_from(&self, acked: u64, block: u64, content: &Block) -> Option<WrongContent> {
        for tag in content.0 {
            if tag < acked {
                return Some(WrongContent::Lost { block, tag, acked });
            }
            if tag != 0 && self.blocks.get(tag as usize) != Some(&block) {
                return Some(WrongContent::Invented { block, tag });
            }
        }
        None
    }
}
