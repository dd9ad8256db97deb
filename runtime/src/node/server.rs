//! Implements [`Os`] for a real server. It combines the durable records, the watchdog and the data
//! paths with the scripts, virtual IP addresses and probes of a [`ServerSystem`].
//!
//! Requests that may be slow run on the runtime's blocking thread pool. Removing an address is the
//! exception: it runs immediately on the agent's thread, because it is the first step of
//! self-fencing and takes only about a millisecond.

mod system;

use std::{
    cell::RefCell, collections::BTreeMap, io, net::IpAddr, path::PathBuf, process::Command, rc::Rc,
    sync::Arc, time::Duration,
};

use anyhow::{Context, anyhow};
use havre_core::{
    config::module::ServiceMode,
    effect::{
        AddressRequest, Outcome, Record, SavedState, ScriptCall, ScriptEnd, StorageProbe,
        VolumeRequest,
    },
    event::{Event, EventKind},
    filter::FilterRequest,
    ids::{CheckerId, ModuleId},
    probe::{Finding, Probe},
    status::{StorageTarget, VirtualIp},
    time::Instant,
};

pub use self::system::ServerSystem;
use crate::{
    api::snapshot::secrets::SecretValues,
    events::report::Reporter,
    node::{daemon::DaemonContext, os::Os},
    packages::InstalledModule,
    system::tasks,
    system::{
        filter::FilterReader,
        probe::{Probes, SystemProbes},
        script::{ScriptLineSink, ScriptPlace, ScriptRunner},
        storage::{DiskProbe, PROBE_FILE},
        store::ModuleRecords,
        vip::{
            AddressPermission, AddressSet, DuplicateDetection, VipSettings, add_all, remove_all,
        },
        watchdog::{Deadlines, Watchdog},
    },
    volume::path::{DataPath, DataPathOpener},
};

/// If a kernel timer cannot be set, the clock is read again after this delay.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The resources of one module on this node.
struct ModuleResources<S: ServerSystem, V> {
    /// The script runner. It is `None` if the module has no `<user>` element, in which case no
    /// scripts run.
    scripts: RefCell<Option<Arc<S::Scripts>>>,
    addresses: Arc<S::Addresses>,
    volume: Option<V>,
    mode: ServiceMode,
}

/// The [`Os`] of a real server.
pub struct ServerOs<S: ServerSystem, V> {
    state_dir: PathBuf,
    records: ModuleRecords,
    modules: RefCell<BTreeMap<ModuleId, Rc<ModuleResources<S, V>>>>,
    open: DataPathOpener<V>,
    reporter: Arc<Reporter>,
    watchdog: RefCell<Watchdog>,
    probes: Probes<S::Probes>,
    system: S,
}

impl<S: ServerSystem, V: DataPath> ServerOs<S, V> {
    /// Starts the watchdog and prepares the node's modules. `watchdog` is the command that runs
    /// this program as the watchdog.
    ///
    /// # Errors
    /// A directory cannot be created, or the kernel refuses a new process, thread or file
    /// descriptor.
    pub fn start(
        context: DaemonContext,
        watchdog: Command,
        open: DataPathOpener<V>,
    ) -> anyhow::Result<Self> {
        const UNPREPARED: &str = "the modules cannot be prepared";
        let (owner, memory) = (context.incarnation.0, S::deadline_memory());
        let watchdog = Watchdog::start(watchdog, &context.state_dir, owner, S::CLOCK, memory)
            .context("the watchdog cannot be started")?;
        let os = Self {
            system: S::start(&context).context(UNPREPARED)?,
            state_dir: context.state_dir,
            records: context.records,
            modules: RefCell::default(),
            open,
            reporter: context.reporter,
            watchdog: RefCell::new(watchdog),
            probes: Probes::new(context.inbox, context.neighbours),
        };
        for module in context.modules.values() {
            let named = |error| anyhow!("module {}: {error}", module.name);
            os.prepare_module(module).map_err(named).context(UNPREPARED)?;
        }
        Ok(os)
    }

    /// Allocates the resources of a module on this node.
    fn prepare_module(&self, module: &InstalledModule) -> anyhow::Result<()> {
        let volume = (self.open)(module)?;
        let scripts = RefCell::new(self.scripts_of(module)?);
        let (written, id) = (self.watchdog.borrow().written(), module.id);
        let allowed = AddressPermission::new(move || written.allows(id, S::CLOCK));
        let addresses = Arc::new(self.system.addresses(VipSettings::of(&module.config), allowed));
        self.probes.configure(&self.state_dir, module);
        let resources = Rc::new(ModuleResources {
            scripts,
            addresses,
            volume,
            mode: module.config.service.mode,
        });
        self.modules.borrow_mut().insert(module.id, resources);
        Ok(())
    }

    fn resources(&self, module: ModuleId) -> Option<Rc<ModuleResources<S, V>>> {
        self.modules.borrow().get(&module).cloned()
    }

    fn scripts_of(&self, module: &InstalledModule) -> io::Result<Option<Arc<S::Scripts>>> {
        let Some(place) = ScriptPlace::of(&self.state_dir, module) else { return Ok(None) };
        let (reporter, id) = (Arc::clone(&self.reporter), module.id);
        // Every role of the console may read the log, so it must not show passwords.
        let secret = SecretValues::among(&place.variables);
        let sink = ScriptLineSink::new(move |script, line| {
            let line = secret.mask(line.as_bytes());
            let line = String::from_utf8_lossy(&line);
            reporter.script_line(id, &format!("{script}: {line}"))
        });
        self.system.scripts(place, sink).map(Arc::new).map(Some)
    }

    fn scripts(&self, module: ModuleId) -> Option<Arc<S::Scripts>> {
        self.resources(module).and_then(|resources| resources.scripts.borrow().clone())
    }

    /// Makes the watchdog reload the list of modules.
    async fn tell_watchdog(&self) -> anyhow::Result<()> {
        let pipes = self.watchdog.borrow().pipes();
        on_a_thread(move || pipes.read_modules()).await.context("watchdog")
    }

    /// Returns the modules that are still running: the previous daemon left their application,
    /// address and mounts in place. Each module comes with the deadline at which the watchdog would
    /// fence it. All other modules are removed from the watchdog and are cleaned up later.
    fn running(&self) -> Deadlines {
        let mut watchdog = self.watchdog.borrow_mut();
        let now = S::CLOCK();
        let is_still_running = |(module, until): &(&ModuleId, &Instant)| {
            let resources = self.resources(**module);
            **until > now
                && resources.is_some_and(|l| l.volume.as_ref().is_none_or(V::mounts_outlived))
        };
        let running: Deadlines = watchdog
            .deadlines()
            .iter()
            .filter(is_still_running)
            .map(|(id, until)| (*id, *until))
            .collect();
        let others = watchdog.deadlines().keys().filter(|id| !running.contains_key(id));
        let others: Vec<_> = others.map(|id| (*id, None)).collect();
        if let Err(error) = watchdog.set_deadlines(&others) {
            self.complain(format!("cannot remove modules from the watchdog: {error}"));
        }
        running
    }

    fn complain(&self, text: String) {
        self.notify(&Event { module: None, kind: EventKind::Failure(text) });
    }
}

/// Runs `work` on a blocking thread and returns its result. If `work` panics, the panic is resumed
/// in the caller.
pub async fn on_a_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tasks::spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The task is cancelled only when the runtime shuts down, and then the result is not
            // needed.
            Err(_) => std::future::pending().await,
        },
    }
}

fn outcome(result: Result<(), impl Into<anyhow::Error>>) -> Outcome {
    match result {
        Ok(()) => Outcome::Done,
        Err(error) => Outcome::Failed(crate::terminal::describe(&error.into())),
    }
}

fn unknown(module: ModuleId) -> Outcome {
    Outcome::Failed(format!("{module} is not installed on this node: restart the daemon"))
}

impl<S: ServerSystem, V: DataPath> Os for ServerOs<S, V> {
    fn now(&self) -> Instant {
        S::CLOCK()
    }

    async fn sleep_until(&self, deadline: Instant) {
        if let Err(error) = self.system.sleep_until(deadline).await {
            self.complain(format!("cannot set a kernel timer: {error}"));
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    async fn load(&self) -> anyhow::Result<SavedState> {
        let (mut saved, warnings) = self.records.load()?;
        warnings.into_iter().for_each(|text| self.complain(text));
        saved.running = self.running();
        Ok(saved)
    }

    async fn persist(&self, record: Record) -> Outcome {
        let records = self.records.clone();
        outcome(on_a_thread(move || records.save(&record)).await)
    }

    async fn run_script(&self, module: ModuleId, call: ScriptCall) -> ScriptEnd {
        match self.scripts(module) {
            Some(scripts) => on_a_thread(move || scripts.run(&call)).await,
            None => ScriptEnd::Absent,
        }
    }

    async fn kill_scripts(&self, module: ModuleId) -> Outcome {
        let Some(scripts) = self.scripts(module) else { return Outcome::Done };
        // On a primary, also kill the services that the scripts started, because the peer is about
        // to start the same services. On any other node, those services are not under Havre's
        // control.
        let is_primary = self.watchdog.borrow().deadlines().contains_key(&module)
            && self.resources(module).is_some_and(|resources| resources.mode != ServiceMode::Farm);
        let starter = Arc::clone(&scripts);
        let services = is_primary.then(|| tasks::spawn_blocking(move || starter.kill_services()));
        let killed = on_a_thread(move || scripts.kill()).await;
        if let Some(services) = services {
            let _ = services.await;
        }
        outcome(killed.map(drop))
    }

    async fn address(&self, module: ModuleId, request: AddressRequest) -> Outcome {
        let Some(resources) = self.resources(module) else { return unknown(module) };
        let addresses = Arc::clone(&resources.addresses);
        let look = match &request {
            AddressRequest::Take(_) => DuplicateDetection::Quick,
            _ => DuplicateDetection::Thorough,
        };
        match request {
            AddressRequest::Add(all) | AddressRequest::Take(all) => {
                // Register the request on this thread. A later removal of the address can then
                // cancel the request, even before the work has begun.
                let command = |vip: VirtualIp| {
                    let command = addresses.command(vip.addr);
                    (vip, command)
                };
                let all: Vec<_> = all.into_iter().map(command).collect();
                outcome(on_a_thread(move || add_all(&*addresses, &all, look)).await)
            }
            AddressRequest::Remove(all) => outcome(remove_all(&*addresses, &all)),
            AddressRequest::Announce(all) => {
                all.iter().for_each(|vip| addresses.announce(vip.addr));
                Outcome::Done
            }
            AddressRequest::Probe(all) => {
                // The addition that follows reports why an address cannot be probed.
                let answers = move |vip: &_| addresses.is_held_elsewhere(vip).unwrap_or(false);
                Outcome::Reached(on_a_thread(move || all.iter().any(answers)).await)
            }
            AddressRequest::Look(all) => {
                let check = move || all.iter().try_for_each(|vip| addresses.check(vip));
                outcome(on_a_thread(check).await)
            }
        }
    }

    async fn filter(&self, module: ModuleId, request: FilterRequest) -> Outcome {
        let addresses = self.resources(module).map(|resources| Arc::clone(&resources.addresses));
        outcome(self.system.filter(module, request, addresses.as_deref()).await)
    }

    async fn ping(&self, targets: Vec<IpAddr>, limit: Duration) -> bool {
        on_a_thread(move || S::Probes::ping(&targets, limit)).await
    }

    async fn probe(
        &self,
        module: ModuleId,
        checker: CheckerId,
        what: Probe,
        limit: Option<Duration>,
    ) -> Finding {
        self.probes.probe((module, checker), what, limit).await
    }

    fn watch(&self, module: ModuleId, checker: CheckerId, what: Probe) {
        self.probes.watch((module, checker), what);
    }

    fn unwatch(&self, module: ModuleId, checker: CheckerId) {
        self.probes.unwatch((module, checker));
    }

    fn reboot(&self, module: ModuleId) {
        if let Err(error) = S::reboot() {
            self.complain(format!("cannot reboot this machine for {module}: {error}"));
        }
    }

    async fn volume(&self, module: ModuleId, request: VolumeRequest) -> Outcome {
        if let VolumeRequest::Probe(StorageProbe { target: StorageTarget::StateDisk, max_age }) =
            request
        {
            let (path, records) = (self.state_dir.join(PROBE_FILE), self.records.clone());
            let probe = move |probe: DiskProbe| match probe.at(&path) {
                Outcome::Done => outcome(records.prove(module)),
                failed => failed,
            };
            return DiskProbe { module, max_age }.run(probe).await;
        }
        let Some(resources) = self.resources(module) else { return unknown(module) };
        match &resources.volume {
            Some(volume) => volume.command(request).await,
            None => Outcome::Done,
        }
    }

    fn watchdog(&self, changes: &[(ModuleId, Option<Instant>)]) {
        if let Err(error) = self.watchdog.borrow_mut().set_deadlines(changes) {
            // The watchdog's file still has the older deadline. If a renewal was lost, the watchdog
            // therefore fences too early rather than too late.
            self.complain(format!("cannot update the watchdog's deadline: {error}"));
        }
        self.system.supervised(self.watchdog.borrow().deadlines());
    }

    async fn make_files(&self, module: &InstalledModule) {
        let (state_dir, module, make) = (self.state_dir.clone(), module.clone(), S::make_files);
        on_a_thread(move || make(&state_dir, &module)).await;
    }

    async fn install(&self, module: &InstalledModule) -> anyhow::Result<()> {
        self.tell_watchdog().await?;
        self.prepare_module(module)
    }

    async fn remove(&self, module: ModuleId) {
        self.probes.remove(module);
        // Close the data path now, so that a new module with the same id can use the same ports.
        let removed = self.modules.borrow_mut().remove(&module);
        if let Some(volume) = removed.and_then(Rc::into_inner).and_then(|it| it.volume) {
            volume.end().await;
        }
        if let Err(error) = self.tell_watchdog().await {
            self.complain(error.to_string());
        }
    }

    fn configure(&self, module: &InstalledModule) {
        let Some(resources) = self.resources(module.id) else { return };
        self.probes.configure(&self.state_dir, module);
        match self.scripts_of(module) {
            Ok(scripts) => *resources.scripts.borrow_mut() = scripts,
            Err(error) => self.complain(format!("scripts keep their previous settings: {error}")),
        }
    }

    fn filters(&self) -> FilterReader {
        self.system.filters()
    }

    fn notify(&self, event: &Event) {
        self.reporter.report(event);
    }
}
