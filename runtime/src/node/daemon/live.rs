//! Modules that come, go or change while the daemon runs.
//!
//! It compares the active folders with the modules that run, and changes only those that differ. If
//! one of them must be stopped for its change and is not, the whole change is refused before
//! anything is done.

use std::{collections::BTreeMap, path::PathBuf, rc::Rc, sync::Weak, time::Duration};

use havre_core::{
    config::difference::needs_stop,
    effect::{Answer, Command},
    ids::ModuleId,
    module::ModuleSetup,
    status::State,
};
use tracing::{info, warn};

use crate::{
    api::routes::ReloadError,
    events::report::Reporter,
    network::cluster::ClusterMembership,
    node::{agent::Inbox, os::Os},
    packages::{InstalledModule, ModuleFolders},
    system::store::ModuleRecords,
};

/// How long a module that was stopped may take to make everything durable, and one that joins to
/// remove what an earlier run left.
const REST_LIMIT: Duration = Duration::from_secs(10);
const REST_POLL: Duration = Duration::from_millis(20);

/// The modules as they run, and what changes them.
pub(super) struct RunningModules<O> {
    pub(super) state_dir: PathBuf,
    pub(super) membership: ClusterMembership,
    pub(super) modules: BTreeMap<ModuleId, InstalledModule>,
    pub(super) os: Rc<O>,
    pub(super) inbox: Inbox,
    pub(super) reporter: Weak<Reporter>,
}

/// What happens to one module.
#[derive(Debug, PartialEq, Eq)]
enum ModuleStep {
    Remove(ModuleId),
    Replace(ModuleId),
    Configure(ModuleId),
    Install(ModuleId),
}

/// The steps from the running modules to the wanted ones, removals first: a new module may get the
/// number, name or address of one that goes.
fn steps(
    running: &BTreeMap<ModuleId, InstalledModule>,
    wanted: &BTreeMap<ModuleId, InstalledModule>,
) -> Vec<ModuleStep> {
    let mut steps: Vec<ModuleStep> = running
        .keys()
        .filter(|id| !wanted.contains_key(id))
        .map(|id| ModuleStep::Remove(*id))
        .collect();
    for (id, new) in wanted {
        match running.get(id) {
            None => steps.push(ModuleStep::Install(*id)),
            Some(old) if old.name != new.name || needs_stop(&old.config, &new.config) => {
                steps.push(ModuleStep::Replace(*id));
            }
            Some(old) if old.revision != new.revision => steps.push(ModuleStep::Configure(*id)),
            Some(_) => {}
        }
    }
    steps
}

impl<O: Os> RunningModules<O> {
    /// Reads the active modules again and brings the node to them.
    pub(super) async fn change(&mut self) -> Result<(), ReloadError> {
        let (state_dir, membership) = (self.state_dir.clone(), self.membership.clone());
        let read = move || ModuleFolders::of(&state_dir).active(membership.config());
        let mut wanted = tokio::task::spawn_blocking(read).await??;
        let steps = steps(&self.modules, &wanted);
        let status = self.inbox.status().await?;
        let must_rest = |step: &ModuleStep| match step {
            ModuleStep::Remove(id) | ModuleStep::Replace(id) => Some(*id),
            ModuleStep::Configure(_) | ModuleStep::Install(_) => None,
        };
        let running: Vec<String> = (status.modules.iter())
            .filter(|module| module.state != State::Stop)
            .filter(|module| steps.iter().filter_map(must_rest).any(|id| id == module.module))
            .map(|module| module.name.clone())
            .collect();
        if !running.is_empty() {
            return Err(ReloadError::NeedsStop(running));
        }
        for step in steps {
            match step {
                ModuleStep::Remove(id) => self.remove(id).await?,
                ModuleStep::Replace(id) => {
                    self.remove(id).await?;
                    self.install(wanted.remove(&id).expect("it is wanted")).await?;
                }
                ModuleStep::Install(id) => {
                    self.install(wanted.remove(&id).expect("it is wanted")).await?;
                }
                ModuleStep::Configure(id) => {
                    self.configure(wanted.remove(&id).expect("it is wanted")).await?;
                }
            }
        }
        Ok(())
    }

    async fn configure(&mut self, module: InstalledModule) -> Result<(), ReloadError> {
        self.os.make_files(&module).await;
        // Before the command: it makes the node start the programs of checkers again, and those
        // must find the new configuration.
        self.os.configure(&module);
        let ModuleSetup { name, signature, config } = module.setup();
        let (id, config) = (module.id, Box::new(config));
        self.tell(Command::Configure { module: id, name, signature, config }).await?;
        info!(module = module.name, "new configuration in force while the module runs");
        self.modules.insert(module.id, module);
        Ok(())
    }

    async fn install(&mut self, module: InstalledModule) -> Result<(), ReloadError> {
        let id = module.id;
        let state_dir = self.state_dir.clone();
        let read = move || ModuleRecords::open(&state_dir).and_then(|records| records.load());
        let (saved, complaints) = tokio::task::spawn_blocking(read).await??;
        complaints.iter().for_each(|text| warn!("{text}"));
        if let Some(reporter) = self.reporter.upgrade() {
            reporter.name(id, &module.name);
        }
        self.os.make_files(&module).await;
        self.os.install(&module).await.map_err(ReloadError::System)?;
        let ModuleSetup { name, signature, config } = module.setup();
        let (config, saved) = (Box::new(config), Box::new(saved.of(id)));
        let told = self.tell(Command::Install { module: id, name, signature, config, saved });
        if let Err(reason) = told.await {
            self.os.remove(id).await;
            return Err(reason);
        }
        info!(module = module.name, "module runs on this node from now on");
        self.modules.insert(id, module);
        self.rests(id).await
    }

    async fn remove(&mut self, id: ModuleId) -> Result<(), ReloadError> {
        // Try again for a while: a module shows STOP a moment before its last records are durable,
        // and cannot be removed until then.
        let command = Command::Remove { module: id };
        let end = tokio::time::Instant::now() + REST_LIMIT;
        while let Err(reason) = self.tell(command.clone()).await {
            if tokio::time::Instant::now() >= end {
                return Err(reason);
            }
            tokio::time::sleep(REST_POLL).await;
        }
        self.os.remove(id).await;
        if let Some(module) = self.modules.remove(&id) {
            info!(module = module.name, "module runs on this node no more");
        }
        Ok(())
    }

    /// Waits until a new module has removed what an earlier run left: it accepts orders only then.
    async fn rests(&self, id: ModuleId) -> Result<(), ReloadError> {
        let end = tokio::time::Instant::now() + REST_LIMIT;
        loop {
            let status = self.inbox.status().await?;
            let module = status.modules.iter().find(|module| module.module == id);
            // A module that does not settle in time is installed nevertheless; its state tells why.
            if module.is_none_or(|module| module.state == State::Stop)
                || tokio::time::Instant::now() >= end
            {
                return Ok(());
            }
            tokio::time::sleep(REST_POLL).await;
        }
    }

    async fn tell(&self, command: Command) -> Result<(), ReloadError> {
        match self.inbox.ask(command).await? {
            Answer::Refused(reason) => Err(ReloadError::Refused(reason)),
            _ => Ok(()),
        }
    }
}
