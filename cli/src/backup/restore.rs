//! The steps of a restore. The live data change only after the whole point has been unpacked beside
//! them. If an earlier step fails, the module is started again as it was.

use std::{
    ffi::OsStr,
    path::{Component, Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_console::backup::{
    BackupJobStatus, WorkerReport, api,
    points::{BEFORE_RESTORE, RAW_NAMES, RestorePoint, shown_time},
    restic::{Restic, pattern_of},
};
use havre_core::{
    effect::ModuleCommand,
    generation::CopyState,
    status::{ModuleStatus, Phase, State, WaitReason},
};
use havre_linux::storage::volume::backup::{BackedUpData, RestoreSource, raw_names, staging_of};
use havre_runtime::{
    api::{client::AdminClient, sequence},
    events::time::now_ms,
    system::store::create_private_dir,
    terminal::bytes,
    volume::{frozen::restoring, quarantine::QuarantineConsent},
};
use tokio::time::sleep;

use super::work::{LockedModule, deliver, progress, report, step};
use crate::block_on;

const POLL: Duration = Duration::from_millis(100);
/// How long a stop or a start may take.
const STEP_LIMIT: Duration = Duration::from_mins(15);
/// How long a command may be refused, or may have no visible effect.
const REACTION: Duration = Duration::from_secs(15);
const CANNOT_SAVE: &str = "the present data cannot be saved; --no-save restores without that";

pub(super) struct ModuleRestore<'a> {
    pub(super) module: &'a LockedModule,
    pub(super) restic: Option<&'a Restic<'a>>,
    /// The point, or `None` for the frozen copy.
    pub(super) point: Option<&'a RestorePoint>,
    pub(super) saves_first: bool,
}

fn is_stopped(status: &ModuleStatus) -> bool {
    status.state == State::Stop && status.phase != Phase::Transient
}

/// Returns whether the other node runs the application, according to itself or to the witness.
fn runs_elsewhere(status: &ModuleStatus) -> bool {
    let mut states = status.peers.iter().filter(|peer| peer.alive).filter_map(|peer| peer.state);
    matches!(status.wait, Some(WaitReason::LeaseHeld(_)))
        || states.any(|(state, _)| matches!(state, State::Prim | State::Alone))
}

fn trouble(status: &ModuleStatus) -> String {
    let why = status.failed_script.clone().or(status.problem.clone());
    let why = why.or(status.wait.as_ref().map(ToString::to_string));
    format!(
        "{} {}: {}",
        status.state,
        status.phase,
        why.unwrap_or_else(|| status.reason.to_string())
    )
}

fn unpack(restic: &Restic<'_>, point: &RestorePoint, path: &Path, into: &Path) -> Result<()> {
    // restic has had this option since version 0.15.
    let help = restic.run(&["restore", "--help"])?;
    let sparse = String::from_utf8_lossy(&help).contains("--sparse").then_some("--sparse");
    let include = format!("--include={}", pattern_of(path));
    let words = ["restore", "--no-lock", &include].into_iter().chain(sparse).map(OsStr::new);
    let rest = ["--target".as_ref(), into.as_os_str(), "--".as_ref(), point.id.as_ref()];
    restic.run_in(Path::new("/"), &Vec::from_iter(words.chain(rest)))?;
    let Some(description) = &point.raw_names else { return Ok(()) };
    let raw = restic.run(&["dump", "--no-lock", "--", description, &format!("/{RAW_NAMES}")])?;
    Ok(raw_names::repair(into, &serde_json::from_slice::<Vec<_>>(&raw)?)?)
}

/// Unpacks one file or folder. A relative path begins in the point's only directory.
pub(super) fn extract(
    restic: &Restic<'_>,
    point: &RestorePoint,
    path: &Path,
    into: &Path,
) -> Result<()> {
    let path = match &point.directories[..] {
        [only] => only.join(path),
        _ => path.to_owned(),
    };
    let path = PathBuf::from_iter(path.components());
    ensure!(
        point.directories.iter().any(|it| path.starts_with(it))
            && path.components().all(|it| it != Component::ParentDir),
        "{} is not inside the point's directories: give its whole path",
        path.display()
    );
    let is_empty = into.read_dir().map_or(true, |mut entries| entries.next().is_none());
    ensure!(into.is_absolute() && is_empty, "{} must be a new or empty folder", into.display());
    create_private_dir(into).with_context(|| into.display().to_string())?;
    unpack(restic, point, &path, into)?;
    let unpacked = into.join(path.strip_prefix("/")?);
    ensure!(unpacked.symlink_metadata().is_ok(), "the point does not contain {}", path.display());
    step(format!("The version of {} UTC is now at {}.", point.time(), unpacked.display()));
    Ok(())
}

impl ModuleRestore<'_> {
    /// Returns the data to restore. Refuses what can be refused while the application still runs.
    fn check(&self, skipped: &[PathBuf]) -> Result<BackedUpData<'_>> {
        let (module, name) = (self.module, &self.module.name);
        let mut data = module.data(if self.point.is_some() { &[] } else { skipped });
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
            !left.is_mixture(),
            "an interrupted restore has left a mixture in a directory that this restore lacks: \
             choose a point that has all directories, or start the module on the other node"
        );
        for left in left.directories {
            step(format!("{} is not backed up, so it stays as it is.", left.display()));
        }
        if self.point.is_none() {
            let time = shown_time(data.frozen_time()?);
            step(format!("The frozen copy was completed at {time} UTC."));
        }
        if let Some(restic) = self.restic {
            let locks = module.locks_of(restic.repository)?;
            if self.saves_first {
                locks.ensure_writable().context(CANNOT_SAVE)?;
            }
        }
        Ok(data)
    }

    pub(super) fn run(&self, skipped: &[PathBuf]) -> Result<()> {
        let (module, name, data) = (self.module, &self.module.name, self.check(skipped)?);
        let nodes = block_on(self.nodes())?;
        let names = nodes[0].1.peers.iter().map(|peer| peer.name.as_str());
        let names = [module.membership.name()].into_iter().chain(names).zip(&nodes);
        let running = names.filter(|(_, (_, status))| !is_stopped(status));
        block_on(self.announce_stop(running.map(|(name, _)| name.to_owned()).collect()))?;
        let mut lock = None;
        let prepared = block_on(self.stop(&nodes)).and_then(|()| {
            lock = Some(restoring::lock(&module.notes)?);
            let status = block_on(self.ensure_stopped())?;
            let is_saved = self.prepare(&data, &status)?;
            block_on(self.ensure_stopped())?;
            // A new daemon would start the module while the files are being replaced.
            deliver(&WorkerReport::Stopped(Vec::new()))?;
            restoring::note_unfinished(&module.notes)?;
            Ok(is_saved)
        });
        let is_saved = match prepared {
            Ok(is_saved) => is_saved,
            Err(error) => {
                drop((lock.as_ref().map(|_| data.remove_staging()), lock));
                block_on(self.start_as_before(&nodes))?;
                return Err(error.context("nothing was restored, and the data are as they were"));
            }
        };
        step("The files are being replaced.".to_owned());
        let source = self.point.map_or(RestoreSource::FrozenCopy, |_| RestoreSource::Staging);
        let (mut written, mut shown_at) = (0, Instant::now());
        let restored = data.restore(source, &mut |more| {
            written += more;
            if shown_at.elapsed() > POLL {
                shown_at = Instant::now();
                progress(format!("{} have been replaced.", bytes(written)));
            }
            Ok(())
        });
        restored.iter().for_each(|()| restoring::forget_unfinished(&module.notes));
        drop((data.remove_staging(), lock));
        restored.context(
            "the restore is unfinished, and the module is stopped. Remove the cause and repeat the \
             command, or start the module on the other node, which has the former data",
        )?;
        block_on(self.serve())?;
        // The restore has taken effect, so it must not be repeated because of the other node.
        if let Err(error) = block_on(self.resynchronise(&nodes, is_saved)) {
            step(format!(
                "{name} is NOT PROTECTED, because {error:#}. Remove the cause, and run `havre \
                 second -m {name}` on the other node."
            ));
        }
        Ok(())
    }

    /// Returns this node, and then the other node if it is alive.
    async fn nodes(&self) -> Result<Vec<(AdminClient, ModuleStatus)>> {
        let (own, name) = (&self.module.client, &self.module.name);
        let status = own.module_status(name).await?;
        let mut nodes = vec![(own.clone(), status.clone())];
        for peer in &status.peers {
            let client = own.clone().on_node(&peer.name);
            match client.module_status(name).await {
                Ok(status) => nodes.push((client, status)),
                Err(error) if peer.alive => bail!("{} cannot be stopped: {error}", peer.name),
                Err(_) if runs_elsewhere(&status) => bail!(
                    "{} is not responding, but the witness says that it runs {name}: repair the \
                     network, or give the command there",
                    peer.name
                ),
                Err(_) => step(format!("{} is not responding, so it is left out.", peer.name)),
            }
        }
        Ok(nodes)
    }

    /// Returns when the daemon has stored and sent the note that these nodes must start again. The
    /// daemon handles reports in order, so it shows the step only after that.
    async fn announce_stop(&self, running: Vec<String>) -> Result<()> {
        let (name, begun) = (&self.module.name, Instant::now());
        let text = format!("{name} is being stopped.");
        deliver(&WorkerReport::Stopped(running))?;
        step(text.clone());
        loop {
            let job: Option<BackupJobStatus> = self.module.client.get(&api::job_path(name)).await?;
            if job.is_some_and(|job| job.steps.contains(&text)) {
                return Ok(());
            }
            ensure!(begun.elapsed() < REACTION * 4, "the daemon cannot record the restore");
            sleep(POLL).await;
        }
    }

    async fn stop(&self, nodes: &[(AdminClient, ModuleStatus)]) -> Result<()> {
        let (name, begun) = (&self.module.name, Instant::now());
        let running = nodes.iter().filter(|(_, status)| !is_stopped(status)).collect();
        for (client, _) in sequence::sorted(ModuleCommand::Stop, running, |(_, status)| status) {
            client.give(name, ModuleCommand::Stop, None).await?;
        }
        for (client, _) in nodes {
            while !is_stopped(&client.module_status(name).await?) {
                ensure!(begun.elapsed() < STEP_LIMIT, "{name} does not stop");
                sleep(POLL).await;
            }
        }
        // This node hears of the other node's stop only with the next heartbeat.
        let stopped = Instant::now();
        while self.ensure_stopped().await.is_err() && stopped.elapsed() < REACTION {
            sleep(POLL).await;
        }
        step(format!("{name} is stopped."));
        Ok(())
    }

    /// Returns this node's status.
    async fn ensure_stopped(&self) -> Result<ModuleStatus> {
        let status = self.module.client.module_status(&self.module.name).await?;
        let is_started = !is_stopped(&status) || runs_elsewhere(&status);
        ensure!(!is_started, "the module was started again meanwhile");
        Ok(status)
    }

    /// Saves the present data and unpacks the point. Returns whether the latest data were saved.
    fn prepare(&self, data: &BackedUpData<'_>, status: &ModuleStatus) -> Result<bool> {
        let module = self.module;
        if self.point.is_none() {
            data.frozen_time()?;
        }
        let is_whole = !matches!(status.lineage.copy, CopyState::Blank | CopyState::Inconsistent)
            && !data.is_mixture();
        let saver = self.restic.filter(|_| self.saves_first && is_whole);
        if let Some(restic) = saver {
            let point = module.new_point(restic, data, (now_ms(), Some(BEFORE_RESTORE)), status);
            let saved = module.store_data(restic, point);
            let saved = saved.and_then(|point| module.store_description(restic, &point));
            saved.context(CANNOT_SAVE)?;
        } else if self.saves_first {
            step("This node has no consistent data that could be saved first.".to_owned());
        }
        if let Some((restic, point)) = self.restic.zip(self.point) {
            step(format!(
                "The point {} of {} UTC is being unpacked.",
                point.short_id(),
                point.time()
            ));
            data.prepare_staging(point.bytes)?;
            data.directories
                .iter()
                .try_for_each(|it| unpack(restic, point, it, &staging_of(it)))?;
        }
        Ok(saver.is_some() && status.up_to_date)
    }

    /// If a node cannot be started now, its daemon does that after the job has ended.
    async fn start_as_before(&self, nodes: &[(AdminClient, ModuleStatus)]) -> Result<()> {
        let mut is_started = true;
        for (client, _) in nodes.iter().filter(|(_, before)| !is_stopped(before)) {
            is_started &= client.give(&self.module.name, ModuleCommand::Start, None).await.is_ok();
        }
        if is_started {
            report(&WorkerReport::Stopped(Vec::new()));
        }
        Ok(())
    }

    /// Gives a command. It is repeated, because a node may not have seen the other's new state yet.
    async fn insist(&self, client: &AdminClient, command: ModuleCommand) -> Result<()> {
        let begun = Instant::now();
        loop {
            match client.give(&self.module.name, command, None).await {
                Err(_) if begun.elapsed() < REACTION => sleep(POLL * 3).await,
                given => return Ok(given?),
            }
        }
    }

    /// Starts the application on the restored data.
    async fn serve(&self) -> Result<()> {
        let (own, name, begun) = (&self.module.client, &self.module.name, Instant::now());
        let given = self.insist(own, ModuleCommand::Prim { full_resync: true, force: true }).await;
        loop {
            let status = own.module_status(name).await?;
            if matches!(status.state, State::Alone | State::Prim) && status.phase == Phase::Ready {
                step(format!("{name} runs on the restored data."));
                return Ok(());
            }
            let why = given.as_ref().map_or_else(ToString::to_string, |()| trouble(&status));
            ensure!(
                status.failed_script.is_none() && begun.elapsed() < STEP_LIMIT,
                "the data were restored, but the application does not start; {why}"
            );
            // The node cancels `prim` if the other node is primary, or may be.
            let is_late = given.is_err() || begun.elapsed() > REACTION;
            let is_stuck = is_stopped(&status)
                || status.problem.is_some() && !status.application
                || status.wait.as_ref().is_some_and(|it| *it != WaitReason::Transition);
            if status.state == State::Second || runs_elsewhere(&status) || is_late && is_stuck {
                if is_stopped(&status) && given.is_err() {
                    self.insist(own, ModuleCommand::Start).await?;
                }
                bail!(
                    "the restore has had NO EFFECT, because this node has not become primary \
                     ({why}). If the other node runs {name}, its data stay: repeat the restore \
                     when both nodes are connected. Otherwise remove the cause, and run `havre \
                     prim --force -m {name}` here"
                );
            }
            sleep(POLL).await;
        }
    }

    async fn resynchronise(
        &self,
        nodes: &[(AdminClient, ModuleStatus)],
        is_saved: bool,
    ) -> Result<()> {
        let name = &self.module.name;
        let (peer, _) = nodes.get(1).context("the other node is not responding")?;
        self.insist(peer, ModuleCommand::Second { full_resync: true }).await?;
        // The saved point holds the former data, so they need not also fit into the quarantine.
        let consent =
            if is_saved { QuarantineConsent::Discard } else { QuarantineConsent::Quarantine };
        let mut moved_at = Instant::now();
        loop {
            let status = peer.module_status(name).await?;
            if matches!(status.state, State::Second | State::Prim) && status.phase == Phase::Ready {
                step("Both nodes have the restored data.".to_owned());
                return Ok(());
            }
            if peer.status().await?.is_resync_paused(name) {
                // The resync may have continued meanwhile.
                drop(peer.confirm_resync(name, consent).await);
            } else if status.phase == Phase::Transient && status.problem.is_none() {
                moved_at = Instant::now();
            }
            let limit = REACTION * 4;
            ensure!(
                moved_at.elapsed() < limit,
                "the other node does not follow; {}",
                trouble(&status)
            );
            progress("The other node is being resynchronised.".to_owned());
            sleep(POLL * 3).await;
        }
    }
}
