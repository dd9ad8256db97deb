//! Adds, removes and reconfigures modules while the daemon runs.
//!
//! A reload compares the active module folders with the loaded modules, and changes only the
//! modules that differ. If a change requires a running module to be stopped, the whole reload is
//! refused before anything is changed.

use std::{collections::BTreeMap, path::PathBuf, rc::Rc, sync::Weak, time::Duration};

use havre_core::{
    config::{difference::needs_stop, module::ServiceMode},
    effect::{Answer, Command, LayoutSwitch, SavedModule},
    ids::ModuleId,
    module::ModuleSetup,
    status::State,
    time::Instant,
};
use tracing::{info, warn};

use super::precopy::IncomingModule;
use crate::{
    api::routes::ReloadError,
    events::{report::Reporter, text::EventNames},
    network::cluster::ClusterMembership,
    node::{agent::Inbox, os::Os, server::on_a_thread},
    packages::{InstalledModule, ModuleFolders},
    system::store::ModuleRecords,
    system::tasks,
    volume::link::PeerLinks,
};

/// Before a stopped module is removed, it gets this long to make its records durable. A newly added
/// module gets the same time to remove anything left from when it last ran.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);
const SETTLE_POLL: Duration = Duration::from_millis(20);

/// The modules that the daemon has loaded, and the handles needed to change them.
pub(super) struct RunningModules<O> {
    pub(super) state_dir: PathBuf,
    pub(super) membership: ClusterMembership,
    pub(super) modules: BTreeMap<ModuleId, InstalledModule>,
    pub(super) os: Rc<O>,
    pub(super) inbox: Inbox,
    pub(super) reporter: Weak<Reporter>,
    pub(super) links: PeerLinks,
    pub(super) incoming: BTreeMap<ModuleId, IncomingModule>,
}

/// The change that a reload makes to one module.
#[derive(Debug, PartialEq, Eq)]
enum ModuleStep {
    Remove(ModuleId),
    Replace(ModuleId),
    Configure(ModuleId),
    Install(ModuleId),
}

/// Returns the steps that turn the `running` modules into the `wanted` ones. Removals come first,
/// because a new module may reuse the id, name or address of a removed module.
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
    /// Reloads the active modules and applies the differences to the node.
    pub(super) async fn change(&mut self) -> Result<(), ReloadError> {
        let (state_dir, membership) = (self.state_dir.clone(), self.membership.clone());
        let read = move || ModuleFolders::of(&state_dir).active(membership.config());
        let mut wanted = tasks::spawn_blocking(read).await??;
        let steps = steps(&self.modules, &wanted);
        let status = self.inbox.status().await?;
        let must_be_stopped = |step: &ModuleStep| match step {
            ModuleStep::Remove(id) | ModuleStep::Replace(id) => Some(*id),
            ModuleStep::Configure(_) | ModuleStep::Install(_) => None,
        };
        let running: Vec<String> = (status.modules.iter())
            .filter(|module| module.state != State::Stop)
            .filter(|module| steps.iter().filter_map(must_be_stopped).any(|id| id == module.module))
            .map(|module| module.name.clone())
            .collect();
        if !running.is_empty() {
            return Err(ReloadError::NeedsStop(running));
        }
        for step in steps {
            match step {
                ModuleStep::Remove(id) => self.remove(id).await?,
                ModuleStep::Replace(id) => {
                    let replaced = status.modules.iter().find(|module| module.module == id);
                    let starts_at = replaced.and_then(|module| module.starts_at);
                    self.remove(id).await?;
                    self.install(wanted.remove(&id).expect("it is wanted"), starts_at).await?;
                }
                ModuleStep::Install(id) => {
                    self.install(wanted.remove(&id).expect("it is wanted"), None).await?;
                }
                ModuleStep::Configure(id) => {
                    self.configure(wanted.remove(&id).expect("it is wanted")).await?;
                }
            }
        }
        Ok(())
    }

    /// Makes the node use the layout that is on its disk. The call can be repeated after a failure.
    pub(super) async fn switch_layout(&mut self) -> anyhow::Result<()> {
        let state_dir = self.state_dir.clone();
        let (membership, wanted) = on_a_thread(move || {
            let membership = ClusterMembership::load(&state_dir)?;
            let wanted = ModuleFolders::of(&state_dir).active(membership.config())?;
            anyhow::Ok((membership, wanted))
        })
        .await?;
        let (cluster, security) = (membership.config(), membership.stream_security()?);
        if cluster != self.membership.config() {
            let setups = wanted.iter().map(|(id, module)| (*id, module.setup())).collect();
            let switch = LayoutSwitch::new(self.membership.config(), cluster, setups);
            // The links come first, because the node tells its data paths to adopt them.
            self.links.switch_layout(membership.clone(), security, wanted.values());
            self.submit(Command::SwitchLayout(Box::new(switch))).await?;
            if let Some(reporter) = self.reporter.upgrade() {
                reporter.name_nodes(EventNames { nodes: cluster.nodes.clone() });
            }
            // The node has not switched a farm whose nodes change. The reload below reinstalls it.
            for (id, new) in wanted {
                let is_farm = new.config.service.mode == ServiceMode::Farm;
                if let Some(old) = self.modules.get_mut(&id)
                    && (!is_farm || old.signature == new.signature)
                {
                    *old = new;
                }
            }
            self.inbox.switch_keys(membership.identity());
            self.membership = membership.clone();
        }
        let state_dir = self.state_dir.clone();
        on_a_thread(move || super::layout::retire_moved_modules(&state_dir, &membership)).await?;
        Ok(self.change().await?)
    }

    /// Makes the node use the keys and certificates of `installed`. Returns whether they are new.
    /// Open streams stay, so replication is not interrupted.
    pub(super) fn renew(&mut self, installed: ClusterMembership) -> anyhow::Result<bool> {
        let Some(renewed) = self.membership.renewed_by(installed) else { return Ok(false) };
        self.links.switch_certificates(renewed.stream_security()?);
        self.inbox.switch_keys(renewed.identity());
        self.membership = renewed;
        Ok(true)
    }

    async fn configure(&mut self, module: InstalledModule) -> Result<(), ReloadError> {
        self.os.make_files(&module).await;
        // Pass the new configuration to `self.os` before sending the command. The command restarts
        // the checkers' programs, which must see the new configuration.
        self.os.configure(&module);
        let ModuleSetup { name, signature, config } = module.setup();
        let (id, config) = (module.id, Box::new(config));
        self.submit(Command::Configure { module: id, name, signature, config }).await?;
        info!(module = module.name, "new configuration in force while the module runs");
        self.modules.insert(module.id, module);
        Ok(())
    }

    async fn install(
        &mut self,
        module: InstalledModule,
        starts_at: Option<Instant>,
    ) -> Result<(), ReloadError> {
        let id = module.id;
        let state_dir = self.state_dir.clone();
        let read = move || ModuleRecords::open(&state_dir).and_then(|records| records.load());
        let (saved, warnings) = tasks::spawn_blocking(read).await??;
        warnings.iter().for_each(|text| warn!("{text}"));
        if let Some(reporter) = self.reporter.upgrade() {
            reporter.name(id, &module.name);
        }
        self.os.make_files(&module).await;
        self.install_resources(&module).await.map_err(ReloadError::System)?;
        let ModuleSetup { name, signature, config } = module.setup();
        let (config, saved) =
            (Box::new(config), Box::new(SavedModule { starts_at, ..saved.of(id) }));
        let installed =
            self.submit(Command::Install { module: id, name, signature, config, saved });
        if let Err(reason) = installed.await {
            self.os.remove(id).await;
            return Err(reason);
        }
        info!(module = module.name, "module added to this node");
        self.modules.insert(id, module);
        self.wait_until_settled(id).await
    }

    async fn remove(&mut self, id: ModuleId) -> Result<(), ReloadError> {
        // Retry for a while. A module shows STOP shortly before its last records are durable, and
        // it cannot be removed until they are.
        let command = Command::Remove { module: id };
        let end = tokio::time::Instant::now() + SETTLE_LIMIT;
        while let Err(reason) = self.submit(command.clone()).await {
            if tokio::time::Instant::now() >= end {
                return Err(reason);
            }
            tokio::time::sleep(SETTLE_POLL).await;
        }
        self.os.remove(id).await;
        if let Some(module) = self.modules.remove(&id) {
            info!(module = module.name, "module removed from this node");
        }
        Ok(())
    }

    /// Waits until a newly added module has removed anything left from when it last ran. The module
    /// accepts no commands before then.
    async fn wait_until_settled(&self, id: ModuleId) -> Result<(), ReloadError> {
        let end = tokio::time::Instant::now() + SETTLE_LIMIT;
        loop {
            let status = self.inbox.status().await?;
            let module = status.modules.iter().find(|module| module.module == id);
            // The module stays installed even if it does not settle in time. Its state shows the
            // reason.
            if module.is_none_or(|module| module.state == State::Stop)
                || tokio::time::Instant::now() >= end
            {
                return Ok(());
            }
            tokio::time::sleep(SETTLE_POLL).await;
        }
    }

    async fn submit(&self, command: Command) -> Result<(), ReloadError> {
        match self.inbox.ask(command).await? {
            Answer::Refused(reason) => Err(ReloadError::Refused(reason)),
            _ => Ok(()),
        }
    }
}
