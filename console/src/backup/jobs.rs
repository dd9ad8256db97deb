//! Chooses the node for a backup or a restore, runs the job there in a child process, and records
//! its result in the shared settings.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use havre_core::{
    restoration::admission::restoring_node,
    status::{ModuleStatus, Phase, Refusal, RefusalCode, State},
};
use havre_runtime::{
    api::{client::ClientError, routes::Caller},
    events::time::now_ms,
    packages::check_name,
    system::tasks,
};
#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
    time::timeout,
};

use super::{
    BackupPlan, BackupRepository, api,
    page::CachedListing,
    plan,
    points::{BEFORE_RESTORE, BEFORE_UNDO, RestorePoint},
    recovery::{self, RestoreNote},
    repository,
};
use crate::{cluster_status::ClusterStatus, context::Console, exchange};

const ACTIVITY: &str = "backup/activity/";
const RESTORE_FAILURE: &str = "backup/restore-failure/";
/// A reason is cut to this many characters, because the shared settings have a limited size.
const FAILURE_CHARACTERS_MAX: usize = 1_000;
/// A restore that reports nothing for this long is ended, because the application is down. The
/// job's own limits are 15 minutes.
const RESTORE_SILENCE_MAX: Duration = Duration::from_mins(20);

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum BackupTask {
    /// Makes a restore point.
    Point { name: Option<String> },
    /// Makes a restore point, reads it back and compares it with the frozen copy.
    Proof,
    /// Replaces the module's data. Without a point, the node's frozen copy is restored.
    Restore { point: Option<RestorePoint>, saves_first: bool },
    /// Continues a restore that was interrupted after it had begun to replace the files.
    Resume { point: Option<RestorePoint> },
    /// Unpacks one file or folder of a point into a new folder.
    Extract { point: RestorePoint, path: PathBuf, into: PathBuf },
}

impl BackupTask {
    const fn is_restore(&self) -> bool {
        matches!(self, Self::Restore { .. } | Self::Resume { .. })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackupRequest {
    /// The default is the repository of the module's schedule, or else the only repository.
    pub repository: Option<String>,
    pub task: BackupTask,
}

/// The first line that the child process reads from its standard input.
#[derive(Serialize, Deserialize)]
pub struct BackupJob {
    pub module: String,
    pub caller: String,
    pub repository: Option<BackupRepository>,
    pub plan: Option<BackupPlan>,
    pub task: BackupTask,
}

/// One line that the child process prints.
#[derive(Debug, Serialize, Deserialize)]
pub enum WorkerReport {
    Step(String),
    Progress(String),
    Stored(RestorePoint),
    /// The daemon answers with an empty line when it has stored the note.
    Note(RestoreNote),
    Failed(String),
}

/// The current or last job of a module on one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackupJobStatus {
    pub running: bool,
    pub steps: Vec<String>,
    pub progress: Option<String>,
    pub failure: Option<String>,
    /// The child process, which leads its own process group. Cancelling the job removes it.
    #[serde(skip)]
    process: Option<u32>,
    #[serde(skip)]
    ended_ms: u64,
}

/// The current or last job of a module in the whole cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BackupActivity {
    pub(super) node: String,
    pub(super) began_ms: u64,
    pub(super) is_running: bool,
    makes_point: bool,
    #[serde(default)]
    is_restore: bool,
}

/// The failure of a module's last restore.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RestoreFailure {
    /// When the restore first failed. A failed resumption keeps this time.
    pub(crate) time_ms: u64,
    pub(crate) why: String,
}

#[derive(Default)]
pub(crate) struct BackupState {
    jobs: Mutex<BTreeMap<String, BackupJobStatus>>,
    pub(super) listings: tokio::sync::Mutex<BTreeMap<String, CachedListing>>,
}

fn jobs(console: &Console) -> MutexGuard<'_, BTreeMap<String, BackupJobStatus>> {
    console.state::<BackupState>().jobs.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn newest_key(module: &str) -> String {
    format!("backup/newest/{module}")
}

pub(super) fn failure_key(module: &str) -> String {
    format!("backup/failure/{module}")
}

pub(crate) fn restore_failure(console: &Console, module: &str) -> Option<RestoreFailure> {
    console.shared.get(&format!("{RESTORE_FAILURE}{module}"))
}

pub(super) fn activity(console: &Console, module: &str) -> Option<BackupActivity> {
    console.shared.get(&format!("{ACTIVITY}{module}"))
}

/// Returns a number that changes whenever a job of this module begins or ends.
pub(super) fn activity_version(console: &Console, module: &str) -> u64 {
    console.shared.version(&format!("{ACTIVITY}{module}"))
}

/// Returns whether a job has only just ended here. Whoever follows that job must see its result
/// before a scheduled job replaces it.
pub(super) fn has_just_ended(console: &Console, module: &str) -> bool {
    status(console, module).is_some_and(|job| now_ms().abs_diff(job.ended_ms) < 2_000)
}

pub(super) fn status(console: &Console, module: &str) -> Option<BackupJobStatus> {
    jobs(console).get(module).cloned()
}

/// Returns the node on which a job of this module is running.
pub(super) fn running_on(console: &Console, module: &str) -> Option<String> {
    let node = activity(console, module).filter(|it| it.is_running)?.node;
    console.cluster_status().node(&node)?.current().map(|_| node.clone())
}

fn member_with<'a>(
    status: &'a ClusterStatus,
    module: &str,
    is_wanted: &dyn Fn(&ModuleStatus) -> bool,
) -> Option<&'a str> {
    let mut members = status.module(module)?.members.iter().map(String::as_str);
    members.find(|node| status.status(node, module).is_some_and(is_wanted))
}

const fn is_primary(status: &ModuleStatus) -> bool {
    matches!(status.state, State::Prim | State::Alone)
}

/// Returns the node that makes the points: a secondary that is in sync, or else the primary.
pub(super) fn maker<'a>(status: &'a ClusterStatus, module: &str) -> Option<&'a str> {
    member_with(status, module, &|it| (it.state, it.phase) == (State::Second, Phase::Ready))
        .or_else(|| member_with(status, module, &|it| is_primary(it) && it.phase == Phase::Ready))
}

pub(super) fn default_repository(console: &Console, module: &str) -> Option<String> {
    let mut all = repository::all(console);
    let only = (all.len() == 1).then(|| all.pop_first()).flatten().map(|(name, _)| name);
    plan::of(console, module).map(|plan| plan.repository).or(only)
}

/// Returns whether a job was refused only because another job is running.
pub(crate) fn is_busy(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(ClientError::code) == Some(RefusalCode::Unavailable)
}

/// Begins a job on the right node, and returns that node.
pub(crate) async fn begin(
    console: &Console,
    caller: &Caller,
    module: &str,
    request: BackupRequest,
) -> Result<String> {
    let (status, own) = (console.cluster_status(), console.own_name());
    let found = status.module(module);
    let members = &found.with_context(|| format!("there is no module \"{module}\""))?.members;
    let node = match request.task {
        BackupTask::Point { .. } | BackupTask::Proof => {
            maker(&status, module).with_context(|| {
                format!("{module} is not running: start it to make a restore point")
            })?
        }
        BackupTask::Restore { point: Some(_), .. } => {
            let members = members.iter().map(String::as_str);
            let members = members.filter_map(|node| Some((node, status.status(node, module)?)));
            restoring_node(own, &Vec::from_iter(members))
        }
        BackupTask::Restore { point: None, .. }
        | BackupTask::Resume { .. }
        | BackupTask::Extract { .. } => own,
    };
    let client = console.client(node).on_behalf(&caller.0);
    // The exchanges give the other node a new repository, and this node the new job.
    if node != own {
        exchange::with(console, node).await?;
    }
    client.post::<()>(&api::job_path(module), &request).await?;
    if node != own {
        drop(exchange::with(console, node).await);
    }
    Ok(node.to_owned())
}

pub(super) async fn begin_here(
    console: &Arc<Console>,
    caller: &Caller,
    module: &str,
    BackupRequest { repository, task }: BackupRequest,
) -> Result<()> {
    ensure!(cfg!(target_os = "linux"), "restore points exist only on Linux");
    check_name(module)?;
    if let BackupTask::Point { name: Some(name) } = &task {
        ensure!(check_name(name).is_ok(), "a point's name has only letters, digits, - and _");
        let reserved = [BEFORE_RESTORE, BEFORE_UNDO, "latest"];
        ensure!(!reserved.contains(&name.as_str()), "that name is reserved");
    }
    let repository = repository.or_else(|| default_repository(console, module));
    let repository = repository.map(|name| repository::named(console, &name)).transpose()?;
    let busy = running_on(console, module).filter(|node| node != console.own_name());
    {
        let mut jobs = jobs(console);
        let job = jobs.entry(module.to_owned()).or_default();
        if let Some(node) = busy.or_else(|| job.running.then(|| console.own_name().to_owned())) {
            let text = format!(
                "a backup or a restore of {module} is running on {node}; `havre backup cancel -m \
                 {module}` ends it"
            );
            bail!(ClientError::Refused(Refusal::new(RefusalCode::Unavailable, text)));
        }
        *job = BackupJobStatus { running: true, ..BackupJobStatus::default() };
    }
    let (module, plan) = (module.to_owned(), plan::of(console, module));
    let job = BackupJob { module, caller: caller.0.clone(), repository, plan, task };
    let is_planned =
        |it: &BackupRepository| job.plan.as_ref().is_none_or(|to| to.repository == it.name);
    let activity = BackupActivity {
        node: console.own_name().to_owned(),
        began_ms: now_ms(),
        is_running: true,
        is_restore: job.task.is_restore(),
        makes_point: matches!(job.task, BackupTask::Point { .. } | BackupTask::Proof)
            && job.repository.as_ref().is_some_and(is_planned),
    };
    let (sender, recorded) = tokio::sync::oneshot::channel();
    tasks::spawn(supervise(Arc::clone(console), job, activity, sender));
    Ok(recorded.await?)
}

async fn supervise(
    console: Arc<Console>,
    job: BackupJob,
    activity: BackupActivity,
    recorded: tokio::sync::oneshot::Sender<()>,
) {
    let module = &job.module;
    store(&console, &format!("{ACTIVITY}{module}"), &activity).await;
    if let BackupTask::Restore { point, .. } = &job.task {
        store(&console, &format!("{RESTORE_FAILURE}{module}"), &()).await;
        let what =
            point.as_ref().map_or("--frozen".into(), |it| format!("--point {}", it.short_id()));
        let what = format!("backup restore -m {module} {what}");
        console.note(&Caller(job.caller.clone()), &what, "begun");
    }
    // The caller may have stopped waiting.
    let _ = recorded.send(());
    console.api.restores.set_job(module, activity.is_restore);
    let failure = run(&console, &job, activity.makes_point).await.err().map(|it| format!("{it:#}"));
    console.api.restores.set_job(module, false);
    let what = match job.task {
        BackupTask::Point { .. } | BackupTask::Proof => "now",
        BackupTask::Restore { .. } | BackupTask::Resume { .. } | BackupTask::Extract { .. } => {
            "restore"
        }
    };
    let outcome = failure.as_deref().unwrap_or("done");
    console.note(&Caller(job.caller.clone()), &format!("backup {what} -m {module}"), outcome);
    end(&console, module, activity, failure.as_deref()).await;
    let mut jobs = jobs(&console);
    let status = jobs.entry(module.clone()).or_default();
    (status.running, status.progress, status.process) = (false, None, None);
    (status.failure, status.ended_ms) = (failure, now_ms());
}

async fn end(console: &Console, module: &str, activity: BackupActivity, failure: Option<&str>) {
    let cut = |why: &str| String::from_iter(why.chars().take(FAILURE_CHARACTERS_MAX));
    let failure = failure.map(|why| format!("{}: {}", activity.node, cut(why)));
    let key = failure_key(module);
    if activity.makes_point && (failure.is_some() || console.shared.get::<String>(&key).is_some()) {
        store(console, &key, &failure).await;
    } else if activity.is_restore {
        let time_ms = restore_failure(console, module).map_or_else(now_ms, |it| it.time_ms);
        let failure = failure.map(|why| RestoreFailure { time_ms, why });
        store(console, &format!("{RESTORE_FAILURE}{module}"), &failure).await;
    }
    let ended = BackupActivity { is_running: false, ..activity };
    store(console, &format!("{ACTIVITY}{module}"), &ended).await;
}

async fn store(console: &Console, key: &str, value: &(impl Serialize + Sync)) {
    if let Err(error) = console.shared.set(key, value).await {
        tracing::warn!(%error, "cannot store the state of a backup");
    }
}

async fn run(console: &Console, job: &BackupJob, makes_point: bool) -> Result<()> {
    // Use `/proc/self/exe`, because an update may have replaced the daemon's executable file.
    let mut command = Command::new("/proc/self/exe");
    command.arg("--state-dir").arg(console.state_dir()).args(["backup", "work"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    #[cfg(unix)]
    command.process_group(0);
    let mut child = command.spawn().context("cannot start the job")?;
    jobs(console).entry(job.module.clone()).or_default().process = child.id();
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).context("pipes")?;
    input.write_all((serde_json::to_string(job)? + "\n").as_bytes()).await?;
    let (mut lines, mut failure) = (BufReader::new(output).lines(), None);
    let is_restore = job.task.is_restore();
    let interrupted = |why: &str, replaces| interruption(console, job, why, replaces);
    let mut replaces = matches!(job.task, BackupTask::Resume { .. });
    let mut heard_at = Instant::now();
    loop {
        let line = match timeout(Duration::from_millis(100), lines.next_line()).await {
            _ if is_cancelled(console, &job.module) => None,
            Ok(line) => line?,
            Err(_) if is_restore && heard_at.elapsed() > RESTORE_SILENCE_MAX => {
                kill(&mut child).await;
                let why = "it has made no progress for 20 minutes; check the disks";
                return interrupted(why, replaces);
            }
            Err(_) => continue,
        };
        let Some(line) = line else { break };
        heard_at = Instant::now();
        match serde_json::from_str(&line)? {
            WorkerReport::Stored(point) if makes_point => {
                store(console, &newest_key(&job.module), &point).await;
            }
            WorkerReport::Stored(_) => {}
            WorkerReport::Note(note) => {
                replaces |= matches!(note, RestoreNote::Resumption(Some(_)));
                recovery::store(console, &job.module, note).await?;
                // The job may have been cancelled meanwhile.
                drop(input.write_all(b"\n").await);
            }
            WorkerReport::Failed(why) => failure = Some(anyhow!(why)),
            WorkerReport::Step(step) => add_step(console, &job.module, step),
            WorkerReport::Progress(text) => {
                jobs(console).entry(job.module.clone()).or_default().progress = Some(text);
            }
        }
    }
    if jobs(console).entry(job.module.clone()).or_default().process.take().is_none() {
        kill(&mut child).await;
        return interrupted("it was cancelled", replaces);
    }
    let status = child.wait().await?;
    match failure {
        None if status.success() => Ok(()),
        None => interrupted(&format!("its process has ended ({status})"), replaces),
        Some(failure) => Err(failure),
    }
}

/// Returns the result of a job that was interrupted. `replaces` says whether it is a restore that
/// has come as far as replacing the files.
fn interruption(console: &Console, job: &BackupJob, why: &str, replaces: bool) -> Result<()> {
    ensure!(job.task.is_restore(), "the job was interrupted, because {why}");
    let status = console.cluster_status();
    let promoted = status.status(console.own_name(), &job.module).filter(|own| {
        replaces && is_primary(own) && own.lineage.current.is_some_and(|it| it.is_restore())
    });
    let Some(own) = promoted else {
        bail!("the restore was interrupted, because {why}. {}", recovery::PROMISE);
    };
    ensure!(
        own.phase == Phase::Ready && own.failed_script.is_none(),
        "the restore was interrupted, because {why}, but the module is already starting on the \
         RESTORED data: `havre state` shows the result, and `havre backup list` shows the point \
         that undoes the restore, if the former data were saved"
    );
    let text = format!(
        "The restore has taken effect. It no longer waits for the other node, because {why}: \
         `havre state` shows whether the module is protected."
    );
    add_step(console, &job.module, text);
    Ok(())
}

fn add_step(console: &Console, module: &str, step: String) {
    let mut jobs = jobs(console);
    let status = jobs.entry(module.to_owned()).or_default();
    status.steps.push(step);
    status.progress = None;
}

fn is_cancelled(console: &Console, module: &str) -> bool {
    jobs(console).get(module).is_none_or(|job| job.process.is_none())
}

/// Halts a job at once, and ends its processes soon after.
async fn kill(child: &mut Child) {
    #[cfg(unix)]
    if let Some(worker) = child.id().and_then(|it| Pid::from_raw(it.cast_signed())) {
        // restic removes its lock when it is interrupted, unless its output has been closed.
        let _ = kill_process(worker, Signal::STOP);
        // The worker must not get this signal, because it would die before it has halted.
        for program in living_children(worker) {
            let _ = kill_process(program, Signal::INT);
        }
        // On a busy machine, restic needs longer.
        for _ in 0..4 {
            tokio::time::sleep(Duration::from_secs(2)).await;
            if living_children(worker).is_empty() {
                break;
            }
        }
        let _ = kill_process_group(worker, Signal::KILL);
    }
    // The next job needs the module's lock, but a process that waits for a hung disk does not end.
    drop(timeout(Duration::from_secs(1), child.wait()).await);
}

#[cfg(unix)]
fn living_children(parent: Pid) -> Vec<Pid> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let child = |process: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(process.path().join("stat")).ok()?;
        // The process's name is followed by its state and its parent.
        let mut fields = stat.rsplit(')').next()?.split_whitespace();
        let is_child = fields.next()? != "Z" && pid(fields.next()?)? == parent;
        pid(process.file_name().to_str()?).filter(|_| is_child)
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}

/// Ends the job of a module, on whichever node it runs.
pub(super) async fn cancel(console: &Console, caller: &Caller, module: &str) -> Result<()> {
    let process = jobs(console).get_mut(module).and_then(|job| job.process.take());
    let Some(process) = process else {
        let node = running_on(console, module).filter(|node| node != console.own_name());
        let node = node.with_context(|| {
            format!(
                "the daemon runs no backup or restore of {module}; to end a `havre backup run`, \
                 end its process"
            )
        })?;
        let client = console.client(&node).on_behalf(&caller.0);
        return Ok(client.post(&format!("{}/{module}/cancel", api::BACKUPS), &()).await?);
    };
    console.note(
        caller,
        &format!("backup cancel -m {module}"),
        &format!("ended process {process}"),
    );
    // The caller's next command must not find the job running, unless the state disk hangs.
    let is_ending = || status(console, module).is_some_and(|it| it.running && it.process.is_none());
    let limit = Instant::now() + Duration::from_secs(12);
    while is_ending() && Instant::now() < limit {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Records the failure of jobs whose node has died or restarted. Returns whether any job is
/// running.
pub(super) async fn end_interrupted(console: &Console, knows_others: bool) -> bool {
    let mut running = console.shared.under::<BackupActivity>(ACTIVITY);
    running.retain(|_, activity| activity.is_running);
    for (module, activity) in &running {
        let is_lost = match activity.node == console.own_name() {
            true => status(console, module).is_none(),
            false => knows_others && running_on(console, module).is_none(),
        };
        if is_lost {
            let why = "the job was interrupted, because the node or its daemon has stopped";
            if activity.is_restore {
                let what = format!("backup restore -m {module}");
                console.note(&Caller(activity.node.clone()), &what, why);
            }
            end(console, module, activity.clone(), Some(why)).await;
        }
    }
    !running.is_empty()
}
