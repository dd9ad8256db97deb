//! The process that performs one job for the daemon, and `havre backup run`.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_console::backup::{
    BackupJob, BackupPlan, BackupRepository, BackupTask, WorkerReport,
    points::{POINT_TAG, PointListing, RAW_NAMES, RestorePoint},
    restic::{Restic, pattern_of},
};
use havre_core::{config::module::RfsConfig, restoration::RestoreStart, status::ModuleStatus};
use havre_linux::{
    process::priority,
    storage::volume::backup::{
        BackedUpData,
        raw_names::{self, RawEntry},
    },
};
use havre_runtime::{
    api::client::AdminClient,
    events::time::now_ms,
    network::cluster::ClusterMembership,
    packages::ModuleFolders,
    system::store::{create_private_dir, open_private, write_private},
    terminal::bytes,
    volume::{block::BlockSettings, frozen::restoring},
};

use super::{
    STALL_LIMIT, archive, freezing::freeze, locks::LiveLocks, restore::ModuleRestore, summaries,
    unpacking,
};
use crate::{DaemonTarget, FAILURE, ModuleArg, block_on, meant, with_client};

/// How long a transfer may make no progress. restic itself retries for several minutes.
const TRANSFER_STALL_LIMIT: Duration = Duration::from_mins(15);

/// A module on this node, which no other backup or restore uses while this value exists.
pub(super) struct LockedModule {
    pub(super) name: String,
    pub(super) client: AdminClient,
    pub(super) rfs: RfsConfig,
    /// The module's folder in the state directory.
    pub(super) notes: PathBuf,
    state_dir: PathBuf,
    pub(super) membership: ClusterMembership,
    lock: File,
}

/// Reports to the daemon. The job continues if the daemon has gone.
pub(super) fn report(report: &WorkerReport) {
    let _ = serde_json::to_string(report).map(|line| writeln!(io::stdout(), "{line}"));
}

pub(super) fn step(text: String) {
    report(&WorkerReport::Step(text));
}

pub(super) fn progress(text: String) {
    report(&WorkerReport::Progress(text));
}

pub(super) fn transfer<'a>(repository: &'a BackupRepository, state_dir: &Path) -> Restic<'a> {
    Restic { progress: &progress, ..Restic::new(repository, state_dir, TRANSFER_STALL_LIMIT) }
}

/// Runs `havre backup work`.
pub(super) fn perform(here: &DaemonTarget) -> Result<ExitCode> {
    priority::reset_after_fork()?;
    let job: BackupJob = serde_json::from_str(&io::stdin().lines().next().context("no job")??)?;
    let Err(error) = perform_job(&here.state_dir, &job) else { return Ok(ExitCode::SUCCESS) };
    report(&WorkerReport::Failed(format!("{error:#}")));
    Ok(ExitCode::from(FAILURE))
}

fn perform_job(state_dir: &Path, job: &BackupJob) -> Result<()> {
    let repository = || {
        let missing =
            "no repository is chosen: see `havre backup repository add --help`, or name one";
        job.repository.as_ref().context(missing)
    };
    let module = || LockedModule::open(state_dir, &job.module, Some(&job.caller));
    let skipped = job.plan.as_ref().map_or(&[][..], |plan| &plan.skipped);
    match &job.task {
        BackupTask::Point { .. } | BackupTask::Proof => {
            let (module, repository) = (module()?, repository()?);
            // The application comes first. A failure only leaves the usual priority.
            let _ = rustix::process::nice(10);
            module.make_point(repository, skipped, &job.task)?;
            let plan = job.plan.as_ref().filter(|plan| plan.repository == repository.name);
            plan.filter(|_| !repository.append_only).map_or(Ok(()), |plan| {
                let removed = module.remove_expired(repository, plan);
                removed.context("the point was stored, but old points cannot be removed")
            })
        }
        BackupTask::Restore { point, .. } | BackupTask::Resume { point } => {
            let saves_first = matches!(job.task, BackupTask::Restore { saves_first: true, .. });
            let is_needed = point.is_some() || saves_first;
            let restic = is_needed.then(repository).transpose()?.map(|it| transfer(it, state_dir));
            let restore = ModuleRestore {
                module: &module()?,
                restic: restic.as_ref(),
                point: point.as_ref(),
                saves_first,
                skipped,
            };
            match job.task {
                BackupTask::Resume { .. } => restore.resume(),
                _ => restore.run(RestoreStart::Requested),
            }
        }
        BackupTask::Extract { point, path, into } => {
            unpacking::extract(&transfer(repository()?, state_dir), point, path, into)
        }
    }
}

/// Runs `havre backup run`.
pub(super) fn run_program(
    here: &DaemonTarget,
    module: &ModuleArg,
    words: &[OsString],
) -> Result<ExitCode> {
    let (name, plan) = with_client(here, async |client| {
        let name = meant(&client, module).await?;
        let plan = summaries(&client).await?.remove(&name).and_then(|summary| summary.plan);
        Ok((name, plan))
    })?;
    let module = LockedModule::open(&here.state_dir, &name, None)?;
    let skipped = plan.map(|plan| plan.skipped).unwrap_or_default();
    for path in &skipped {
        crate::complain(&format!(
            "{} is not frozen, because the schedule skips it",
            path.display()
        ));
    }
    let (moment, _) = block_on(freeze(&module.client, &name, &skipped, &drop))?;
    let working_directory = std::env::current_dir()?;
    // The program inherits the lock, so no refresh can begin even if this process is killed.
    rustix::io::fcntl_setfd(&module.lock, rustix::io::FdFlags::empty())?;
    let status = module.data(&skipped).with_frozen_copy(moment.token, || {
        crate::linux::run_users_program(words, &working_directory)
    });
    // The program may have left a child behind.
    module.lock.unlock()?;
    status
}

impl LockedModule {
    /// `job_of` is the caller who has asked the daemon for a job. `havre backup run` has none.
    fn open(state_dir: &Path, name: &str, job_of: Option<&str>) -> Result<Self> {
        let (state_dir, membership) =
            (std::path::absolute(state_dir)?, ClusterMembership::load(state_dir)?);
        let installed = ModuleFolders::of(&state_dir).active_named(name, membership.config());
        let installed =
            installed.with_context(|| format!("{name} is not configured on this node"))?;
        let rfs = installed.config.rfs.with_context(|| format!("{name} replicates no data"))?;
        let notes = BlockSettings::notes_of(&state_dir, name);
        create_private_dir(&notes)?;
        let path = notes.join("backup.lock");
        let lock = open_private(&path)?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            // The daemon runs one job at a time, so a job finds this lock only if it was left.
            if job_of.is_some() && restoring::check_not_running(&notes).is_err() {
                bail!(restoring::LINGERING_TEXT);
            }
            bail!(
                "another backup or restore of {name} is running on this node: wait until it ends. \
                 It may be a program of `havre backup run`; `fuser -v {}` lists its processes",
                path.display()
            );
        }
        let client = AdminClient::of(&state_dir).on_behalf(job_of.unwrap_or("root"));
        Ok(Self { name: name.to_owned(), client, rfs, notes, state_dir, membership, lock })
    }

    pub(super) fn data(&self, skipped: &[PathBuf]) -> BackedUpData<'_> {
        let all = self.rfs.directories.iter().map(|config| config.dir.clone());
        BackedUpData {
            rfs: &self.rfs,
            directories: all.filter(|it| !skipped.contains(it)).collect(),
        }
    }

    fn cluster(&self) -> String {
        format!("{:016x}", self.membership.cluster().0)
    }

    /// Returns the repository's locks. It also shows early that the repository responds.
    pub(super) fn locks_of(&self, repository: &BackupRepository) -> Result<LiveLocks> {
        LiveLocks::read(&Restic::new(repository, &self.state_dir, STALL_LIMIT))
    }

    fn make_point(
        &self,
        repository: &BackupRepository,
        skipped: &[PathBuf],
        task: &BackupTask,
    ) -> Result<()> {
        self.locks_of(repository)?.ensure_writable()?;
        let (moment, status) = block_on(freeze(&self.client, &self.name, skipped, &progress))?;
        step(format!(
            "{} has frozen the data: {} were copied, and writes waited for {} ms.",
            self.membership.name(),
            bytes(moment.copied_bytes),
            moment.held_ms
        ));
        let (restic, data) = (transfer(repository, &self.state_dir), self.data(skipped));
        let name = if let BackupTask::Point { name } = task { name.as_deref() } else { None };
        let point = self.new_point(&restic, &data, (moment.time_ms, name), &status);
        let stored = data.with_frozen_copy(moment.token, || self.store_data(&restic, point))?;
        self.store_description(&restic, &stored)?;
        let (point, _) = stored;
        report(&WorkerReport::Stored(point.clone()));
        if matches!(task, BackupTask::Proof) {
            let uncached = Restic { cache: None, ..restic };
            let files =
                data.with_frozen_copy(moment.token, || archive::compare(&uncached, &point))?;
            step(format!("The point was read back, and all {files} files are equal."));
        }
        Ok(())
    }

    /// Describes a point that is not stored yet.
    pub(super) fn new_point(
        &self,
        restic: &Restic<'_>,
        data: &BackedUpData<'_>,
        (time_ms, name): (u64, Option<&str>),
        status: &ModuleStatus,
    ) -> RestorePoint {
        RestorePoint {
            id: String::new(),
            repository: restic.repository.name.clone(),
            time_ms,
            name: name.map(str::to_owned),
            node: self.membership.name().to_owned(),
            generation: status.lineage.current.map(|it| it.to_string()).unwrap_or_default(),
            bytes: 0,
            directories: data.directories.clone(),
            raw_names: None,
        }
    }

    /// Runs `restic backup`, and returns its summary.
    fn store(
        &self,
        restic: &Restic<'_>,
        point: &RestorePoint,
        (directory, tags): (&Path, &str),
        more: &[OsString],
    ) -> Result<serde_json::Value> {
        let (name, cluster, time) = (&self.name, self.cluster(), point.time());
        let tags = format!("{tags},module={name},cluster={cluster},time={}", point.time_ms);
        let words =
            ["backup", "--json", "--quiet", "--host", &point.node, "--time", &time, "--tag", &tags];
        let words = words.into_iter().map(OsStr::new).chain(more.iter().map(AsRef::as_ref));
        let output = restic.run_in(directory, &Vec::from_iter(words))?;
        let lines = output.rsplit(|byte| *byte == b'\n');
        let mut lines =
            lines.filter_map(|line| serde_json::from_slice::<serde_json::Value>(line).ok());
        lines.find(|it| it["snapshot_id"].is_string()).context("restic has not named its snapshot")
    }

    pub(super) fn store_data(
        &self,
        restic: &Restic<'_>,
        point: RestorePoint,
    ) -> Result<(RestorePoint, Vec<RawEntry>)> {
        let mut words = Vec::new();
        for directory in &point.directories {
            let inside = pattern_of(&PathBuf::from_iter(directory.components()));
            let excluded = match self.data(&[]).top() {
                "" => vec![format!("{inside}/.havre")],
                // The folder of an image also holds the quarantined images.
                image => vec![format!("{inside}/*"), format!("!{inside}/{image}")],
            };
            words.extend(excluded.iter().map(|it| OsString::from(format!("--exclude={it}"))));
            // restic would store a symbolic link itself, instead of the directory behind it.
            let is_link = directory.symlink_metadata().is_ok_and(|it| it.is_symlink());
            ensure!(!is_link, "{} is a symbolic link: replicate its target", directory.display());
            words.push(directory.into());
        }
        let summary = self.store(restic, &point, (Path::new("/"), "havre-data"), &words)?;
        let id = summary["snapshot_id"].as_str().unwrap_or_default().to_owned();
        let bytes = summary["total_bytes_processed"].as_u64().unwrap_or(0);
        let raw = raw_names::find(&point.directories)?;
        Ok((RestorePoint { id, bytes, ..point }, raw))
    }

    /// Stores the module's package and `cluster.xml`. Only this makes the data a restore point.
    pub(super) fn store_description(
        &self,
        restic: &Restic<'_>,
        (point, raw): &(RestorePoint, Vec<RawEntry>),
    ) -> Result<()> {
        let folder = self.notes.join("description");
        let packed = ModuleFolders::of(&self.state_dir).pack_active(&self.name)?;
        let mut files = vec![
            (format!("{}.safe", self.name), packed.context("the module was removed")?.1.to_zip()?),
            ("cluster.xml".to_owned(), self.membership.bundle().cluster_xml.clone().into_bytes()),
        ];
        let RestorePoint { id, generation, bytes: size, .. } = point;
        let mut tags = format!("{POINT_TAG},data={id},generation={generation},bytes={size}");
        tags.extend(point.name.iter().map(|name| format!(",name={name}")));
        if !raw.is_empty() {
            files.push((RAW_NAMES.to_owned(), serde_json::to_vec(raw)?));
            tags += &format!(",{RAW_NAMES}");
        }
        create_private_dir(&folder)?;
        files.iter().try_for_each(|(name, content)| write_private(&folder.join(name), content))?;
        let names = ["--".to_owned()].into_iter().chain(files.into_iter().map(|(name, _)| name));
        let stored =
            self.store(restic, point, (&folder, &tags), &Vec::from_iter(names.map(Into::into)));
        fs::remove_dir_all(&folder)?;
        stored?;
        let (id, time, size) = (point.short_id(), point.time(), bytes(*size));
        step(format!("The restore point {id} of {time} UTC is in {} ({size}).", point.repository));
        Ok(())
    }

    fn remove_expired(&self, repository: &BackupRepository, plan: &BackupPlan) -> Result<()> {
        let restic = transfer(repository, &self.state_dir);
        let listing = PointListing::read(&restic, &self.name)?;
        let expired = listing.expired(&self.cluster(), plan, now_ms());
        if expired.is_empty() {
            return Ok(());
        }
        if self.locks_of(repository)?.is_empty() {
            restic.run(&[&["forget", "--prune", "--"], &expired[..]].concat())?;
            step("The expired restore points were removed.".to_owned());
        } else {
            step("The repository is in use, so expired points are removed later.".to_owned());
        }
        Ok(())
    }
}
