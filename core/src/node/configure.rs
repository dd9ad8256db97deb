//! Adds, removes and reconfigures modules while the node runs.
//!
//! All modules share the heartbeats, so the heartbeat intervals may change. Apart from that, the
//! other modules are not affected. A new module begins in STOP. It first removes whatever an
//! earlier run may have left behind, just as every module does when the daemon starts.

use std::{collections::BTreeMap, time::Duration};

use super::{Node, PeerHeartbeats, pulses_of};
use crate::{
    config::difference::needs_stop,
    effect::{Answer, Command, Effect, SavedModule},
    ids::{LinkId, ModuleId, NodeId},
    machine::{Machine, Out},
    module::{self, LocalNode, Module, ModuleSetup, ModuleStart, NumberedModule, Promises},
    status::RefusalCode,
    time::Instant,
};

/// If a change of the configuration makes the heartbeat intervals longer, the node keeps the old
/// intervals for this long. The delay is needed because the peer may receive the longer timeouts
/// later than this node.
pub(super) const PULSE_GRACE: Duration = Duration::from_secs(30);
/// A reinstalled module must not reuse the command numbers of its predecessor. Its numbering
/// therefore starts at the time since boot in nanoseconds, shifted right by this many bits. That
/// value grows by about 60 000 a second, far faster than a module issues commands. It fits into 46
/// bits for 36 years.
const NUMBER_SHIFT: u32 = 14;

pub(super) fn unknown_module(id: ModuleId) -> Answer {
    Answer::refused(
        RefusalCode::UnknownModule,
        format!("no module has number {}: see `havre module list`", id.0),
    )
}

impl Node {
    /// Returns the name of a module that this node runs.
    pub fn name_of(&self, module: ModuleId) -> Option<&str> {
        self.config.modules.get(&module).map(|setup| setup.name.as_str())
    }

    /// Installs, removes or reconfigures a module, or refuses the command.
    pub(super) fn change(
        &mut self,
        now: Instant,
        command: Command,
        out: &mut Out<Effect>,
    ) -> Answer {
        match command {
            Command::Configure { module, name, signature, config } => {
                let setup = ModuleSetup { name, signature, config: *config };
                self.configure(now, module, setup, out)
            }
            Command::Install { module, name, signature, config, saved } => {
                let setup = ModuleSetup { name, signature, config: *config };
                self.install(now, module, setup, *saved, out)
            }
            Command::Remove { module } => self.remove(now, module),
            Command::Restrain(restraint) => self.restrain(now, restraint, out),
            Command::SwitchLayout(switch) => self.switch_layout(now, *switch, out),
            other => Answer::refused(
                RefusalCode::UnknownCommand,
                format!("this command does not install, remove or configure a module: {other:?}"),
            ),
        }
    }

    /// Applies a new configuration to a module, if the change is allowed now.
    fn configure(
        &mut self,
        now: Instant,
        id: ModuleId,
        setup: ModuleSetup,
        out: &mut Out<Effect>,
    ) -> Answer {
        let refused =
            |code, text: &str| Answer::refused(code, format!("module {}: {text}", setup.name));
        let (Some(module), Some(old)) = (self.modules.get_mut(&id), self.config.modules.get(&id))
        else {
            return refused(RefusalCode::Conflict, "this node does not run the module");
        };
        if needs_stop(&old.config, &setup.config) || old.name != setup.name {
            return refused(RefusalCode::NeedsStop, "such a change needs a stop");
        }
        if let Some(why) = module.busy() {
            return refused(
                RefusalCode::NotReady,
                &format!("{why}; try again later, or stop it first"),
            );
        }
        module.configure(
            now,
            NumberedModule { id, setup: &setup },
            LocalNode { cluster: &self.config.cluster, node: self.config.node },
            out,
        );
        self.config.modules.insert(id, setup);
        self.adjust_pulses(now);
        Answer::Accepted
    }

    fn install(
        &mut self,
        now: Instant,
        id: ModuleId,
        setup: ModuleSetup,
        saved: SavedModule,
        out: &mut Out<Effect>,
    ) -> Answer {
        let same = |(other, known): (&ModuleId, &ModuleSetup)| {
            (*other == id || known.name == setup.name).then(|| known.name.clone())
        };
        if let Some(name) = self.config.modules.iter().find_map(same) {
            return Answer::refused(
                RefusalCode::Conflict,
                format!("this node runs module {name} already"),
            );
        }
        self.boots.extend(saved.starts_at.map(|at| (id, at)));
        let beginning = ModuleStart {
            incarnation: self.incarnation,
            saved,
            last_number: now.as_nanos() >> NUMBER_SHIFT,
            promises: self.promises.remove(&id).unwrap_or(Promises::NONE),
        };
        self.config.modules.insert(id, setup);
        let mut module = self.make(now, id, &beginning);
        let input = module::ModuleInput::Booted { start: false, running: None };
        module.handle(now, input, out);
        self.restrain_new(now, id, &mut module, out);
        self.modules.insert(id, module);
        self.adjust_pulses(now);
        self.start_farm_sessions(now);
        Answer::Accepted
    }

    fn remove(&mut self, now: Instant, id: ModuleId) -> Answer {
        let Some(module) = self.modules.get(&id) else { return unknown_module(id) };
        if !module.is_at_rest() {
            let name = self.config.modules.get(&id).map_or("", |setup| setup.name.as_str());
            return Answer::refused(
                RefusalCode::NeedsStop,
                format!("module {name} is not stopped yet: stop it first"),
            );
        }
        self.promises.insert(id, module.promises());
        self.modules.remove(&id);
        self.boots.remove(&id);
        self.config.modules.remove(&id);
        self.adjust_pulses(now);
        self.start_farm_sessions(now);
        Answer::Accepted
    }

    /// Creates the state machine of a configured module.
    pub(super) fn make(&mut self, now: Instant, id: ModuleId, beginning: &ModuleStart) -> Module {
        beginning.saved.record.unfinished.other_witness.inspect(|it| self.twins.recall(*it));
        let rng = self.rng.split(u64::from(id.0));
        let setup = self.config.modules.get(&id).expect("only configured modules are made");

        Module::new(
            NumberedModule { id, setup },
            LocalNode { cluster: &self.config.cluster, node: self.config.node },
            beginning,
            rng,
            now,
        )
    }

    /// Starts a heartbeat session with every node that is in a farm with this node.
    pub(super) fn start_farm_sessions(&mut self, now: Instant) {
        let shared = |id: &NodeId| self.modules.values().any(|module| module.has_member(*id));
        self.farm_members = self.peers.keys().copied().filter(shared).collect();
        // Keep an existing session, so that its heartbeat numbers continue.
        for id in &self.farm_members {
            let new = || PeerHeartbeats::new(self.incarnation, &self.farm_pulses, now);
            self.farm_peers.entry(*id).or_insert_with(new);
        }
    }

    /// Applies the configured heartbeat intervals. Shorter intervals apply immediately, and longer
    /// intervals apply after [`PULSE_GRACE`].
    pub(super) fn adjust_pulses(&mut self, now: Instant) {
        let faster = |now: &BTreeMap<LinkId, Duration>, wanted: BTreeMap<LinkId, Duration>| {
            let least = |(link, pulse): (LinkId, Duration)| {
                (link, now.get(&link).map_or(pulse, |before| pulse.min(*before)))
            };
            wanted.into_iter().map(least).collect::<BTreeMap<_, _>>()
        };
        self.pulses = faster(&self.pulses, pulses_of(&self.config, false));
        self.farm_pulses = faster(&self.farm_pulses, pulses_of(&self.config, true));
        for peer in self.peers.values_mut() {
            peer.use_links(&self.pulses, now);
        }
        for peer in self.farm_peers.values_mut() {
            peer.use_links(&self.farm_pulses, now);
        }
        self.slower_at = Some(now + PULSE_GRACE);
    }

    /// Applies the longer heartbeat intervals if the peers have had enough time to receive the new
    /// configuration.
    pub(super) fn slow_down(&mut self, now: Instant) {
        if self.slower_at.take_if(|at| now >= *at).is_some() {
            self.pulses = pulses_of(&self.config, false);
            self.farm_pulses = pulses_of(&self.config, true);
        }
    }
}
