//! Checks that a node's status is never wrong for longer than an instant. A primary that is Ready
//! must run the application and hold the virtual IP address. A stopped, waiting or secondary node
//! must do neither.

use havre_core::{
    event::EventKind,
    status::{Phase, State},
};

use crate::{
    expect::Property,
    fact::Fact,
    net::{HostId, PerHost},
    oracle::InvariantContext,
    time::SimTime,
};

use super::Invariant;

#[derive(Default)]
pub(super) struct StatusTruthful {
    runs: PerHost<bool>,
    address: PerHost<bool>,
    /// The state that each node last reported, and the time of the report. The state is checked as
    /// soon as the simulation has moved past that time.
    claims: PerHost<Option<(SimTime, State, Phase)>>,
}

impl StatusTruthful {
    /// Checks the states that were reported before the current instant. A state of the current
    /// instant must wait, because the node may still correct it before any observer can see it.
    fn judge_claims(&mut self, cx: &mut InvariantContext<'_>) {
        for host in cx.setup.mirror_nodes() {
            if let Some((_, state, phase)) =
                self.claims[host.index()].take_if(|(at, ..)| *at < cx.now)
            {
                self.judge(host, state, phase, cx);
            }
        }
    }

    fn judge(&self, host: HostId, state: State, phase: Phase, cx: &mut InvariantContext<'_>) {
        let (runs, address) = (self.runs[host.index()], self.address[host.index()]);
        let wrong = match (state, phase) {
            (State::Prim | State::Alone, Phase::Ready) if !runs => "without its application",
            (State::Prim | State::Alone, Phase::Ready) if !address => "without its address",
            (State::Stop | State::Second, _) if runs => "while the application runs",
            (State::Wait, Phase::NotReady) if runs => "while the application runs",
            (State::Stop | State::Second, _) if address => "while it holds the address",
            (State::Wait, Phase::NotReady) if address => "while it holds the address",
            _ => return,
        };
        cx.violated(Property::StatusTruthful, format!("{host} shows {state} {phase} {wrong}"));
    }
}

impl Invariant for StatusTruthful {
    fn property(&self) -> Property {
        Property::StatusTruthful
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        self.judge_claims(cx);
        match fact {
            Fact::AppRuns(host) => self.runs[host.index()] = true,
            Fact::AppStopped(host, _) => self.runs[host.index()] = false,
            Fact::AddressSet(host) => self.address[host.index()] = true,
            Fact::AddressRemoved(host) => self.address[host.index()] = false,
            // A new daemon is not responsible for what the previous daemon left behind.
            Fact::PoweredOff(host, _) | Fact::Crashed(host) => {
                self.claims[host.index()] = None;
                // An application without replicated data does not depend on the daemon.
                self.runs[host.index()] &= !cx.setup.replicated && matches!(fact, Fact::Crashed(_));
                self.address[host.index()] = false;
            }
            Fact::Event(host, event) => {
                if let EventKind::StateChanged { to: (state, phase), .. } = event.kind {
                    self.claims[host.index()] = Some((cx.now, state, phase));
                }
            }
            _ => {}
        }
    }

    fn finish(&mut self, settled: bool, cx: &mut InvariantContext<'_>) {
        if !settled {
            return;
        }
        for host in cx.setup.mirror_nodes() {
            let Some(module) = cx.world.module(host) else { continue };
            self.judge(host, module.state, module.phase, cx);
            // Skip transient states. In them, a node may report an address that it has requested
            // but the system has not set yet.
            let settled = module.phase != Phase::Transient;
            if settled && module.address_held != self.address[host.index()] {
                cx.violated(
                    Property::StatusTruthful,
                    format!("{host} wrongly reports address_held={}", module.address_held),
                );
            }
        }
    }
}
