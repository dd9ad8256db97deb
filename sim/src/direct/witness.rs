//! Drives the state machine of the witness and carries out its actions.

use havre_core::{
    ids::NodeId,
    machine::{Machine as _, Out},
    quorum::witness::{WitnessAction, WitnessInput},
    wire::message::Message,
};

use crate::{
    direct::{
        DirectEngine, MODULE,
        event::{MachineInput, SimulatedEvent},
        machine::Daemon,
    },
    disk::DiskTicket,
    fact::Fact,
    net::HostId,
};

/// The name of the file that holds the witness's record.
pub(super) const WITNESS_FILE: &str = "witness";

pub(super) fn witness_file(module: havre_core::ids::ModuleId) -> String {
    if module == MODULE { WITNESS_FILE.into() } else { format!("{WITNESS_FILE}-{module}") }
}

type WitnessActions = Out<WitnessAction<havre_core::ids::ModuleId>>;

impl DirectEngine<'_> {
    pub(super) fn witness_receive(&mut self, host: HostId, from: NodeId, message: Message) {
        if let Message::Witness { module, request } = message {
            self.roster.note_lease_request(host, self.machines[host.index()].clock.local(self.now));
            self.witness_input(host, WitnessInput::Asked { key: module, from, request });
        }
    }

    fn witness_input(&mut self, host: HostId, input: WitnessInput<havre_core::ids::ModuleId>) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let local = machine.clock.local(now);
        let Daemon::Witness(daemon) = &mut machine.daemon else { return };
        let mut out = std::mem::take(&mut daemon.out);
        daemon.witness.handle(local, input, &mut out);
        self.perform_witness_actions(host, out);
    }

    pub(super) fn wake_witness(&mut self, host: HostId) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let local = machine.clock.local(now);
        let Daemon::Witness(daemon) = &mut machine.daemon else { return };
        daemon.wake = None;
        let mut out = std::mem::take(&mut daemon.out);
        if daemon.witness.deadline().is_some_and(|at| local >= at) {
            daemon.witness.handle_timeout(local, &mut out);
        }
        self.perform_witness_actions(host, out);
    }

    fn perform_witness_actions(&mut self, host: HostId, mut out: WitnessActions) {
        for action in out.drain() {
            match action {
                WitnessAction::Persist { op, key, record } => {
                    let bytes = serde_json::to_vec(&record).expect("a record is plain data");
                    let now = self.now;
                    let machine = &mut self.machines[host.index()];
                    let disk = &mut machine.disk;
                    let Daemon::Witness(daemon) = &mut machine.daemon else { return };
                    daemon.store.push((op, key, record), witness_file(key), bytes);
                    let submitted = daemon.store.begin(now, disk);
                    self.await_disk(host, submitted);
                }
                WitnessAction::Reply { key, to, reply } => {
                    self.transmit(0, host, to, Message::WitnessReply { module: key, reply });
                }
            }
        }
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let (run, clock) = (machine.run, machine.clock);
        let Daemon::Witness(daemon) = &mut machine.daemon else { return };
        daemon.out = out;
        let Some(deadline) = daemon.witness.deadline() else { return };
        let at = clock.when(deadline).max(now.plus_micros(1));
        if daemon.wake.is_none_or(|wake| at < wake) {
            daemon.wake = Some(at);
            self.at(at, SimulatedEvent::Host { host, run, work: MachineInput::Wake });
        }
    }

    pub(super) fn witness_disk_ready(&mut self, host: HostId, ticket: DiskTicket) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let Some(done) = machine.disk.complete(ticket) else { return };
        let disk = &mut machine.disk;
        let Daemon::Witness(daemon) = &mut machine.daemon else { return };
        let (next, ended) = daemon.store.done(now, &done, disk);
        self.await_disk(host, next);
        let Some(((op, key, record), result)) = ended else { return };
        let ok = result.is_ok();
        if ok && key == MODULE {
            self.fact(Fact::WitnessRecorded(host, record));
        }
        self.witness_input(host, WitnessInput::Persisted { op, ok });
    }
}
