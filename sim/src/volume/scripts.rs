//! Runs tasks that consist of several operations on the simulated disk.

use std::collections::VecDeque;

use havre_core::machine::Out;

use super::VolumeAction;
use crate::{
    disk::{Block, DiskDone, DiskError, DiskOp},
    pending::NumberedOperations,
};

/// The disk operations of a task, in stages. The stages run one after the other, and the operations
/// within a stage run concurrently. After an error, no further stage starts.
pub(super) type DiskScript = Vec<Vec<DiskOp>>;

#[derive(Clone)]
struct RunningScript<T> {
    task: T,
    stages: std::vec::IntoIter<Vec<DiskOp>>,
    open: usize,
    read: Vec<Block>,
    error: Option<DiskError>,
}

#[derive(Clone, Copy)]
enum OperationKind {
    /// A read, with the index of its block among all blocks that the script reads.
    Read(usize),
    Flush,
    Other,
}

/// A finished task, and the blocks that it read, in the order of its script.
pub(super) type EndedScript<T> = (T, Result<Vec<Block>, DiskError>);

#[derive(Clone)]
pub(super) struct DiskScripts<T> {
    running: NumberedOperations<RunningScript<T>>,
    /// The pending operations, each with the number of its script.
    operations: NumberedOperations<(u64, OperationKind)>,
    last_number: u64,
    unsent: Vec<(u64, DiskOp)>,
    pub(super) ended: VecDeque<EndedScript<T>>,
}

impl<T> Default for DiskScripts<T> {
    fn default() -> Self {
        let (running, operations, unsent, ended) = Default::default();
        Self { running, operations, last_number: 0, unsent, ended }
    }
}

impl<T> DiskScripts<T> {
    pub(super) fn begin(&mut self, task: T, script: DiskScript) {
        let stages = script.into_iter();
        self.start_next_stage(RunningScript {
            task,
            stages,
            open: 0,
            read: Vec::new(),
            error: None,
        });
    }

    fn start_next_stage(&mut self, mut script: RunningScript<T>) {
        let stage = script.stages.find(|stage| !stage.is_empty());
        let Some(stage) = stage.filter(|_| script.error.is_none()) else {
            return self.ended.push_back((script.task, script.error.map_or(Ok(script.read), Err)));
        };
        let number = self.last_number + 1;
        script.open = stage.len();
        for op in stage {
            let kind = match op {
                DiskOp::Read(_) => OperationKind::Read(script.read.len()),
                DiskOp::Flush => OperationKind::Flush,
                _ => OperationKind::Other,
            };
            script.read.extend(matches!(op, DiskOp::Read(_)).then(Block::default));
            self.last_number += 1;
            self.operations.insert(self.last_number, (number, kind));
            self.unsent.push((self.last_number, op));
        }
        self.running.insert(number, script);
    }

    /// Handles a completed disk operation. Returns `true` if the operation was a flush and failed.
    pub(super) fn disk_done(&mut self, id: u64, done: &DiskDone) -> bool {
        let Some((number, kind)) = self.operations.remove(id) else { return false };
        let script = self.running.get_mut(number).expect("a script outlives its operations");
        match (done, kind) {
            (DiskDone::Failed(error), _) => script.error = script.error.or(Some(*error)),
            (DiskDone::Block(content), OperationKind::Read(at)) => script.read[at] = *content,
            _ => {}
        }
        script.open -= 1;
        if script.open == 0 {
            let script = self.running.remove(number).expect("it is there");
            self.start_next_stage(script);
        }
        matches!((done, kind), (DiskDone::Failed(_), OperationKind::Flush))
    }

    pub(super) fn take_operations(&mut self, out: &mut Out<VolumeAction>) {
        self.unsent.drain(..).for_each(|(id, op)| out.push(VolumeAction::Disk { id, op }));
    }
}
