//! Decides which modules start with the daemon, and holds those starts back for `boot_delay`.

use super::{DaemonOrigin, Node, configure::unknown_module, heartbeats::PeerHeartbeats};
use crate::{
    config::module::BootPolicy,
    effect::{Answer, Effect, ModuleCommand, SavedState},
    ids::{Incarnation, ModuleId, RequestId},
    machine::{Machine, Out},
    module::{ModuleInput, ModuleStart, Promises},
    status::{ModuleStatus, RefusalCode},
    time::Instant,
};

const fn is_stop(command: ModuleCommand) -> bool {
    matches!(command, ModuleCommand::Stop | ModuleCommand::ForceStop | ModuleCommand::Shutdown)
}

impl Node {
    pub(super) fn booted(
        &mut self,
        now: Instant,
        incarnation: Incarnation,
        saved: &SavedState,
        out: &mut Out<Effect>,
    ) {
        self.incarnation = incarnation;
        for id in self.config.cluster.node_ids() {
            if id != self.config.node {
                self.peers.insert(id, PeerHeartbeats::new(incarnation, &self.pulses, now));
            }
        }
        let ids: Vec<ModuleId> = self.config.modules.keys().copied().collect();
        for id in ids {
            let saved_module = saved.of(id);
            let service = &self.config.modules[&id].config.service;
            let continues =
                self.origin == DaemonOrigin::Restart && saved_module.record.shall_continue();
            let starts = match service.boot {
                _ if continues => true,
                BootPolicy::On => true,
                BootPolicy::Auto => saved_module.record.shall_continue(),
                BootPolicy::Off => false,
                BootPolicy::Ignore => saved_module.checks.switches.boot.unwrap_or(false),
            };
            let delayed = starts && !continues && !service.boot_delay.is_zero();
            if delayed {
                self.boots.insert(id, now + service.boot_delay);
            }
            let promises = Promises::NONE;
            let beginning =
                ModuleStart { incarnation, saved: saved_module, last_number: 0, promises };
            let mut module = self.make(now, id, &beginning);
            let running = saved.running.get(&id).copied();
            let start = starts && !delayed;
            module.handle(now, ModuleInput::Booted { start, running }, out);
            if !starts && running.is_none() {
                module.handle(now, ModuleInput::StaysStopped, out);
            }
            self.restrain_new(now, id, &mut module, out);
            self.modules.insert(id, module);
        }
        self.start_farm_sessions(now);
    }

    pub(super) fn start_due_modules(&mut self, now: Instant, out: &mut Out<Effect>) {
        for (id, _) in self.boots.extract_if(.., |_, at| now >= *at) {
            if let Some(module) = self.modules.get_mut(&id) {
                module.handle(now, ModuleInput::Started, out);
            }
        }
    }

    /// Passes a command to a module. A stop cancels a delayed start, and so does any other command
    /// that the module accepts.
    pub(super) fn command_module(
        &mut self,
        now: Instant,
        request: RequestId,
        id: ModuleId,
        command: ModuleCommand,
        out: &mut Out<Effect>,
    ) {
        let Some(module) = self.modules.get_mut(&id) else {
            return out.push(Effect::Answer { request, answer: unknown_module(id) });
        };
        let cancels = is_stop(command) && self.boots.remove(&id).is_some();
        if cancels && command != ModuleCommand::Shutdown {
            module.handle(now, ModuleInput::StaysStopped, out);
        }
        let mut effects = Out::new();
        module.handle(now, ModuleInput::Commanded(request, command), &mut effects);
        for mut effect in effects.drain() {
            if let Effect::Answer { request: answered, answer } = &mut effect
                && *answered == request
            {
                match answer {
                    Answer::Refused(it) if cancels && it.code == RefusalCode::AlreadyStopped => {
                        *answer = Answer::Accepted;
                    }
                    Answer::Accepted => drop(self.boots.remove(&id)),
                    _ => {}
                }
            }
            out.push(effect);
        }
    }

    pub(super) fn show_delayed_start(&self, status: &mut ModuleStatus) {
        status.starts_at = self.boots.get(&status.module).copied();
        if status.starts_at.is_some() {
            let stops = status.commands.iter_mut().filter(|it| is_stop(it.command));
            stops.for_each(|it| it.refusal = None);
        }
    }
}
