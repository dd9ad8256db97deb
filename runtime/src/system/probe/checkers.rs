//! Runs the probes and watches of a node's checkers. A *probe* tests something once. A *watch*
//! reports every change.
//!
//! Each watch is a task on the thread of the agent (the node's event loop). The task sleeps until
//! the kernel reports a change. Each probe is a future that the agent polls. Work that reads many
//! files runs on a blocking thread.

use std::{cell::RefCell, collections::BTreeMap, path::Path, rc::Rc, sync::Arc, time::Duration};

use havre_core::{
    ids::ModuleId,
    probe::{Finding, Probe},
};
use tokio::{
    task::{AbortHandle, spawn_local},
    time::Instant,
};

use super::{
    CheckerKey, ProbeError, SystemProbes,
    fallback::FallbackProbe,
    first_address, ping,
    processes::{self, ProcessOrigin},
};
use crate::{
    api::remote::RemoteNodes,
    node::{agent::Inbox, server::on_a_thread},
    packages::InstalledModule,
    system::{probe as sockets, script::ScriptPlace},
};

/// The error for a module without a `<user>` element. Such a module can run neither checker
/// programs nor handlers.
const NO_USER: &str = "the module has no <user> element, so it cannot run programs";

struct ModulePrograms<P: SystemProbes> {
    programs: P::Programs,
    fallback: FallbackProbe,
}

/// The probes and watches of all checkers on a node.
pub(crate) struct Probes<P: SystemProbes> {
    inbox: Inbox,
    scripts: RefCell<BTreeMap<ModuleId, Rc<ModulePrograms<P>>>>,
    neighbours: Option<Arc<RemoteNodes>>,
    watches: RefCell<BTreeMap<CheckerKey, AbortHandle>>,
    origins: RefCell<BTreeMap<CheckerKey, ProcessOrigin>>,
    system: P,
}

impl<P: SystemProbes> Probes<P> {
    pub(crate) fn new(inbox: Inbox, neighbours: Option<Arc<RemoteNodes>>) -> Self {
        let (scripts, watches, origins, system) = Default::default();
        Self { inbox, scripts, neighbours, watches, origins, system }
    }

    /// Lets the module's checkers run its programs, if it has a `<user>` element.
    pub(crate) fn configure(&self, state_dir: &Path, module: &InstalledModule) {
        let Some(place) = ScriptPlace::of(state_dir, module) else { return self.remove(module.id) };
        let fallback = FallbackProbe::of(&module.name, &module.config, &place.user_var);
        let programs = ModulePrograms { programs: P::programs(place), fallback };
        self.scripts.borrow_mut().insert(module.id, Rc::new(programs));
    }

    pub(crate) fn remove(&self, module: ModuleId) {
        self.scripts.borrow_mut().remove(&module);
    }

    fn scripts(&self, checker: CheckerKey) -> Option<Rc<ModulePrograms<P>>> {
        self.scripts.borrow().get(&checker.0).cloned()
    }

    fn search(
        &self,
        checker: CheckerKey,
        name: &str,
        expressions: [Option<String>; 2],
        enough: u32,
    ) -> Result<P::Processes, ProbeError> {
        let mut origins = self.origins.borrow_mut();
        let origin = origins.entry(checker).or_insert_with(|| ProcessOrigin::new(enough)).clone();
        let [on_name, on_line] = expressions.each_ref().map(Option::as_deref);
        let module = self.scripts(checker);
        P::processes(name, on_name, on_line, origin, module.as_ref().map(|it| &it.programs))
    }

    pub(crate) async fn probe(
        &self,
        checker: CheckerKey,
        what: Probe,
        limit: Option<Duration>,
    ) -> Finding {
        match what {
            Probe::Tcp { addr, port } => sockets::connects(&addr, port, limit).await,
            Probe::Ping { hosts } => ping::any_answers::<P>(hosts, limit).await,
            Probe::Module { name, addr, secure: true, .. } => match &self.neighbours {
                Some(nodes) => sockets::module_of_node(nodes, &name, &addr, limit).await,
                None => Finding::Unable("this daemon has no port for other nodes".to_owned()),
            },
            Probe::Module { name, addr, port, .. } => {
                sockets::module(&name, &addr, port, limit).await
            }
            Probe::Program { exec, args } => match self.scripts(checker) {
                Some(module) => {
                    let deadline = limit.and_then(|it| Instant::now().checked_add(it));
                    let ran = self.system.run(checker, &exec, &args, &module.programs, limit);
                    module
                        .fallback
                        .refine::<P>(checker.1, ran.await, &module.programs, deadline)
                        .await
                }
                None => Finding::Unable(NO_USER.to_owned()),
            },
            Probe::Repair { exec } => match self.scripts(checker) {
                Some(module) => self.system.repair(checker, &exec, &module.programs, limit).await,
                None => Finding::Unable(NO_USER.to_owned()),
            },
            Probe::Processes { name, name_regex, arg_regex, enough } => {
                match self.search(checker, &name, [name_regex, arg_regex], enough) {
                    Ok(search) => on_a_thread(move || processes::count(&search)).await,
                    Err(error) => Finding::Unable(error.to_string()),
                }
            }
            Probe::Service { name } => on_a_thread(move || P::service(&name)).await,
            Probe::Interface { local_addr } => on_a_thread(move || P::link_of(local_addr)).await,
            Probe::ClientNetwork(asked) => on_a_thread(move || P::client_network(&asked)).await,
            Probe::Address { addr, exclusive } => match first_address(&addr).await {
                Ok(addr) if exclusive => on_a_thread(move || P::held(addr)).await,
                Ok(addr) => on_a_thread(move || P::is_set(addr)).await,
                Err(error) => Finding::Unable(error.to_string()),
            },
        }
    }

    /// Starts a watch, if `what` can be watched. Anything else is only probed periodically.
    pub(crate) fn watch(&self, checker: CheckerKey, what: Probe) {
        let inbox = self.inbox.clone();
        let report = move |finding| inbox.checked(checker.0, checker.1, finding);
        let task = match what {
            Probe::Processes { name, name_regex, arg_regex, enough } => {
                match self.search(checker, &name, [name_regex, arg_regex], enough) {
                    Ok(search) => spawn_local(processes::watch(search, report)),
                    Err(error) => return report(Finding::Unable(error.to_string())),
                }
            }
            Probe::Service { name } => spawn_local(P::watch_service(name, report)),
            Probe::Interface { local_addr } => {
                spawn_local(P::watch_network(move || P::link_of(local_addr), report))
            }
            Probe::Address { addr, .. } => match addr.parse() {
                // Only the periodic probe checks whether another host has the address too.
                Ok(addr) => spawn_local(P::watch_network(move || P::is_set(addr), report)),
                Err(_) => return,
            },
            _ => return,
        };
        let before = self.watches.borrow_mut().insert(checker, task.abort_handle());
        before.iter().for_each(AbortHandle::abort);
    }

    /// Stops a checker's watch and kills its program.
    pub(crate) fn unwatch(&self, checker: CheckerKey) {
        if let Some(watch) = self.watches.borrow_mut().remove(&checker) {
            watch.abort();
        }
        self.origins.borrow_mut().remove(&checker);
        self.system.kill(checker);
    }
}

impl<P: SystemProbes> Drop for Probes<P> {
    fn drop(&mut self) {
        self.watches.borrow().values().for_each(AbortHandle::abort);
    }
}
