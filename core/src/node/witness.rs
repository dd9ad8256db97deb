//! Monitors whether the witness responds. The monitor runs only while a module on this node depends
//! on the witness.

use super::Node;
use crate::{
    effect::{Effect, Route},
    event::{Event, EventKind},
    ids::{ModuleId, NodeId},
    machine::{Machine, Out},
    module::Module,
    quorum::monitor::{NO_MODULE, WitnessMonitor, WitnessMonitorAction, WitnessMonitorInput},
    status::{Arbiter, ModuleStatus, State},
    time::Instant,
    wire::message::{Message, WitnessAnswer, WitnessVerb},
};

const TWINS: &str = "the nodes reach two different copies of the witness, so neither grants a \
    failover; make the witness's name lead to the primary's copy on every node, and switch the \
    other copy off; if this message stays while the other node is powered off, bring that node \
    back, or keep it off and run `havre prim --without-witness`, which may lose its latest writes";

impl Node {
    /// Returns whether the witness responds, or `None` if no module depends on a witness.
    pub(super) fn witness_answers(&self) -> Option<bool> {
        self.asks_witness().then(|| {
            self.witness.as_ref().is_some_and(WitnessMonitor::answers) && !self.twins.are_proven()
        })
    }

    pub(super) fn status_of(&self, module: &Module, now: Instant) -> ModuleStatus {
        let mut status = module.status(now);
        self.show_delayed_start(&mut status);
        if let Some(safeguards) = &mut status.safeguards {
            safeguards.witness_problem = self.witness_problem().filter(|_| module.asks_witness());
            safeguards.witness_switched_off =
                self.config.cluster.witness.is_some() && safeguards.arbiter != Arbiter::Witness;
        }
        status
    }

    pub(super) fn witness_deadline(&self) -> Option<Instant> {
        self.witness.as_ref().filter(|_| self.asks_witness())?.deadline()
    }

    fn asks_witness(&self) -> bool {
        self.modules.values().any(Module::asks_witness)
    }

    /// Returns whether the reply counts. Beside a second witness, only a primary uses its own.
    pub(super) fn witness_heard(
        &mut self,
        now: Instant,
        module: ModuleId,
        answer: &WitnessAnswer,
        out: &mut Out<Effect>,
    ) -> bool {
        if let (NO_MODULE, WitnessAnswer::RefusedEpoch { epoch }) = (module, answer) {
            let was_proven = self.twins.are_proven();
            self.twins.note_reply(epoch.0);
            if self.twins.are_proven() && !was_proven {
                out.push(Effect::Notify(Event {
                    module: None,
                    kind: EventKind::Failure(TWINS.to_owned()),
                }));
            }
        }
        let mut actions = Out::new();
        if let Some(monitor) = &mut self.witness {
            monitor.handle(now, WitnessMonitorInput::Answered, &mut actions);
        }
        self.push_effects(actions, out);
        !self.twins.are_proven() || self.modules.get(&module).is_some_and(is_primary)
    }

    pub(super) fn witness_problem(&self) -> Option<String> {
        self.twins.are_proven().then(|| TWINS.to_owned())
    }

    /// Sends a status request to the witness if one is due.
    pub(super) fn poll_witness(&mut self, now: Instant, out: &mut Out<Effect>) {
        // Keep the monitor even if no module needs the witness any more. A new monitor would reuse
        // request numbers, and the witness ignores numbers that it has already seen.
        if !self.asks_witness() {
            return;
        }
        let incarnation = self.incarnation;
        let monitor = self.witness.get_or_insert_with(|| WitnessMonitor::new(incarnation, now));
        if self.twins.are_suspected() {
            monitor.handle(now, WitnessMonitorInput::Doubted, &mut Out::new());
        }
        if monitor.deadline().is_some_and(|at| now >= at) {
            let mut actions = Out::new();
            monitor.handle_timeout(now, &mut actions);
            self.push_effects(actions, out);
        }
    }

    fn push_effects(&self, mut actions: Out<WitnessMonitorAction>, out: &mut Out<Effect>) {
        for action in actions.drain() {
            out.push(match action {
                WitnessMonitorAction::Ask(mut request) => {
                    let holds_lease = |it| Module::asks_witness(it) && is_primary(it);
                    if self.twins.look_alike() && self.modules.values().any(holds_lease) {
                        request.verb = WitnessVerb::DISTINGUISH;
                    }
                    let message = Message::Witness { module: NO_MODULE, request };
                    Effect::Send { to: NodeId::WITNESS, route: Route::All, message, after: None }
                }
                WitnessMonitorAction::Changed { answers: true } => {
                    let text = "the witness answers again".to_owned();
                    Effect::Notify(Event { module: None, kind: EventKind::Message(text) })
                }
                WitnessMonitorAction::Changed { answers: false } => {
                    let text = "the witness does not answer, so no failover is possible if a node \
                        is lost; check that `havre witness` is running on the witness host and \
                        that its UDP port is open"
                        .to_owned();
                    Effect::Notify(Event { module: None, kind: EventKind::Warning(text) })
                }
            });
        }
    }
}

fn is_primary(module: &Module) -> bool {
    matches!(module.shown().0, State::Prim | State::Alone)
}
