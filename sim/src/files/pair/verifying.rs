//! Runs `havre verify` while a script runs. At the end of the script, deliberately damages one copy
//! and runs `havre verify` again.

use havre_core::{
    replication::record::{Location, RenameMode},
    rng::Rng,
};
use havre_replication::{
    files::directories::ReplicatedDirectories,
    fs::{ITSELF, InodeKind, NewEntry, OpenFor},
    verify::{
        CopyDifference, CopyReader as _, CopySide, VerifiedItem,
        reader::DirectoryReader,
        repair::RepairRounds,
        walk::{CopyVerifier, VerifyProgress},
    },
};

use super::{
    FileFault, FilePair,
    node::{FileNode, GEOMETRY},
};
use crate::files::tree::ComparedTree;

/// The number of verification requests made after each step of a script.
const REQUESTS_PER_STEP: usize = 3;

pub(super) struct SimulatedVerification {
    verifier: CopyVerifier,
    /// The readers of both copies, or `None` while the pair is not in sync.
    readers: Option<[DirectoryReader; 2]>,
    /// Requests that are still unanswered. The secondary replies to them only after the
    /// application's next step.
    late: Vec<(u64, VerifiedItem)>,
}

impl SimulatedVerification {
    pub(super) fn new() -> Self {
        let verifier = CopyVerifier::new(VerifyProgress::default(), GEOMETRY);
        Self { verifier, readers: None, late: Vec::new() }
    }

    /// Interrupts the verification because the stream has closed. Only the saved progress is kept,
    /// as if the daemons had restarted.
    pub(super) fn interrupt(&mut self) {
        *self =
            Self { verifier: CopyVerifier::new(self.verifier.saved(), GEOMETRY), ..Self::new() };
    }

    /// Continues the current verification, or starts a new verification. Returns the known
    /// differences.
    pub(super) fn advance(&mut self, nodes: [&FileNode; 2]) -> Vec<CopyDifference> {
        let readers = || nodes.map(|node| DirectoryReader::new(node.places()));
        let [primary, secondary] = self.readers.get_or_insert_with(readers);
        if !self.verifier.is_running() {
            self.verifier.start(primary.beginning());
        }
        for (number, item) in self.late.drain(..) {
            self.verifier.described(number, CopySide::Secondary, secondary.describe(&item));
        }
        for _ in 0..REQUESTS_PER_STEP {
            let Some((number, question)) = self.verifier.next_request() else { break };
            let item = question.item;
            self.verifier.described(number, CopySide::Primary, primary.describe(&item));
            if question.is_exact {
                self.verifier.described(number, CopySide::Secondary, secondary.describe(&item));
            } else {
                self.late.push((number, item));
            }
        }
        self.verifier.progress().differences()
    }

    fn whole_run(nodes: [&FileNode; 2]) -> VerifyProgress {
        let mut verification = Self::new();
        loop {
            verification.advance(nodes);
            if !verification.verifier.is_running() {
                return verification.verifier.saved();
            }
        }
    }
}

/// Damages one replicated entry in a random way, as a faulty disk or a person might.
fn damage(
    places: &mut ReplicatedDirectories,
    place: &Location,
    rng: &mut Rng,
) -> std::io::Result<()> {
    let (dir, name) = places.entry(place)?;
    let status = dir.status(name)?;
    match rng.next_u64() % 7 {
        0 | 1 if status.kind == InodeKind::File => {
            let offset = rng.next_u64() % (status.size + 1);
            dir.open(name, OpenFor::Writing)?.write_at(&[0xee], offset)
        }
        2 if status.is_linked() && status.kind == InodeKind::File => {
            // Replace the file with a copy that differs only in its hard links.
            let (old, own) = (dir.open(name, OpenFor::Reading)?, status.attributes);
            dir.unlink(name)?;
            let new = dir.create(name, own.mode)?;
            new.copy_range(&*old, 0..status.size, 0)?;
            new.set_owner(ITSELF, Some(own.uid), Some(own.gid))?;
            havre_replication::fs::set_xattrs(&*new, ITSELF, &old.xattrs(ITSELF)?)
        }
        3 => dir.set_xattr(name, b"trusted.damage", b"1"),
        4 if status.kind == InodeKind::Directory => {
            dir.open(name, OpenFor::Entries)?.make(b"more", NewEntry::Directory)
        }
        5 if name != ITSELF => {
            havre_replication::files::removal::remove(places, &*dir, name, place).map(drop)
        }
        _ => dir.set_owner(name, Some(4_242), None),
    }
}

impl FilePair {
    /// Damages the secondary's copy. Checks that a verification reports a difference if and only if
    /// the trees differ, and that the repair makes the trees equal again. Sometimes the damaged
    /// file is renamed between the verification and the repair.
    pub(super) fn judge_verification(&mut self) {
        if !self.is_in_sync() || self.fault.is_some() {
            return;
        }
        let read = |node: &FileNode| {
            ComparedTree::read(&node.places()).expect("it can be read").timeless()
        };
        let (good, node) = (read(&self.primary.node), self.secondary.node.clone());
        let places: Vec<_> = good.places().collect();
        let place = places[self.rng.next_u64() as usize % places.len()];
        damage(&mut node.places(), place, &mut self.rng).expect("the disk works");
        let mut found = SimulatedVerification::whole_run([&self.primary.node, &node]);
        match (good.difference(&read(&node)), found.differences().first()) {
            (Some(what), None) => self.fault = Some(FileFault::NotVerified(what)),
            (None, Some(found)) => self.fault = Some(FileFault::FalseAlarm(found.clone())),
            _ => {}
        }
        if self.rng.next_u64().is_multiple_of(4) {
            self.rename_on_both_nodes(place);
        }
        let mut rounds = RepairRounds::default();
        while let Some(differences) = rounds.next_round(&found).filter(|_| self.fault.is_none()) {
            self.restart(self.primary.node.clone(), self.secondary.node.clone());
            self.secondary.prepare_repair(&differences);
            self.finish();
            found = SimulatedVerification::whole_run([&self.primary.node, &self.secondary.node]);
            // The copies may differ between two rounds, because the differences are then known.
            if !found.differences().is_empty() {
                self.fault.take_if(|fault| matches!(fault, FileFault::DifferentInSync(_)));
            }
        }
        let left = read(&self.primary.node).difference(&read(&self.secondary.node));
        self.fault = self.fault.take().or(left.map(FileFault::DifferentInSync));
    }

    /// Renames a file so long ago that no dirty region remains of the rename.
    fn rename_on_both_nodes(&self, place: &Location) {
        let is_file = |node: &FileNode| {
            let status = node.places().status(place).ok().flatten();
            status.is_some_and(|it| it.kind == InodeKind::File)
        };
        let nodes = [&self.primary.node, &self.secondary.node];
        if nodes.into_iter().all(is_file) {
            for node in nodes {
                let (dir, name) = node.places().parent(place).expect("it has a parent");
                dir.rename(name, (&*dir, b"moved"), RenameMode::NoReplace).expect("a free name");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::BEGINNING, *};

    #[test]
    fn a_run_that_misses_a_renamed_directory_keeps_its_known_difference() {
        for moment in 1..8 {
            let nodes = BEGINNING.each_ref().map(FileNode::fork);
            let file = nodes[1].places().open(&Location::new(0, *b"d/a"), OpenFor::Writing);
            file.and_then(|file| file.write_at(&[0xee], 0)).expect("it exists");
            let mut verification = SimulatedVerification::new();
            let mut steps = 0;
            for run in 0..2 {
                while steps == 0 || verification.verifier.is_running() {
                    let known = verification.advance(nodes.each_ref());
                    assert!(run == 0 || !known.is_empty(), "forgotten at moment {moment}");
                    steps += 1;
                    if run == 1 && steps == moment {
                        for root in nodes.each_ref().map(|node| node.fs.root()) {
                            root.rename(b"d", (&*root, b"0"), RenameMode::NoReplace).expect("free");
                        }
                        verification.verifier.names_moved();
                    }
                }
                steps = 0;
            }
        }
    }
}
