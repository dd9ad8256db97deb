//! `havre backup` makes and restores *restore points*. The daemon runs each job
//! ([`havre_console::backup`]), and these commands follow it.
//!
//! | module | job |
//! |---|---|
//! | `repository` | `havre backup repository` |
//! | `work` | the process that performs a job, and `havre backup run` |
//! | `freezing` | obtains a frozen copy that holds every acknowledged write |
//! | `restore` | the steps of a restore |
//! | `archive` | compares what restic returns with the frozen copy |

#[cfg(target_os = "linux")]
mod archive;
#[cfg(target_os = "linux")]
mod freezing;
#[cfg(target_os = "linux")]
mod locks;
mod repository;
#[cfg(target_os = "linux")]
mod restore;
#[cfg(target_os = "linux")]
mod unpacking;
#[cfg(target_os = "linux")]
mod work;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io::IsTerminal as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use havre_console::{
    backup::{
        BackupJobStatus, BackupPlan, BackupRequest, BackupSummary, BackupTask, api, parse_span,
        points::{PointListing, RestorePoint, parse_time},
        restic::Restic,
    },
    words::Language,
};
use havre_core::status::RefusalCode;
use havre_runtime::{
    api::client::AdminClient,
    events::trace,
    terminal::{self, bytes, print, say},
};

use crate::{DaemonTarget, ModuleArg, dialogue::Dialogue, meant, with_client};

const POLL: Duration = Duration::from_millis(100);
/// How often progress is shown on a terminal, and elsewhere.
const PROGRESS_PERIODS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];
/// How long a repository may take to respond to a short command.
const STALL_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Add, test or remove the places where restic stores restore points.
    #[command(subcommand)]
    Repository(repository::RepositoryCommand),
    /// Make restore points regularly, or show the schedule.
    #[command(after_help = "Examples:\n  havre backup schedule -m shop --to office --every 1h \
        --keep 30d\n  havre backup schedule -m shop --off")]
    Schedule(ScheduleArgs),
    /// Make a restore point now, while the application runs.
    #[command(after_help = "Example: havre backup now -m shop --name before-update")]
    Now {
        #[command(flatten)]
        module: ModuleArg,
        /// The repository. The default is that of the schedule.
        #[arg(long, value_name = "REPOSITORY")]
        to: Option<String>,
        /// A name by which the point can be restored.
        #[arg(long)]
        name: Option<String>,
    },
    /// List the restore points of a module.
    #[command(after_help = "Example: havre backup list -m shop")]
    List {
        #[command(flatten)]
        module: ModuleArg,
        /// The repository. The default is that of the schedule.
        #[arg(long, value_name = "REPOSITORY")]
        from: Option<String>,
        /// Print the list as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Restore a module's data, or single files, from a restore point.
    #[command(
        after_help = "Examples:\n  havre backup restore -m shop --at \"2027-01-12 09:00\"\n  \
        havre backup restore -m shop --point latest --only doors.db --into /srv/old"
    )]
    Restore(RestoreArgs),
    /// End the backup or restore that is running.
    #[command(after_help = "Example: havre backup cancel -m shop")]
    Cancel(ModuleArg),
    /// Run a backup program that sees a consistent, read-only copy of the data.
    #[command(
        after_help = "The program finds the frozen copy at the usual paths. Run the command \
        on the secondary.\nExample: havre backup run -m shop -- tar -czf /mnt/shop.tar.gz \
        /srv/shop\nThe exit code is the program's, or 1 if the copy was not consistent."
    )]
    Run {
        #[command(flatten)]
        module: ModuleArg,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        program: Vec<OsString>,
    },
    /// Perform one job. Started by the daemon.
    #[command(hide = true)]
    Work,
}

#[derive(Debug, Args)]
pub(crate) struct ScheduleArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The repository.
    #[arg(long, value_name = "REPOSITORY")]
    to: Option<String>,
    /// The interval between two points.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_span)]
    #[arg(requires = "to")]
    every: u64,
    /// How long each point is kept.
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse_span)]
    #[arg(requires = "to")]
    keep: u64,
    /// A replicated directory that is not backed up. The option may be repeated.
    #[arg(long, value_name = "DIR", requires = "to")]
    skip: Vec<PathBuf>,
    /// Remove the schedule. The points stay in the repository.
    #[arg(long, conflicts_with = "to")]
    off: bool,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("source").required(true))]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Use the last point up to this time, in UTC.
    #[arg(long, value_name = "TIME", group = "source", value_parser = parse_time)]
    at: Option<u64>,
    /// Use the point with this id or name, or "latest".
    #[arg(long, group = "source")]
    point: Option<String>,
    /// Use this node's frozen copy, which needs no repository.
    #[arg(long, group = "source", conflicts_with = "only")]
    frozen: bool,
    /// The repository. The default is that of the schedule.
    #[arg(long, value_name = "REPOSITORY")]
    from: Option<String>,
    /// Unpack only this file or folder, and leave the module as it is.
    #[arg(long, value_name = "PATH", requires = "into")]
    only: Option<PathBuf>,
    /// The new or empty folder for --only.
    #[arg(long, value_name = "DIR", requires = "only")]
    into: Option<PathBuf>,
    /// Do not save the present data as a restore point first.
    #[arg(long, conflicts_with = "only")]
    no_save: bool,
    /// Do not ask before the application is stopped.
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(here: &DaemonTarget, command: BackupCommand) -> Result<ExitCode> {
    ensure!(cfg!(target_os = "linux"), "restore points exist only on Linux");
    match command {
        #[cfg(target_os = "linux")]
        BackupCommand::Work => work::perform(here),
        #[cfg(target_os = "linux")]
        BackupCommand::Run { module, program } => work::run_program(here, &module, &program),
        BackupCommand::Repository(command) => repository::run(here, command),
        command => {
            with_client(here, async |client| ask(&client, &here.state_dir, command).await)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn ask(client: &AdminClient, state_dir: &Path, command: BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Schedule(args) => schedule(client, args).await,
        BackupCommand::Now { module, to, name } => {
            let request = BackupRequest { repository: to, task: BackupTask::Point { name } };
            follow(client, &meant(client, &module).await?, &request).await
        }
        BackupCommand::List { module, from, json } => {
            let listing = listing(client, state_dir, &meant(client, &module).await?, from).await?;
            print(&match json {
                true => serde_json::to_string_pretty(&listing.points)? + "\n",
                false => table(&listing.points),
            })
        }
        BackupCommand::Restore(args) => restore(client, state_dir, args).await,
        BackupCommand::Cancel(module) => {
            let path = format!("{}/{}/cancel", api::BACKUPS, meant(client, &module).await?);
            client.post::<()>(&path, &()).await?;
            say("The job was ended.")
        }
        _ => unreachable!("`run` handles the other commands"),
    }
}

pub(crate) async fn summaries(client: &AdminClient) -> Result<BTreeMap<String, BackupSummary>> {
    Ok(client.get(api::BACKUPS).await?)
}

async fn schedule(client: &AdminClient, args: ScheduleArgs) -> Result<()> {
    let ScheduleArgs { module, to, every: every_s, keep: keep_s, skip: skipped, off } = args;
    let name = meant(client, &module).await?;
    client.module_status(&name).await?;
    if to.is_some() || off {
        let plan =
            to.map(|repository| BackupPlan { repository, every_s, keep_s, skipped, since_ms: 0 });
        client.post::<()>(&format!("{}/{name}/plan", api::BACKUPS), &plan).await?;
    }
    let summary = summaries(client).await?.remove(&name);
    let Some((plan, summary)) = summary.as_ref().and_then(|it| Some((it.plan.as_ref()?, it)))
    else {
        return say(format!("No restore points of {name} are scheduled."));
    };
    let [every, keep] =
        [plan.every_s, plan.keep_s].map(|it| crate::state::span(Duration::from_secs(it)));
    say(format!("A restore point of {name} goes to {} every {every}.", plan.repository))?;
    say(match repository::all(client).await?.get(&plan.repository) {
        Some(it) if it.append_only => "The repository's server must remove old points.".to_owned(),
        _ => format!("Each point is kept for {keep}."),
    })?;
    plan.skipped.iter().try_for_each(|it| say(format!("{} is not backed up.", it.display())))?;
    say(summary.sentence(Language::En))
}

async fn listing(
    client: &AdminClient,
    state_dir: &Path,
    module: &str,
    from: Option<String>,
) -> Result<PointListing> {
    let (mut all, summary) =
        (repository::all(client).await?, summaries(client).await?.remove(module));
    let only = all.keys().next().filter(|_| all.len() == 1).cloned();
    let name = from.or(summary.and_then(|it| it.plan).map(|it| it.repository)).or(only);
    let name =
        name.context("name the repository with --from; see `havre backup repository list`")?;
    let repository =
        all.remove(&name).with_context(|| format!("there is no repository \"{name}\""))?;
    PointListing::read(&Restic::new(&repository, state_dir, STALL_LIMIT), module)
}

fn table(points: &[RestorePoint]) -> String {
    if points.is_empty() {
        return "There is no restore point.\n".to_owned();
    }
    let row = |[id, time, size, node, generation, name]: [&str; 6]| {
        let row = format!("{id:<8}  {time:<19}  {size:>9}  {node:<12}  {generation:<18}  {name}");
        terminal::line(row.trim_end()).into_owned() + "\n"
    };
    let rows = points.iter().rev().map(|it| {
        let name = it.name.as_deref().unwrap_or_default();
        row([it.short_id(), &it.time(), &bytes(it.bytes), &it.node, &it.generation, name])
    });
    row(["ID", "TIME (UTC)", "SIZE", "NODE", "GENERATION", "NAME"]) + &String::from_iter(rows)
}

async fn restore(client: &AdminClient, state_dir: &Path, args: RestoreArgs) -> Result<()> {
    let name = meant(client, &args.module).await?;
    let mut point = None;
    if !args.frozen {
        let listing = listing(client, state_dir, &name, args.from.clone()).await?;
        let found = match args.point.as_deref() {
            Some("latest") | None => listing.at(args.at.unwrap_or(u64::MAX)),
            Some(word) => listing.unambiguously_named(word)?,
        };
        let missing =
            || format!("there is no such restore point: see `havre backup list -m {name}`");
        point = Some(found.with_context(missing)?.clone());
    }
    let repository = point.as_ref().map(|it| it.repository.clone()).or(args.from);
    let task = match (point, args.only.zip(args.into)) {
        (Some(point), Some((path, into))) => {
            BackupTask::Extract { point, path, into: std::path::absolute(into)? }
        }
        (point, _) => {
            let source = point.as_ref().map_or("this node's frozen copy".to_owned(), |it| {
                format!("the point {} of {} UTC", it.short_id(), it.time())
            });
            let effect = format!("{name} stops, and its data are replaced by {source}");
            if !args.yes {
                ensure!(std::io::stdin().is_terminal(), "{effect}: confirm that with --yes");
                ensure!(
                    Dialogue::Asking.agrees(&format!("{effect}. Continue"))?,
                    "nothing was done"
                );
            }
            BackupTask::Restore { point, saves_first: !args.no_save }
        }
    };
    follow(client, &name, &BackupRequest { repository, task }).await
}

/// Begins a job as soon as the module has no other job. Returns the job's node.
async fn begin(client: &AdminClient, module: &str, request: &BackupRequest) -> Result<String> {
    let mut is_waiting = false;
    loop {
        match client.post(&format!("{}/{module}", api::BACKUPS), request).await {
            Err(busy) if busy.code() == Some(RefusalCode::Unavailable) => {
                if !std::mem::replace(&mut is_waiting, true) {
                    say(format!("Waiting, because {busy}."))?;
                }
                tokio::time::sleep(POLL * 5).await;
            }
            node => return Ok(node?),
        }
    }
}

/// Begins a job, and prints its steps until it has ended.
async fn follow(client: &AdminClient, module: &str, request: &BackupRequest) -> Result<()> {
    let node = begin(client, module, request).await?;
    let is_own = client.nodes().await?.own == node;
    let client = if is_own { client.clone() } else { client.clone().on_node(&node) };
    let period = PROGRESS_PERIODS[usize::from(!std::io::stderr().is_terminal())];
    let (mut shown, mut shown_at) = (0, Instant::now());
    loop {
        let job: Result<Option<BackupJobStatus>, _> = client.get(&api::job_path(module)).await;
        let unknown = || format!("the result of the job on {node} is unknown: see `havre state`");
        let job = job.with_context(unknown)?.context("its daemon was restarted");
        let job = job.with_context(unknown)?;
        job.steps.iter().skip(shown).try_for_each(say)?;
        shown = job.steps.len();
        match (job.running, job.failure, job.progress) {
            (false, None, _) => return Ok(()),
            (false, Some(why), _) => bail!("{node}: {why}"),
            (true, _, Some(progress)) if shown_at.elapsed() >= period => {
                shown_at = Instant::now();
                trace::print_error(&terminal::line(&progress));
            }
            _ => {}
        }
        tokio::time::sleep(POLL).await;
    }
}
