//! Sans-IO core of Havre: decides everything, touches nothing.
//!
//! Arrows go down this page: a module uses only what stands below its group. `cargo xtask tidy`
//! checks that, and that the table names what exists.
//!
//! **Machines that join others**
//! - [`driver`] writes the journal of a machine and replays it.
//! - [`node`]: one node. Sends heartbeats and passes each input to its module.
//! - [`module`]: one module, mirror or farm. Its [`runner`](module::runner) carries out procedures
//!   for both; `module/mirror` and `module/farm` hold what only they know.
//!
//! **Parts**: they never use each other
//! - [`membership`]: is a peer alive?
//! - [`quorum`]: may this node run the application? The [`witness`](quorum::witness) too.
//! - [`storage`]: do the disks of this node work?
//! - [`checks`]: detect, decide, repair.
//! - [`farm`]: which member takes which clients.
//! - [`replication`]: both ends of the data path, marks, resynchronisation.
//! - [`verdict`]: is the application safe right now, by what all nodes say?
//!
//! **Vocabulary**: what machines, runtime, configuration and simulator say to each other
//! - [`effect`]: facts that reach a node, and its orders. [`event`]: its news. [`status`]: its
//!   state as people see it.
//! - [`config`]: `cluster.xml` and `userconfig.xml`. Each kind of checker is one file in
//!   `config/checker`.
//! - [`generation`]: the history of a copy, and which of two copies is newer.
//! - [`resource`], [`probe`], [`rules`], [`checks_record`]: the words of checks.
//! - [`members`], [`filter`]: the words of farms and of their packet filter.
//! - [`wire`]: messages between nodes. [`ids`], [`time`], [`rng`]: numbers, moments, chance.
//! - [`machine`]: the shape of every deciding part. [`image`] encodes one; `testkit` has the laws
//!   that all obey; [`mutant`] plants the bugs that prove the simulator's checks.
//!
//! # Where is it decided?
//!
//! | question | file | function |
//! |---|---|---|
//! | Does a secondary take over? | `module/mirror/secondary.rs` | `primary_gone` |
//! | Which of two starting nodes becomes primary? | `module/decide.rs` | `decide` |
//! | May this node run the application? | `quorum.rs` | `handle` |
//! | What does the witness grant? | `quorum/witness.rs` | `judge` |
//! | Is the peer alive? | `membership.rs` | `settle` |
//! | Is a sender the real node or a clone? | `membership/runs.rs` | `may_replace` |
//! | Which copy is newer? | `generation.rs` | `compare` |
//! | Does a primary go on without its secondary? | `module/mirror/primary.rs` | `lose_secondary` |
//! | Is the application fenced? | `module/mirror/primary.rs` | `fence` |
//! | What follows from a failed or hanging disk? | `module/mirror/health.rs` | `act_on_health` |
//! | Does a failed start go back? | `module/mirror/failback.rs` | `fails_back` |
//! | Was a node restored from a snapshot? | `module/mirror/edition.rs` | `is_restored` |
//! | Is an order refused, and why? | `module/mirror/command.rs` | `refusal` |
//! | Which steps has a start, a stop, a takeover? | `module/procedure.rs` | `promote` |
//! | When does a write return? | `replication/source/foreground.rs` | `applied` |
//! | When does a flush (fsync) return? | `replication/source/foreground.rs` | `wait_for_barrier` |
//! | When has the secondary received a write? | `replication/target.rs` | `acknowledge` |
//! | What is copied after an interruption? | `replication/source/resync.rs` | `begin_pass` |
//! | What does a failed checker lead to? | `checks/failover.rs` | `look` |
//! | When do repairs give up? | `checks/restart_limit.rs` | `detected` |
//! | Is a mirror protected? | `verdict/mirror.rs` | `weakness` |
//! | Which node of a farm takes a client? | `farm/buckets.rs` | `owner` |
//!
//! # Where is it added?
//!
//! - **A kind of checker:** a file in `config/checker/`, with its attributes; its `mod` line and
//!   the last row of the table in `config/checker.rs`. If it asks the machine something new:
//!   `probe.rs`, and the answer in `runtime-linux/src/process/probe.rs`.
//! - **An attribute of `userconfig.xml`:** its row in `config/schema/module.rs`, its field in
//!   `config/module.rs`, its reader in `config/module/ELEMENT.rs`. If it may change while the
//!   module runs: `.live()` on its row, and a constant in `fixed` of `config/difference.rs`. Nodes
//!   of two releases work together only if they compute one signature for a file:
//!   `config/signature.rs` says what a new field has to do for that.
//! - **A command:** a function in its group's file in `runtime/src/cli/`; its variant, and its arm
//!   in `execute_on`, both in `runtime/src/cli.rs`. `not_remote` in `runtime/src/cli/hosts.rs` says
//!   whether `-H` may send it to other nodes.
//! - **An order to a module:** `effect/command.rs`, `module/mirror/command.rs`, `module/farm/command.rs`;
//!   its word is in `runtime/src/api/command.rs`.
//! - **An operating system:** a crate like `runtime-linux`; see `docs/internals/other-systems.md`.
//!
//! `cargo xtask docs` writes the reference anew after any of them.

pub mod checks;
pub mod checks_record;
pub mod config;
pub mod driver;
pub mod effect;
pub mod event;
pub mod farm;
pub mod filter;
pub mod generation;
pub mod ids;
pub mod image;
pub mod machine;
pub mod members;
pub mod membership;
pub mod module;
pub mod mutant;
pub mod node;
pub mod probe;
pub mod quorum;
pub mod replication;
pub mod resource;
pub mod rng;
pub mod rules;
pub mod status;
pub mod storage;
#[cfg(feature = "testkit")]
pub mod testkit;
pub mod time;
pub mod verdict;
pub mod wire;
