//! Keeps a data path away from directories that are being restored, or whose restore was
//! interrupted. The restore runs in another process while the module is stopped. The nodes' state
//! machines do not know of it, so this file also corrects the status and the advice of both nodes.

use std::{
    collections::BTreeMap,
    fs::{File, TryLockError},
    io,
    path::Path,
    sync::{Arc, Mutex},
};

use havre_core::{
    generation::CopyState,
    status::{State, WaitReason},
};
use havre_replication::frozen::restore::RestoreMark;

use super::{FolderOpener, desk};
use crate::{
    api::NodeSnapshot,
    system::store::{open_private, write_private},
    volume::block::BlockSettings,
};

const LOCK: &str = "restore.lock";
/// A note that repeats the mark [`RestoreMark::Unfinished`] for the API, which cannot wait for the
/// data disk. The module's record learns of a restore only at the next start.
const NOTE: &str = "restore-unfinished";
pub const UNFINISHED_TEXT: &str = "a restore on this node is unfinished, so its copy holds a \
    mixture of old and restored files: start the module on both nodes. It then runs on the other \
    node's data, or Havre resumes the restore if that node lacks them";
/// The name under which the recovery from an interrupted restore gives its commands.
pub const RECOVERY_CALLER: &str = "interrupted restore";
const RUNNING_TEXT: &str = "a restore is running on this node: wait until it has ended";

/// The state of a restore that keeps its node from serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreState {
    Running,
    /// The restore was interrupted while it replaced the files.
    Unfinished,
}

/// For each module, the other node that is responding and has a restore. The console, which follows
/// the other nodes, keeps this up to date.
#[derive(Debug, Clone, Default)]
pub struct PeerRestores(Arc<Mutex<BTreeMap<String, (String, RestoreState)>>>);

impl PeerRestores {
    pub fn update<'a>(&self, peers: impl Iterator<Item = &'a NodeSnapshot>) {
        let restores = peers.flat_map(|peer| {
            let names = peer.node.modules.iter().map(|module| &module.name);
            names.filter_map(|it| Some((it.clone(), (peer.node.name.clone(), peer.restore(it)?))))
        });
        *desk::lock(&self.0) = restores.collect();
    }

    /// Returns the state of the other node's restore, and what the administrator should do.
    pub fn advice(&self, module: &str) -> Option<(RestoreState, String)> {
        let (node, state) = desk::lock(&self.0).get(module)?.clone();
        let text = match state {
            RestoreState::Running => format!(
                "{node} is restoring this module: wait until the restore has ended, or end it \
                 with `havre backup cancel -m {module}`"
            ),
            RestoreState::Unfinished => format!(
                "a restore on {node} is unfinished: make sure that the module is started on both \
                 nodes. Havre then resumes the restore, unless this node has the former data. If \
                 nothing happens, `havre cmdlog` on {node} says why"
            ),
        };
        Some((state, text))
    }
}

pub fn note_unfinished(notes: &Path) -> io::Result<()> {
    write_private(&notes.join(NOTE), &[])
}

/// Call this when no directory has the mark any more.
pub fn forget_unfinished(notes: &Path) {
    // The note almost never exists.
    let _ = std::fs::remove_file(notes.join(NOTE));
}

pub fn is_unfinished(state_dir: &Path, module: &str) -> bool {
    BlockSettings::notes_of(state_dir, module).join(NOTE).exists()
}

/// Corrects the status of the modules whose restore is running or unfinished on either node.
pub fn correct(state_dir: &Path, peers: &PeerRestores, snapshot: &mut NodeSnapshot) {
    let is_idle = |state| matches!(state, State::Stop | State::Wait);
    for module in snapshot.node.modules.iter_mut().filter(|module| is_idle(module.state)) {
        let (name, is_stopped) = (&module.name, module.state == State::Stop);
        // The field `wait` stays, because the recovery of the other node depends on it.
        if let Some((state, advice)) = peers.advice(name)
            && (state == RestoreState::Running || module.wait.as_ref().is_none_or(is_about_copies))
        {
            snapshot.waits.insert(name.clone(), advice);
            if !is_stopped {
                module.reason = WaitReason::PeerNotReady.into();
            }
        }
        if is_unfinished(state_dir, name) {
            snapshot.unfinished_restores.push(name.clone());
            // A started module has found the mark itself.
            if is_stopped {
                (module.up_to_date, module.lineage.copy) = (false, CopyState::Inconsistent);
                module.problem = Some(UNFINISHED_TEXT.to_owned());
            }
        }
        if check_not_running(&BlockSettings::notes_of(state_dir, name)).is_err() {
            module.problem = Some(RUNNING_TEXT.to_owned());
            snapshot.restores.push(name.clone());
        }
    }
}

/// Returns whether a node waits only because it has compared its copy with the other node's.
const fn is_about_copies(wait: &WaitReason) -> bool {
    use WaitReason as W;
    matches!(wait, W::NotUpToDate | W::NeverStarted | W::PeerNotReady | W::InconsistentCopy)
        || matches!(wait, W::NotInSync | W::Diverged)
}

/// Keeps the module from starting on this node until the file is closed. `notes` is the module's
/// folder in the state directory.
pub fn lock(notes: &Path) -> io::Result<File> {
    let file = open_private(&notes.join(LOCK))?;
    file.lock().map(|()| file)
}

/// Fails while a restore of the module is running.
pub fn check_not_running(notes: &Path) -> io::Result<()> {
    let Ok(file) = File::open(notes.join(LOCK)) else { return Ok(()) };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(io::Error::other(RUNNING_TEXT)),
        _ => file.unlock(),
    }
}

/// Returns the mark of a directory, and a message that says why it is not this node's usual copy.
pub fn mark_of(open: FolderOpener, directory: &Path) -> io::Result<Option<(RestoreMark, String)>> {
    let mark = match open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => RestoreMark::of(&*opened?)?,
    };
    let what = |mark| match mark {
        RestoreMark::Unfinished => "holds a mixture of old and restored files",
        RestoreMark::Finished => "holds restored data",
    };
    let place = directory.display();
    Ok(mark.map(|mark| {
        let text = format!(
            "{place} {}, because a restore was interrupted. If the other node has the former \
             data, make sure that the module is started there. Otherwise Havre resumes the \
             restore, and `havre cmdlog` shows each attempt. You can also repeat `havre backup \
             restore`",
            what(mark)
        );
        (mark, text)
    }))
}
