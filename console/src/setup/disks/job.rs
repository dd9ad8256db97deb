//! The *adoption*: a background job on the server whose data is kept. It moves a new mirror's
//! folders onto virtual disks (see [`mover`]), and starts the module on both servers.
//!
//! The job stores a record in `STATE/setup/adoptions` before it changes anything, and deletes the
//! record when the module has started. A record without a job or a failure therefore shows that the
//! daemon was interrupted. A failed or interrupted job can be repeated.

mod mover;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context as _, Result, ensure};
use axum::{
    Extension, Json,
    extract::{Path as Segment, State},
    routing::{get, post},
};
use havre_core::effect::ModuleCommand;
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    packages::{ConfiguredDisk, InstalledModule, ModuleFolders},
    system::{
        store::{create_private_dir, write_private},
        watchdog::{services_of, started_services},
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::mover::FolderMover;
use super::words;
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    setup::{
        SetupRefusal, SetupResult, blocking,
        site::{SetupSite, retry_for},
        start::{self, COMMAND_WAIT_LIMIT},
    },
    words::Language,
};

const PATH: &str = "/api/v1/setup/adoptions";

/// The jobs that run in this daemon, by module.
static RUNNING: Mutex<BTreeMap<String, AdoptionStatus>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionStatus {
    /// Each folder, with the size of its disk in bytes.
    pub disks: Vec<(String, u64)>,
    pub is_running: bool,
    /// The last line that the running command has printed.
    pub progress: String,
    /// Why the job failed. If it is unset although the job does not run, the job was interrupted.
    pub failure: Option<AdoptionFailure>,
    /// The services that were running before the first attempt. A failed attempt starts them again.
    #[serde(default)]
    pub services: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionFailure {
    error: String,
    /// Whether every folder is still an ordinary folder with its files.
    is_unchanged: bool,
    /// The services that the job stopped, and started again after the failure.
    restarted: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct AdoptionRequest {
    /// The size of each disk in bytes, in the order of the configuration.
    sizes: Vec<u64>,
}

pub(in crate::setup) fn routes(table: &mut RouteTable) {
    let list = ApiOperation::get(PATH, "The unfinished moves onto virtual disks, by module.");
    table.api(list.answers::<BTreeMap<String, AdoptionStatus>>(), get(list_here));
    let begin = ApiOperation::post(
        "/api/v1/setup/adoptions/{name}",
        "Begins to move a new mirror's folders onto virtual disks, and then starts the mirror.",
    );
    table.api(begin.takes::<AdoptionRequest>().answers::<()>(), post(begin_here));
}

/// Returns the unfinished adoptions of a node, by module.
pub async fn unfinished(
    site: &SetupSite,
    node: &str,
) -> SetupResult<BTreeMap<String, AdoptionStatus>> {
    site.client(node).get(PATH).await.map_err(|error| site.failed_on(node, error))
}

pub(in crate::setup) async fn begin(
    site: &SetupSite,
    node: &str,
    name: &str,
    sizes: Vec<u64>,
) -> SetupResult<()> {
    let (path, request) = (format!("{PATH}/{name}"), AdoptionRequest { sizes });
    site.client(node).post(&path, &request).await.map_err(|error| site.failed_on(node, error))
}

impl AdoptionStatus {
    /// Says why a job does not run any more, and then what has become of the application.
    pub fn outcome(&self, l: Language, node: &str) -> [String; 2] {
        let Some(AdoptionFailure { error, is_unchanged, restarted }) = &self.failure else {
            return [words::interrupted(l, node), words::stays_stopped(l)];
        };
        let state = match (is_unchanged, &restarted[..]) {
            (false, _) => words::stays_stopped(l),
            (true, []) => words::unchanged(l),
            (true, _) => {
                format!("{} {}", words::unchanged(l), words::restarted(l, restarted.join(", ")))
            }
        };
        [words::failed(l, node, error), state]
    }
}

fn running() -> MutexGuard<'static, BTreeMap<String, AdoptionStatus>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn record_of(state_dir: &Path, name: &str) -> PathBuf {
    state_dir.join("setup").join("adoptions").join(name)
}

async fn list_here(
    State(console): ConsoleState,
) -> Result<Json<BTreeMap<String, AdoptionStatus>>, RefusedRequest> {
    // Look at the jobs first. A job that ends meanwhile has then updated its record.
    let mut all = running().clone();
    // The record of a module that has run is obsolete, because the user has finished by hand.
    let mut modules = console.api.inbox.status().await?.modules;
    modules.retain(|module| module.lineage.current.is_none());
    let read = move || {
        for name in modules.into_iter().map(|module| module.name) {
            let bytes = fs::read(record_of(console.state_dir(), &name)).unwrap_or_default();
            if let Ok(record) = serde_json::from_slice(&bytes) {
                // A job may also have begun meanwhile.
                let status = running().get(&name).cloned().unwrap_or(record);
                all.entry(name).or_insert(status);
            }
        }
        anyhow::Ok(all)
    };
    Ok(Json(blocking(read).await?))
}

async fn begin_here(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Segment(name): Segment<String>,
    Json(AdoptionRequest { sizes }): Json<AdoptionRequest>,
) -> Result<Json<()>, RefusedRequest> {
    let job = blocking(move || AdoptionJob::claim(console, caller, &name, sizes)).await?;
    // The claim comes first, so that if two servers begin together, one of them sees the other.
    job.check_others().await?;
    let begin = move || {
        let mut job = job;
        job.services = job.services_to_stop();
        job.store(None)?;
        // A copy can take hours. On a thread of its own, it cannot delay the end of the daemon.
        anyhow::Ok(std::thread::Builder::new().name("adoption".into()).spawn(|| job.run())?)
    };
    Ok(Json(blocking(begin).await.map(drop)?))
}

/// A job, which is listed in [`RUNNING`] until it is dropped.
struct AdoptionJob {
    site: SetupSite,
    console: Arc<Console>,
    module: InstalledModule,
    disks: Vec<(String, u64)>,
    members: Vec<String>,
    services: Vec<String>,
}

impl Drop for AdoptionJob {
    fn drop(&mut self) {
        running().remove(&self.module.name);
    }
}

impl AdoptionJob {
    fn claim(console: Arc<Console>, caller: Caller, name: &str, sizes: Vec<u64>) -> Result<Self> {
        let (state_dir, membership) = (console.state_dir().to_owned(), console.membership.clone());
        let cluster = membership.config();
        let module = ModuleFolders::of(&state_dir).active_named(name, cluster);
        let module = module.with_context(|| format!("{name} is not configured: run the set-up"))?;
        let folders = ConfiguredDisk::all_of(&module).into_iter();
        let folders: Vec<_> = folders.map(|disk| disk.dir.display().to_string()).collect();
        ensure!(
            !sizes.is_empty() && sizes.len() == folders.len(),
            "{name} has {} virtual disks: give one size for each",
            folders.len()
        );
        let disks: Vec<_> = folders.into_iter().zip(sizes).collect();
        let members = module.config.members.iter().map(|id| cluster.name_of(*id).to_owned());
        let members = members.collect();
        let mut running = running();
        ensure!(!running.contains_key(name), "the files of {name} are being moved already");
        let status =
            AdoptionStatus { disks: disks.clone(), is_running: true, ..Default::default() };
        running.insert(name.to_owned(), status);
        let site = SetupSite { state_dir, membership, language: Language::En, person: caller.0 };
        Ok(Self { site, console, module, disks, members, services: Vec::new() })
    }

    /// Fails if the module has ever run, or if the other server is moving its own files.
    async fn check_others(&self) -> SetupResult<()> {
        let (site, name) = (&self.site, &self.module.name);
        for (node, status) in start::statuses(site, name, &self.members).await? {
            if status.lineage.current.is_some() {
                return Err(format!("{name} has already run on {node}: see its page").into());
            }
            if node != site.membership.name()
                && unfinished(site, &node).await?.get(name).is_some_and(|job| job.is_running)
            {
                return Err(format!("the files of {name} are being moved on {node}").into());
            }
        }
        Ok(())
    }

    /// Returns the module's services that run, or that an earlier attempt has stopped, in the order
    /// in which they start.
    fn services_to_stop(&self) -> Vec<String> {
        let bytes =
            fs::read(record_of(&self.site.state_dir, &self.module.name)).unwrap_or_default();
        let earlier: AdoptionStatus = serde_json::from_slice(&bytes).unwrap_or_default();
        let config = &self.module.config;
        let listed = started_services(config.user.iter().flat_map(|user| &user.variables));
        let mut services = services_of(config);
        services.sort_by_key(|name| listed.iter().position(|it| it == name).unwrap_or(usize::MAX));
        // If a service cannot be queried and does run, the copy fails because its files are in use.
        let runs =
            |name| self.console.machine.service(name).ok().flatten().is_some_and(|it| it.runs);
        services
            .iter()
            .filter(|name| earlier.services.contains(name) || runs(name))
            .cloned()
            .collect()
    }

    fn store(&self, failure: Option<AdoptionFailure>) -> Result<()> {
        let (disks, services) = (self.disks.clone(), self.services.clone());
        let record = AdoptionStatus { disks, failure, services, ..Default::default() };
        let path = record_of(&self.site.state_dir, &self.module.name);
        let written = path.parent().map_or(Ok(()), create_private_dir);
        let written = written.and_then(|()| write_private(&path, &serde_json::to_vec(&record)?));
        written.with_context(|| path.display().to_string())
    }

    fn run(self) {
        let (name, caller) = (&self.module.name, Caller(self.site.person.clone()));
        let report = |line: String| {
            running().entry(name.clone()).and_modify(|status| status.progress = line);
        };
        let sizes: Vec<u64> = self.disks.iter().map(|(_, size)| *size).collect();
        let mover = FolderMover::of(&self.console, &self.module, &self.services, &report);
        let started = wait_for(self.stop_module()).map_err(|error| mover.failure(&error));
        let started = started.and_then(|()| mover.run(&sizes)).and_then(|()| {
            report(format!("starting {name}"));
            let own = Some(self.site.membership.name());
            let start = start::module(&self.site, name, &self.members, own);
            wait_for(start).map_err(|error| mover.failure(&error))
        });
        let outcome = started.as_ref().err().map_or("accepted", |failure| &failure.error);
        self.console.note(&caller, &format!("volume adopt -m {name}"), outcome);
        let stored = match started {
            Ok(()) => fs::remove_file(record_of(&self.site.state_dir, name)).map_err(Into::into),
            Err(failure) => self.store(Some(failure)),
        };
        if let Err(error) = stored {
            tracing::warn!(module = name, %error, "cannot record the end of an adoption");
        }
    }

    /// Stops the module where it waits. A module with `boot="on"` does so after an interruption,
    /// and would then refuse the commands that start it.
    async fn stop_module(&self) -> SetupResult<()> {
        let (site, name) = (&self.site, &self.module.name);
        let attempt = || async {
            let all = start::statuses(site, name, &self.members).await?;
            let Some((node, _)) = all.iter().find(|(_, it)| !it.stays_stopped()) else {
                return Ok(());
            };
            if all.iter().all(|(_, status)| status.lineage.current.is_none()) {
                // The next attempt shows whether the command had an effect.
                let _ = site.client(node).give(name, ModuleCommand::Stop, None).await;
            }
            Err(SetupRefusal::from(format!("{name} does not stop on {node}: see its page")))
        };
        retry_for(COMMAND_WAIT_LIMIT, attempt).await
    }
}

fn wait_for(work: impl Future<Output = SetupResult<()>>) -> Result<()> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)?)
}
