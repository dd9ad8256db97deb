//! Simulator of Havre: whole clusters on simulated time, networks and disks.
//!
//! - [`direct`]: the fast engine: the core alone, driven event by event.
//! - [`turmoil`]: the production agent and sockets on simulated hosts, in the same world.
//! - [`plan`]: what happens in a run, independent of the engine.
//! - [`net`], [`disk`]: networks and disks that do what real ones do on bad days.
//! - [`fact`], [`oracle`], [`invariants`]: what was performed, and whether it was right.
//! - [`incident`]: what a real node did, repeated from its input journal.
//! - [`results`], [`failure`]: what came of runs, for a CI server and for a person.
//! - [`command`]: what `havre-sim run` and `fuzz` do.
//! - [`digest`]: whether two builds do the same.
//! - [`chance`]: counter-based randomness, so that removing one fault leaves the rest unchanged.

pub mod chance;
pub mod command;
pub mod digest;
pub mod direct;
pub mod disk;
pub mod expect;
pub mod fact;
pub mod failure;
pub mod faults;
pub mod files;
pub mod fuzz;
pub mod incident;
pub mod invariants;
pub mod ledger;
pub mod net;
pub mod oracle;
mod pending;
pub mod plan;
mod port;
pub mod report;
pub mod results;
pub mod run;
pub mod scenario;
pub mod shrink;
pub mod syntax;
pub mod time;
pub mod turmoil;
pub mod volume;
