//! Carries out the steps of a restore, which [`havre_core::restoration`] decides. The live data
//! change only after the whole point has been unpacked beside them.

use std::{
    fs::File,
    io,
    path::PathBuf,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use havre_console::backup::{
    BackupRequest, BackupTask, WorkerReport,
    points::{BEFORE_RESTORE, BEFORE_UNDO, RestorePoint, shown_time},
    recovery::{PROMISE, RestoreNote},
    restic::Restic,
};
use havre_core::{
    effect::ModuleCommand,
    generation::CopyState,
    restoration::{
        PairView, RestoreAction, RestoreEnd, RestoreSequence, RestoreSide, RestoreStart,
    },
    status::{ModuleStatus, WaitReason},
};
use havre_linux::storage::volume::backup::{BackedUpData, RestoreSource};
use havre_runtime::{
    api::client::AdminClient,
    events::time::now_ms,
    terminal::bytes,
    volume::{frozen::restoring, quarantine::QuarantineConsent},
};
use rustix::process::{Signal, kill_current_process_group};

use super::{
    unpacking::{count_entries, unpack},
    work::{LockedModule, progress, report, step},
};
use crate::block_on;

const POLL: Duration = Duration::from_millis(100);
/// How often a point is unpacked if another program keeps deleting the unpacked files.
const UNPACKINGS_MAX: u32 = 3;
const INCOMPLETE: &str = "the data to restore are incomplete";
const CANNOT_SAVE: &str = "the present data cannot be saved; --no-save restores without that";

pub(super) struct ModuleRestore<'a> {
    pub(super) module: &'a LockedModule,
    pub(super) restic: Option<&'a Restic<'a>>,
    /// The point, or `None` for the frozen copy.
    pub(super) point: Option<&'a RestorePoint>,
    pub(super) saves_first: bool,
    /// The directories that the frozen copy lacks.
    pub(super) skipped: &'a [PathBuf],
}

/// The connection on which the daemon confirms that it has stored a note.
struct NoteKeeper(mpsc::Receiver<()>);

struct RunningRestore<'a> {
    restore: &'a ModuleRestore<'a>,
    start: RestoreStart,
    data: BackedUpData<'a>,
    /// The prepared data, until they replace the live data.
    source: Option<RestoreSource>,
    keeper: NoteKeeper,
    peer_name: String,
    /// Keeps the module from starting on this node, from the saving to the end of the replacement.
    lock: Option<File>,
    /// Whether a point holds the other node's former data.
    is_peer_saved: bool,
    has_changed_files: bool,
    /// Why the last command was refused, or why the other node did not respond.
    refusal: Option<String>,
}

fn trouble(status: &ModuleStatus) -> String {
    let why = status.failed_script.as_ref().map(|script| format!("{script} has failed"));
    let why = why.or(status.problem.clone());
    let why = why.or(status.wait.as_ref().map(|wait| match wait {
        WaitReason::LeaseHeld(_) => "the witness says that the other node is primary".to_owned(),
        wait => wait.to_string(),
    }));
    format!(
        "{} {}: {}",
        status.state,
        status.phase,
        why.unwrap_or_else(|| status.reason.to_string())
    )
}

impl NoteKeeper {
    /// From now on, the job ends with its daemon, because a new daemon starts the module again.
    fn connect() -> Self {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let _ = io::stdin().lines().map_while(Result::ok).try_for_each(|_| sender.send(()));
            kill_current_process_group(Signal::KILL)
        });
        Self(receiver)
    }

    fn store(&self, note: RestoreNote) -> Result<()> {
        report(&WorkerReport::Note(note));
        self.0.recv().context("the daemon has stopped")
    }
}

impl ModuleRestore<'_> {
    /// Returns the data to restore. Refuses what can be refused while the application still runs.
    fn check(&self) -> Result<BackedUpData<'_>> {
        let (module, name) = (self.module, &self.module.name);
        let mut data = module.data(if self.point.is_some() { &[] } else { self.skipped });
        if let Some(point) = self.point {
            if let Some(unknown) =
                point.directories.iter().find(|it| !data.directories.contains(it))
            {
                bail!(
                    "the point holds {}, which {name} no longer replicates: use --only and --into",
                    unknown.display()
                );
            }
            data.directories.retain(|it| point.directories.contains(it));
        }
        let left = module.data(&data.directories);
        ensure!(
            left.resumption()?.is_none(),
            "an interrupted restore has changed a directory that this restore lacks: \
             choose a point that has all directories, or start the module on the other node"
        );
        for left in left.directories {
            step(format!("{} is not backed up, so it stays as it is.", left.display()));
        }
        step(format!("The restore runs on {}.", module.membership.name()));
        if self.point.is_none() {
            let time = shown_time(data.frozen_time()?);
            step(format!("The frozen copy was completed at {time} UTC."));
            data.check_frozen_copy().context(INCOMPLETE)?;
        }
        if let Some(restic) = self.restic {
            let locks = module.locks_of(restic.repository)?;
            if self.saves_first {
                locks.ensure_writable().context(CANNOT_SAVE)?;
            }
        }
        Ok(data)
    }

    /// Returns the name of the point that holds the present data.
    fn saved_name(&self) -> &'static str {
        match self.point.and_then(|it| it.name.as_deref()) {
            Some(BEFORE_RESTORE) => BEFORE_UNDO,
            _ => BEFORE_RESTORE,
        }
    }

    /// Saves the present data, if they are consistent. Returns whether they were saved.
    fn save(&self, data: &BackedUpData<'_>, status: &ModuleStatus) -> Result<bool> {
        let module = self.module;
        if self.point.is_none() {
            data.frozen_time()?;
        }
        let is_whole = !matches!(status.lineage.copy, CopyState::Blank | CopyState::Inconsistent)
            && data.resumption()?.is_none();
        let saver = self.restic.filter(|_| self.saves_first && is_whole);
        if let Some(restic) = saver {
            let point = module.new_point(restic, data, (now_ms(), Some(self.saved_name())), status);
            let saved = data.with_stopped_data(|| module.store_data(restic, point));
            let saved = saved.and_then(|point| module.store_description(restic, &point));
            saved.context(CANNOT_SAVE)?;
        } else if self.saves_first {
            step("This node has no consistent data that could be saved first.".to_owned());
        }
        Ok(saver.is_some())
    }

    /// Unpacks the point, if there is one. Returns the data to restore, which are whole.
    fn source(&self, data: &BackedUpData<'_>) -> Result<RestoreSource> {
        let Some((restic, point)) = self.restic.zip(self.point) else {
            data.check_source(&RestoreSource::FrozenCopy).context(INCOMPLETE)?;
            return Ok(RestoreSource::FrozenCopy);
        };
        let (id, time, mut attempts) = (point.short_id(), point.time(), 0);
        let source = RestoreSource::Staging(count_entries(restic, point)?);
        loop {
            step(format!("The point {id} of {time} UTC is being unpacked."));
            let folders = data.prepare_staging(point.bytes)?;
            for (directory, staging) in data.directories.iter().zip(folders) {
                unpack(restic, point, directory, &staging)?;
            }
            attempts += 1;
            match data.check_source(&source).context(INCOMPLETE) {
                Err(_) if attempts < UNPACKINGS_MAX => {
                    step("Another program has deleted unpacked files.".to_owned());
                }
                result => return result.map(|()| source),
            }
        }
    }

    pub(super) fn resume(&self) -> Result<()> {
        let Some(start) = self.module.data(&[]).resumption()? else {
            NoteKeeper::connect().store(RestoreNote::Resumption(None))?;
            bail!(
                "nothing is left to resume, because this node has been primary or secondary since"
            );
        };
        step("The interrupted restore is resumed.".to_owned());
        self.run(start)
    }

    pub(super) fn run(&self, start: RestoreStart) -> Result<()> {
        let keeper = NoteKeeper::connect();
        let mut running = RunningRestore {
            restore: self,
            start,
            data: match start {
                RestoreStart::AtRestoredData => self.module.data(&[]),
                RestoreStart::Requested | RestoreStart::AtMixture => self.check()?,
            },
            source: None,
            keeper,
            peer_name: String::new(),
            lock: None,
            is_peer_saved: false,
            has_changed_files: start != RestoreStart::Requested,
            refusal: None,
        };
        let result = running.follow_sequence();
        running.unlock();
        match running.has_changed_files {
            true => result,
            false => result.context("nothing was restored, and the restore has changed no data"),
        }
    }
}

impl RunningRestore<'_> {
    fn client(&self, side: RestoreSide) -> AdminClient {
        let own = self.restore.module.client.clone();
        match side {
            RestoreSide::Own => own,
            RestoreSide::Peer => own.on_node(&self.peer_name),
        }
    }

    fn follow_sequence(&mut self) -> Result<()> {
        let (module, begun) = (self.restore.module, Instant::now());
        let now = || havre_core::time::Instant::ZERO + begun.elapsed();
        let (mut sequence, mut asks_peer) = (RestoreSequence::new(now(), self.start), true);
        loop {
            let own = block_on(async { Ok(module.client.module_status(&module.name).await?) })?;
            let heard = own.peers.first().context("a mirror has two nodes")?;
            self.peer_name.clone_from(&heard.name);
            // A request to a node that is switched off takes long to fail.
            let (client, is_asked) = (self.client(RestoreSide::Peer), asks_peer || heard.alive);
            let peer =
                is_asked.then(|| block_on(async { Ok(client.module_status(&module.name).await?) }));
            let peer =
                peer.and_then(|it| it.map_err(|why| self.refusal = Some(why.to_string())).ok());
            asks_peer = peer.is_some();
            let pair = PairView { own: &own, peer: peer.as_ref() };
            let mut action = sequence.next(now(), pair);
            while let RestoreAction::Give(side, command) = action {
                let client = self.client(side);
                let given = block_on(async { Ok(client.give(&module.name, command, None).await?) });
                self.refusal = given.err().map(|error| error.to_string());
                action = RestoreAction::Wait;
                if self.refusal.is_some() {
                    thread::sleep(POLL * 2);
                    break;
                }
                sequence.accepted(now());
                // The secondary must get its `stop` before it can take over.
                if command == ModuleCommand::Stop {
                    action = sequence.next(now(), pair);
                }
            }
            match action {
                RestoreAction::End(end) => return self.end(end, pair),
                action => self.carry_out(action, pair)?,
            }
        }
    }

    fn carry_out(&mut self, action: RestoreAction, pair: PairView<'_>) -> Result<()> {
        let (module, name) = (self.restore.module, &self.restore.module.name);
        let node = |side| match side {
            RestoreSide::Own => module.membership.name().to_owned(),
            RestoreSide::Peer => self.peer_name.clone(),
        };
        match action {
            RestoreAction::NoteRestart(side) => {
                self.keeper.store(RestoreNote::Restart(node(side)))?;
                progress(format!("{name} is being stopped."));
            }
            RestoreAction::ForgetRestart(side) => {
                self.keeper.store(RestoreNote::NoRestart(node(side)))?;
            }
            RestoreAction::Prepare { is_peer_equal } => {
                if pair.peer.is_none() {
                    step(format!(
                        "{} is not responding, so it is left out. It quarantines its files when \
                         it follows the restored data.",
                        self.peer_name
                    ));
                }
                self.lock = Some(restoring::lock(&module.notes)?);
                step(format!("{name} is stopped."));
                let is_needed = self.start == RestoreStart::Requested
                    || self.data.resumption()? == Some(RestoreStart::AtMixture);
                ensure!(is_needed, "the other node has begun to replace the mixture");
                self.is_peer_saved = self.restore.save(&self.data, pair.own)? && is_peer_equal;
                self.source = Some(self.restore.source(&self.data)?);
            }
            RestoreAction::Replace => self.replace()?,
            RestoreAction::Serves => {
                self.keeper.store(RestoreNote::Resumption(None))?;
                step(format!("{name} runs on the restored data."));
            }
            RestoreAction::Resynchronise => self.let_resync_continue(),
            _ => thread::sleep(POLL),
        }
        Ok(())
    }

    fn replace(&mut self) -> Result<()> {
        let ModuleRestore { module, restic, point, .. } = *self.restore;
        let source = self.source.take().expect("the sequence prepares before it replaces");
        let repository = restic.map(|it| it.repository.name.clone());
        let request =
            BackupRequest { repository, task: BackupTask::Resume { point: point.cloned() } };
        self.keeper.store(RestoreNote::Resumption(Some(Box::new(request))))?;
        restoring::note_unfinished(&module.notes)?;
        self.has_changed_files = true;
        step("The files are being replaced.".to_owned());
        let (mut written, mut shown_at) = (0, Instant::now());
        let restored = self.data.restore(&source, &mut |more| {
            written += more;
            if shown_at.elapsed() > POLL {
                shown_at = Instant::now();
                progress(format!("{} have been replaced.", bytes(written)));
            }
            Ok(())
        });
        restored.map_err(|error| anyhow!("the restore is unfinished: {error:#}. {PROMISE}"))?;
        self.unlock();
        Ok(())
    }

    fn unlock(&mut self) {
        // The next data path removes what cannot be removed now.
        drop(self.lock.take().map(|lock| (self.data.remove_staging(), lock)));
    }

    /// If the other node's former data are saved, they need not also fit into its quarantine.
    fn let_resync_continue(&self) {
        let (peer, name) = (self.client(RestoreSide::Peer), &self.restore.module.name);
        // The resync may have continued meanwhile, and the sequence notices any other failure.
        drop(block_on(async {
            let Some(question) = peer.quarantine(name).await?.question else { return Ok(()) };
            let consent = match question.lacks_room() {
                false => QuarantineConsent::Quarantine,
                true if self.is_peer_saved => QuarantineConsent::Discard,
                true => return Ok(()),
            };
            Ok(peer.confirm_resync(name, consent).await?)
        }));
        progress("The restore is waiting for the other node's resync.".to_owned());
        thread::sleep(POLL * 3);
    }

    fn end(&self, end: RestoreEnd, pair: PairView<'_>) -> Result<()> {
        let (name, peer) = (&self.restore.module.name, &self.peer_name);
        let saved = self.restore.saved_name();
        let why = |status| self.refusal.clone().unwrap_or_else(|| trouble(status));
        match end {
            RestoreEnd::Protected => step("Both nodes have the restored data.".to_owned()),
            // The restore has taken effect, so it must not be repeated because of the other node.
            RestoreEnd::Unprotected => step(format!(
                "{name} is NOT PROTECTED, because {peer} does not follow ({}). Remove the cause, \
                 and make sure that the module is started on {peer}.",
                pair.peer.map_or_else(|| "it is not responding".to_owned(), trouble)
            )),
            RestoreEnd::PeerCannotBeStopped => bail!(
                "{peer} cannot be stopped: {}. If it has just failed, repeat the restore when \
                 this node has noticed that",
                why(pair.own)
            ),
            RestoreEnd::RunsElsewhere => bail!(
                "{peer} is not responding, but the witness says that it runs {name}: repair the \
                 network, or give the command there"
            ),
            RestoreEnd::PeerDiverged => bail!(
                "{peer} has data that this node lacks, after a forced primary or a split brain: \
                 start {name} there, so that it quarantines them, and repeat the restore"
            ),
            RestoreEnd::DoesNotStop => bail!("{name} does not stop: {}", why(pair.own)),
            RestoreEnd::StartedMeanwhile => bail!("the module was started again meanwhile"),
            RestoreEnd::Superseded => bail!(
                "the restore is given up, because {peer} has run {name} since the interruption"
            ),
            RestoreEnd::NeedsChoice => bail!(
                "the restore is not resumed, because {peer} has data of its own, and may have run \
                 {name} since this node was forced: repeat `havre backup restore` here, or run \
                 `havre prim --force -m {name}` on {peer} to keep that node's data"
            ),
            RestoreEnd::Suspended => {
                bail!("the restore is not resumed now, because {name} was stopped or has started")
            }
            RestoreEnd::ApplicationFails => bail!(
                "the data were restored, but the application does not start ({}): read `havre log \
                 -m {name}`, and repair the cause or restore another point",
                trouble(pair.own)
            ),
            RestoreEnd::NoEffect => bail!(
                "the restore has had NO EFFECT so far, because this node has not become primary \
                 ({}). If {peer} has run {name} meanwhile, its data stay and replace this node's, \
                 whose former data are in the point {saved} if they were saved: repeat \
                 the restore when both nodes are connected. Otherwise remove the cause, and start \
                 the module",
                trouble(pair.own)
            ),
        }
        Ok(())
    }
}
