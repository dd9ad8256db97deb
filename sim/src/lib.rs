//! The deterministic simulator of Havre. It runs whole clusters on simulated time, networks and
//! disks, injects faults, and checks that Havre keeps its guarantees.
//!
//! # Using the simulator in your tests
//!
//! A [`SimScenario`] applies each [`Fault`] to a [`Server`] of a [`SimCluster`], and returns a
//! [`SimReport`] with every [`SimViolation`]. A [`SimWorkload`] chooses each [`Request`] of the
//! client. A [`SimInvariant`] checks each [`SimEvent`], and can look up the [`WriteId`] in each
//! block with a [`ClusterView`]. The folder `sim/examples` has three complete programs. Only these
//! names are a stable interface.
//!
//! # Inside the simulator
//!
//! A *plan* describes a cluster, its faults and the expected behaviour. It comes from a scenario
//! file or is generated from a seed. An *engine* runs the plan and reports what happens as *facts*.
//! The *oracle* checks each fact against the invariants. The same plan and seed always give the
//! same run, so every failure can be replayed. scenarios/README.md describes the scenario files.
//!
//! **Commands and searches**
//! - [`command`] implements `havre-sim run`, `fuzz`, `merge`, `shrink` and the other commands.
//! - [`fuzz`] runs a plan with many seeds, and [`shrink`] minimises a plan that fails.
//! - [`digest`] hashes timelines, to check that two builds behave identically.
//! - [`incident`] replays the input journal of a real node.
//! - [`whatif`] predicts the effect of faults on a real site's module.
//!
//! **Plans**
//! - [`plan`] defines a plan.
//! - [`expect`](mod@expect) defines the properties and conditions that a plan can require.
//! - [`scenario`] parses and exports scenario files. [`syntax`] has the error type for their texts.
//! - [`faults`] generates plans from seeds.
//!
//! **Engines**
//! - [`direct`] is the fast engine. It calls the core's state machines directly, event by event.
//! - [`turmoil`] runs the production agent and its sockets on simulated hosts. The private module
//!   `port` connects these hosts to the machines of the direct engine.
//! - [`run`] has the options and the report that both engines use.
//! - [`files`] tests directory replication on simulated file systems. It has its own scripts and
//!   checks, and does not use plans.
//! - [`direct::restores`] interrupts restores on the direct engine, with faults of its own.
//!
//! **Simulated hardware and data path**
//! - [`net`] simulates links that lose, delay, duplicate and reorder messages, or are cut.
//! - [`disk`] simulates disks that fail, hang, and lose unflushed writes in a power cut.
//! - [`volume`] runs the production code for block replication on these disks and links.
//! - [`time`] is the simulation's clock. [`chance`] provides counter-based random numbers, so that
//!   removing one fault from a plan does not change the other random draws.
//!
//! **Checks**
//! - [`fact`] defines the facts of a run.
//! - [`oracle`] passes each fact to the [`invariants`], which have one file each.
//! - [`ledger`] records the client's writes and acknowledgements, to detect lost writes.
//!
//! **Output**
//! - [`report`] prints a run's timeline as text or as JSON Lines.
//! - [`failure`] explains a failed run on one HTML page.
//! - [`results`] writes JUnit files and GitHub annotations for a CI server.
//!
//! # Where is it simulated?
//!
//! | question | file | function |
//! |---|---|---|
//! | What does a step of a plan do? | `direct/control.rs` | `act` |
//! | How is an effect of a node performed? | `direct/node.rs` | `carry_out` |
//! | When is a condition such as `primary serves` true? | `direct/conditions.rs` | `holds` |
//! | How is a membership change carried out? | `direct/members/driver.rs` | `step_changes` |
//! | What does the client write? | `direct/client.rs` | `transact` |
//! | Which writes survive a power cut? | `disk.rs` | `power_cut` |
//! | Does a datagram arrive, and when? | `net.rs` | `send` |
//! | Which faults does a seed get? | `faults.rs` | `plan_ending` |
//! | Was an acknowledged write lost? | `ledger.rs` | `judge_from` |
//! | Is the verdict "protected" true? | `direct/trial.rs` | `survives` |
//! | Did a scenario pass? | `fuzz.rs` | `judge` |
//!
//! # Where is it added?
//!
//! - **A kind of step:** add a variant to `PlanAction` in `plan.rs`. Parse it in `VERBS` in
//!   `scenario/step.rs`, format it in `action_text` in `scenario/text.rs`, and perform it in
//!   `direct/control.rs`. To include it in random plans, add it to `faults.rs`.
//! - **A condition:** add a variant to `Condition` in `expect.rs`, with its text form. Evaluate it
//!   in `holds` in `direct/conditions.rs`.
//! - **An invariant:** add a `Property` in `expect.rs`, and a file in `invariants/`. List the new
//!   invariant in `all` in `invariants.rs`.
//!
//! The laboratory (the crate in `lab/`) runs the same scenario files on real daemons, so it must
//! also handle each new step and condition.

// Use `havre_runtime::outln!`, because `println!` panics if the output is a closed pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout))]

mod api;
#[doc(hidden)]
pub mod chance;
#[doc(hidden)]
pub mod command;
#[doc(hidden)]
pub mod conditions;
#[doc(hidden)]
pub mod digest;
#[doc(hidden)]
pub mod direct;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod expect;
#[doc(hidden)]
pub mod fact;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod faults;
#[doc(hidden)]
pub mod files;
#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod incident;
#[doc(hidden)]
pub mod invariants;
#[doc(hidden)]
pub mod ledger;
#[doc(hidden)]
pub mod net;
#[doc(hidden)]
pub mod oracle;
mod pending;
#[doc(hidden)]
pub mod plan;
mod port;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod results;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod scenario;
#[doc(hidden)]
pub mod shrink;
#[doc(hidden)]
pub mod syntax;
#[doc(hidden)]
pub mod time;
#[doc(hidden)]
pub mod turmoil;
#[doc(hidden)]
pub mod volume;
#[doc(hidden)]
pub mod whatif;

pub use api::{
    ClusterView, Fault, Request, Server, SimCluster, SimEvent, SimInvariant, SimReport,
    SimScenario, SimViolation, SimWorkload, WriteId,
};
