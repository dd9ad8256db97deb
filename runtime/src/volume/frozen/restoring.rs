//! Keeps a data path away from directories that are being restored, or whose restore was
//! interrupted. The restore runs in another process while the module is stopped. The nodes' state
//! machines do not know of it, so this file also corrects the status and the advice of both nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, TryLockError},
    io,
    path::Path,
    sync::Mutex,
};

use havre_core::{
    effect::ModuleCommand,
    restoration::admission::{LocalRestore, RestoreObjection, RestoreState},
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
/// A note that repeats a [`RestoreMark`] for the API, which cannot wait for the data disk. The
/// module's record learns of a restore only at the next start.
const NOTE: &str = "restore-unfinished";
const UNFINISHED_TEXT: &str = "a restore on this node is unfinished, so its copy may hold a \
    mixture of old and restored files: start the module on both nodes. It then runs on the other \
    node's data, or Havre resumes the restore if that node lacks them";
const RUNNING_TEXT: &str = "a restore is running on this node: wait until it has ended";
pub const LINGERING_TEXT: &str = "a restore on this node has ended, but its process still waits \
    for the data disk: repair that disk, or restart this node. The other node can run the module \
    meanwhile";

/// The restores that the state directory does not show. The console keeps them up to date, because
/// it supervises the jobs and follows the other nodes.
#[derive(Debug, Default)]
pub struct KnownRestores {
    /// The modules whose restore has a job on this node.
    jobs: Mutex<BTreeSet<String>>,
    /// For each module, the other node that is responding and has a restore.
    peers: Mutex<BTreeMap<String, (String, RestoreState)>>,
}

impl KnownRestores {
    pub fn set_job(&self, module: &str, is_running: bool) {
        match is_running {
            true => desk::lock(&self.jobs).insert(module.to_owned()),
            false => desk::lock(&self.jobs).remove(module),
        };
    }

    pub fn set_peers<'a>(&self, peers: impl Iterator<Item = &'a NodeSnapshot>) {
        let restores = peers.flat_map(|peer| {
            let names = peer.node.modules.iter().map(|module| &module.name);
            names.filter_map(|it| Some((it.clone(), (peer.node.name.clone(), peer.restore(it)?))))
        });
        *desk::lock(&self.peers) = restores.collect();
    }

    fn local(&self, state_dir: &Path, module: &str) -> LocalRestore {
        let notes = BlockSettings::notes_of(state_dir, module);
        let has_job = desk::lock(&self.jobs).contains(module);
        LocalRestore {
            has_job,
            is_locked: check_not_running(&notes).is_err(),
            is_unfinished: notes.join(NOTE).exists(),
        }
    }

    /// Returns the state of the other node's restore, and what the administrator should do.
    fn advice(&self, module: &str) -> Option<(RestoreState, String)> {
        let (node, state) = desk::lock(&self.peers).get(module)?.clone();
        let text = match state {
            RestoreState::Running => format!(
                "{node} is restoring this module: wait until the restore has ended, or end it \
                 with `havre backup cancel -m {module}`"
            ),
            RestoreState::Unfinished => format!(
                "a restore on {node} is unfinished: make sure that the module is started on both \
                 nodes. Havre then resumes the restore, unless this node has the former data"
            ),
        };
        Some((state, text))
    }

    /// Returns why this node refuses a command because of a restore.
    pub fn refusal(&self, state_dir: &Path, name: &str, command: ModuleCommand) -> Option<String> {
        let (peer, advice) = self.advice(name).unzip();
        Some(match self.local(state_dir, name).objection(peer, command)? {
            RestoreObjection::Own(RestoreState::Running) => RUNNING_TEXT.to_owned(),
            RestoreObjection::Own(RestoreState::Unfinished) => UNFINISHED_TEXT.to_owned(),
            RestoreObjection::Lingering => LINGERING_TEXT.to_owned(),
            RestoreObjection::Peer(_) if command.is_prim() => format!(
                "{}. `prim --force` gives the restore up, and serves this node's data even if \
                 they are outdated",
                advice?
            ),
            RestoreObjection::Peer(_) => advice?,
        })
    }

    /// Corrects the status of the modules whose restore is running or unfinished on either node.
    pub fn correct(&self, state_dir: &Path, snapshot: &mut NodeSnapshot) {
        let is_idle = |state| matches!(state, State::Stop | State::Wait);
        for module in snapshot.node.modules.iter_mut().filter(|module| is_idle(module.state)) {
            let (name, is_stopped) = (&module.name.clone(), module.state == State::Stop);
            // The field `wait` stays, because the recovery of the other node depends on it.
            if let Some((state, advice)) = self.advice(name)
                && (state == RestoreState::Running
                    || module.wait.as_ref().is_none_or(is_about_copies))
            {
                snapshot.waits.insert(name.clone(), advice);
                if !is_stopped {
                    module.reason = WaitReason::PeerNotReady.into();
                }
            }
            let local = self.local(state_dir, name);
            local.correct(module);
            if local.is_unfinished {
                snapshot.unfinished_restores.push(name.clone());
            }
            let is_running = local.state() == Some(RestoreState::Running);
            snapshot.restores.extend(is_running.then(|| name.clone()));
            let problem = match (is_running, local.is_locked) {
                (true, is_locked) => (is_locked || is_stopped).then_some(RUNNING_TEXT),
                (false, true) => Some(LINGERING_TEXT),
                (false, false) => (local.is_unfinished && is_stopped).then_some(UNFINISHED_TEXT),
            };
            module.problem = problem.map(str::to_owned).or(module.problem.take());
        }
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

/// Fails while the process of a restore holds the lock.
pub fn check_not_running(notes: &Path) -> io::Result<()> {
    let Ok(file) = File::open(notes.join(LOCK)) else { return Ok(()) };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("the process of a restore is still using the data"))
        }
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
