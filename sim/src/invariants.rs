//! The invariants that [`crate::oracle`] checks during every run, one per file. Each invariant
//! examines what really happened, in the simulation's true time, and not what the nodes believe.

use crate::{expect::Property, fact::Fact, oracle::InvariantContext};

mod acked_survive;
mod announced;
mod clients_once;
mod connections_stay;
mod copies_equal;
mod divergence;
mod epochs;
mod loops;
mod one_holder;
mod open_when_ready;
mod reads;
mod rules;
mod shares_whole;
mod stale_start;
mod status;

/// A property that is checked after each fact of a run.
pub trait Invariant {
    fn property(&self) -> Property;
    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>);
    /// Called at the end of the run. `settled` is `true` if the plan gave the cluster time to
    /// recover from the last fault.
    fn finish(&mut self, _settled: bool, _cx: &mut InvariantContext<'_>) {}
}

/// Returns all invariants for a farm, or for a mirror if `farm` is `false`.
pub fn all(farm: bool) -> Vec<Box<dyn Invariant>> {
    if farm {
        return vec![
            Box::new(clients_once::ClientsOnce),
            Box::new(connections_stay::ConnectionsStay),
            Box::new(open_when_ready::OpenWhenReady),
            Box::new(shares_whole::SharesWhole),
        ];
    }
    vec![
        Box::new(one_holder::OneHolder::application()),
        Box::new(one_holder::OneHolder::address()),
        Box::new(acked_survive::AckedSurvive),
        Box::new(stale_start::NoStaleStart::default()),
        Box::new(reads::ReadsCorrect::default()),
        Box::new(copies_equal::CopiesEqual::default()),
        Box::new(divergence::NoSilentDivergence::default()),
        Box::new(status::StatusTruthful::default()),
        Box::new(epochs::EpochsUnique::default()),
        Box::new(loops::LoopsBounded::default()),
        Box::new(rules::RulesKept::default()),
        Box::new(announced::Announced::default()),
    ]
}
