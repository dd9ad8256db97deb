//! Answers the questions of checkers, and watches what they watch.
//!
//! Each watch is a task of the agent's thread that sleeps until the kernel reports a change; each
//! question is a future of the agent. Whatever reads many files runs on a thread of its own.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use havre_core::{
    ids::ModuleId,
    probe::{Finding, Probe},
};
use tokio::task::{AbortHandle, spawn_local};

use super::{
    CheckerKey, ProbeError, SystemProbes, first_address, ping,
    processes::{self, ProcessOrigin},
};
use crate::{
    api::remote::RemoteNodes,
    node::{agent::Inbox, server::on_a_thread},
    system::{probe as sockets, script::ScriptPlace},
};

/// Why neither a checker's program nor a handler can run.
const NO_USER: &str = "the module has no <user>: no program runs";

/// What is asked and watched for the checkers of a node.
pub(crate) struct Probes<P: SystemProbes> {
    inbox: Inbox,
    scripts: RefCell<BTreeMap<ModuleId, Rc<P::Programs>>>,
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

    /// Sets where the programs of a module are; `None` if none may run.
    pub(crate) fn place(&self, module: ModuleId, place: Option<ScriptPlace>) {
        let mut all = self.scripts.borrow_mut();
        match place {
            Some(place) => all.insert(module, Rc::new(P::programs(place))),
            None => all.remove(&module),
        };
    }

    fn scripts(&self, asker: CheckerKey) -> Option<Rc<P::Programs>> {
        self.scripts.borrow().get(&asker.0).cloned()
    }

    fn search(
        &self,
        asker: CheckerKey,
        name: &str,
        expressions: [Option<String>; 2],
        enough: u32,
    ) -> Result<P::Processes, ProbeError> {
        let mut origins = self.origins.borrow_mut();
        let origin = origins.entry(asker).or_insert_with(|| ProcessOrigin::new(enough)).clone();
        let [on_name, on_line] = expressions.each_ref().map(Option::as_deref);
        P::processes(name, on_name, on_line, origin, self.scripts(asker).as_deref())
    }

    pub(crate) async fn ask(
        &self,
        asker: CheckerKey,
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
            Probe::Program { exec, args } => match self.scripts(asker) {
                Some(scripts) => self.system.run(asker, &exec, &args, &scripts, limit).await,
                None => Finding::Unable(NO_USER.to_owned()),
            },
            Probe::Repair { exec } => match self.scripts(asker) {
                Some(scripts) => self.system.repair(asker, &exec, &scripts, limit).await,
                None => Finding::Unable(NO_USER.to_owned()),
            },
            Probe::Processes { name, name_regex, arg_regex, enough } => {
                match self.search(asker, &name, [name_regex, arg_regex], enough) {
                    Ok(search) => on_a_thread(move || processes::count(&search)).await,
                    Err(error) => Finding::Unable(error.to_string()),
                }
            }
            Probe::Service { name } => on_a_thread(move || P::service(&name)).await,
            Probe::Interface { local_addr } => on_a_thread(move || P::link_of(local_addr)).await,
            Probe::Address { addr, exclusive } => match first_address(&addr).await {
                Ok(addr) if exclusive => on_a_thread(move || P::held(addr)).await,
                Ok(addr) => on_a_thread(move || P::is_set(addr)).await,
                Err(error) => Finding::Unable(error.to_string()),
            },
        }
    }

    /// Starts a watch, if `what` can be watched. Anything else is only asked at each period.
    pub(crate) fn watch(&self, asker: CheckerKey, what: Probe) {
        let inbox = self.inbox.clone();
        let report = move |finding| inbox.checked(asker.0, asker.1, finding);
        let task = match what {
            Probe::Processes { name, name_regex, arg_regex, enough } => {
                match self.search(asker, &name, [name_regex, arg_regex], enough) {
                    Ok(search) => spawn_local(processes::watch(search, report)),
                    Err(error) => return report(Finding::Unable(error.to_string())),
                }
            }
            Probe::Service { name } => spawn_local(P::watch_service(name, report)),
            Probe::Interface { local_addr } => {
                spawn_local(P::watch_network(move || P::link_of(local_addr), report))
            }
            Probe::Address { addr, .. } => match addr.parse() {
                // Whether another host has the address too is asked at each period.
                Ok(addr) => spawn_local(P::watch_network(move || P::is_set(addr), report)),
                Err(_) => return,
            },
            _ => return,
        };
        let before = self.watches.borrow_mut().insert(asker, task.abort_handle());
        before.iter().for_each(AbortHandle::abort);
    }

    /// Ends the watch of a checker, and kills its program.
    pub(crate) fn unwatch(&self, asker: CheckerKey) {
        if let Some(watch) = self.watches.borrow_mut().remove(&asker) {
            watch.abort();
        }
        self.origins.borrow_mut().remove(&asker);
        self.system.kill(asker);
    }
}

impl<P: SystemProbes> Drop for Probes<P> {
    fn drop(&mut self) {
        self.watches.borrow().values().for_each(AbortHandle::abort);
    }
}
