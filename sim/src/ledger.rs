//! Records the simulated client's writes and acknowledgements, so that lost writes can be detected.

use havre_core::effect::ModuleCommand;

use crate::{
    disk::Block,
    fact::Fact,
    net::{HostId, PerHost},
    oracle::ViolationSubject,
    time::SimTime,
};

/// An error in the content of a block. A *tag* is the number that identifies a write.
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

/// The writes and acknowledgements of a run. Each write has a unique tag, and tags increase in the
/// order in which the client submitted the writes.
#[derive(Debug, Clone)]
pub struct WriteLedger {
    /// The newest acknowledged tag of each block.
    acked: Vec<u64>,
    /// For each tag, the block that the write went to. Tag 0 stands for the initial content.
    blocks: Vec<u64>,
    acked_count: u64,
    last_ack: Option<(SimTime, HostId)>,
    /// For each node, whether an administrator has forced it to become primary with its current
    /// copy.
    commanded: PerHost<bool>,
}

impl WriteLedger {
    /// Creates a ledger for `blocks` blocks, which are all zero initially.
    pub fn new(blocks: u64) -> Self {
        Self {
            acked: vec![0; blocks as usize],
            blocks: vec![u64::MAX],
            acked_count: 0,
            last_ack: None,
            commanded: PerHost::default(),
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
            Fact::Commanded(host, command) if host.index() < self.commanded.len() => {
                match command {
                    _ if command.is_prim() => self.commanded[host.index()] = true,
                    ModuleCommand::Stop | ModuleCommand::ForceStop => {
                        self.commanded[host.index()] = false
                    }
                    _ => {}
                }
            }
            // A node whose copy may lack writes waits for its peer, unless an administrator accepts
            // the loss with `prim`. After such a start, no earlier write counts as acknowledged.
            Fact::AppRuns(host)
                if host.index() < self.commanded.len()
                    && std::mem::take(&mut self.commanded[host.index()]) =>
            {
                self.acked.fill(0);
            }
            _ => {}
        }
    }

    /// Returns the tag for the next write.
    pub fn next_tag(&self) -> u64 {
        self.blocks.len() as u64
    }

    pub fn block_count(&self) -> u64 {
        self.acked.len() as u64
    }

    /// Returns the number of transactions acknowledged so far.
    pub const fn acked_count(&self) -> u64 {
        self.acked_count
    }

    /// Returns the time and the host of the last acknowledgement.
    pub const fn last_ack(&self) -> Option<(SimTime, HostId)> {
        self.last_ack
    }

    /// Returns the newest acknowledged tag of a block.
    pub fn acked(&self, block: u64) -> u64 {
        self.acked[block as usize]
    }

    /// Checks the content of a block, and returns the error if there is one. Every sector must come
    /// from the block's last acknowledged write or from a later write.
    pub fn judge(&self, block: u64, content: &Block) -> Option<WrongContent> {
        self.judge_from(self.acked(block), block, content)
    }

    /// Like [`Self::judge`], but for a read that began earlier. `acked` was the newest acknowledged
    /// write at that time.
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
