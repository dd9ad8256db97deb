//! Havre's laboratory: runs real daemons on one Linux host, for tests, benchmarks and the demo.
//!
//! The laboratory builds *machines* out of namespaces, connects them with virtual switches, and
//! injects faults such as power cuts and broken links. It needs root. The product does not depend
//! on this crate, except that `cli` offers its commands through the feature `lab`.
//!
//! **Commands**
//! - [`command`]: the command line of `havre lab`, which runs the four kinds of test below.
//! - [`bench`](mod@bench): `havre bench` measures what replication costs.
//! - [`demo`]: `havre demo` shows a failover. Tests also use its client, [`demo::workload`].
//! - [`helpers`]: the hidden commands that the laboratory starts on its machines.
//!
//! **Kinds of test**
//! - [`scenario`]: `havre lab run` runs the simulator's scenario files on real daemons.
//! - `trying`: `havre lab try` injects standard faults into a module with its real application.
//!   `havre lab up` leaves such servers running, for faults from other test code.
//! - [`power`]: `havre lab power` cuts the power of a pair at random times.
//! - [`versions`]: `havre lab update`, `store` and `open` test upgrades from another release.
//!
//! **Building blocks**
//! - [`machines`]: machines, networks and disks. On top of them it builds a
//!   [`cluster`](machines::cluster), a [`pair`](machines::pair), a [`farm`](machines::farm), or
//!   complete [`servers`](machines::servers) with systemd.
//! - [`trial`]: a pair with a writing client, and the final check that no record was lost.
//! - [`ledger`]: a small application that stores records durably.
//! - [`copies`]: compares the two copies of a replicated directory.
//!
//! The system tests are in `lab/tests` and the benchmarks are in `lab/benches`. `cli/Cargo.toml`
//! declares both, because cargo builds the `havre` program only for the tests and benchmarks of
//! that program's own package.
//!
//! # Where is it done?
//!
//! | question | file | function |
//! |---|---|---|
//! | How is a machine created? | `machines.rs` | `add_machine` |
//! | What does a power cut do? | `machines.rs` | `power_off` |
//! | How does a disk lose unwritten data? | `machines/disks.rs` | `lose_power` |
//! | How are frames dropped between two machines? | `machines/firewall.rs` | `cut` |
//! | How is a scenario's step performed? | `scenario/actions.rs` | `act` |
//! | Does a scenario's condition hold? | `scenario/conditions.rs` | `holds` |
//! | What happens in a round of power cuts? | `power/plan.rs` | `new` |
//! | Was an acknowledged record lost? | `trial.rs` | `judge` |
//!
//! # Where is it added?
//!
//! - **A benchmark workload:** a variant of `BenchmarkWork` in `bench/work.rs`, with its entries in
//!   `ALL`, `name` and `measure`.
//! - **A standard fault:** a variant of `StandardFault` in `trying/faults.rs`, with its arm in
//!   `steps`.
//! - **A step of scenario files:** its arm in `scenario/actions.rs`. Without that arm, the
//!   laboratory skips the step and the run is inconclusive.

// Use `havre_runtime::outln!`, because `println!` panics if the output is a closed pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout))]

pub mod bench;
pub mod command;
pub mod copies;
pub mod demo;
pub mod helpers;
pub mod ledger;
pub mod machines;
pub mod power;
pub mod scenario;
pub mod trial;
mod trying;
pub mod versions;

#[cfg(test)]
havre_harness::install!();
