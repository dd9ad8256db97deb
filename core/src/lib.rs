//! The sans-IO core of Havre. This crate makes the decisions of a node, but performs no I/O and
//! reads no clock. Its state machines receive inputs and return effects, which the runtime or the
//! simulator carries out.
//!
//! The groups below are layers: code never uses anything from a group that is listed earlier.
//! `cargo xtask tidy` checks that rule. It also checks that every function in the table below
//! exists.
//!
//! **State machines that combine other state machines**
//! - [`driver`] writes the inputs of a state machine to a journal, and replays the journal.
//! - [`node`] is one node of a cluster. It sends heartbeats and routes each input to a module.
//! - [`module`] is one protected application, which is a mirror or a farm. Its
//!   [`runner`](module::runner) carries out the start and stop procedures of both kinds. Code that
//!   is specific to one kind is in `module/mirror` and `module/farm`.
//!
//! **Components**, which never use each other
//! - [`membership`] decides whether a peer is alive.
//! - [`quorum`] decides whether this node may run the application. It also contains the
//!   [`witness`](quorum::witness), which is the third voter of a mirror.
//! - [`storage`] decides whether the disks of this node work.
//! - [`checks`] detects failures of the application and decides how to repair them.
//! - [`farm`] decides which member of a farm serves which clients.
//! - [`replication`] controls both ends of the data path, the dirty regions and resyncs.
//! - [`reconfiguration`] changes the members of a running cluster.
//! - [`restoration`] decides the steps of a restore, and what follows its interruption.
//! - [`verdict`] decides whether the application would survive a failure now. It uses the status of
//!   all nodes.
//!
//! **Types** shared by the state machines, the runtime, the configuration and the simulator
//! - [`effect`] has the inputs of a node and the effects that the node requests. [`event`] has the
//!   events that a node logs. [`status`] has the state that users see.
//! - [`config`] reads `cluster.xml` and `userconfig.xml`. Each kind of checker has one file in
//!   `config/checker`.
//! - [`generation`] records the history of a copy of the data, and finds the newer of two copies.
//! - [`resource`], [`probe`], [`rules`] and [`checks_record`] have the types that the checks use.
//! - [`members`] and [`filter`] have the types of farms and of their packet filter.
//! - [`wire`] has the messages between nodes. [`ids`], [`time`] and [`rng`] have identifiers,
//!   instants and seeded random numbers.
//! - [`machine`] has the trait that the state machines implement. [`image`] serialises a state
//!   machine, and `testkit` tests the properties that every state machine must have.
//! - [`mutant`] injects deliberate bugs, to prove that the simulator's checks detect them.
//!
//! # Where is it decided?
//!
//! | question | file | function |
//! |---|---|---|
//! | Does the secondary start a failover? | `module/mirror/secondary.rs` | `primary_gone` |
//! | Which of two starting nodes becomes primary? | `module/decide.rs` | `decide` |
//! | May this node run the application? | `quorum.rs` | `handle` |
//! | Does the witness grant the lease? | `quorum/witness.rs` | `judge` |
//! | Is the peer alive? | `membership.rs` | `settle` |
//! | Is a sender the real node or a clone? | `membership/runs.rs` | `may_replace` |
//! | Which copy is newer? | `generation.rs` | `compare` |
//! | Does a primary continue standalone? | `module/mirror/primary.rs` | `lose_secondary` |
//! | How is the application fenced? | `module/mirror/primary.rs` | `fence` |
//! | What happens when a disk fails or hangs? | `module/mirror/health.rs` | `act_on_health` |
//! | Does a failed start lead to a failback? | `module/mirror/failback.rs` | `fails_back` |
//! | What follows an interrupted restore? | `restoration/recovery.rs` | `next` |
//! | Was a node restored from a snapshot? | `module/mirror/edition.rs` | `is_restored` |
//! | Is a switchover or another command refused? | `module/mirror/command.rs` | `refusal` |
//! | Which steps start the application in a failover? | `module/procedure.rs` | `promote` |
//! | Which steps stop the application in a switchover? | `module/procedure.rs` | `stop` |
//! | When does a write return? | `replication/source/foreground.rs` | `applied` |
//! | When does a flush (fsync) return? | `replication/source/foreground.rs` | `wait_for_barrier` |
//! | When does the secondary acknowledge a write? | `replication/target.rs` | `acknowledge` |
//! | What does a resync copy? | `replication/source/resync.rs` | `begin_pass` |
//! | When do the copies before a move end? | `replication/joint_copy.rs` | `progress` |
//! | What happens when a checker fails? | `checks/failover.rs` | `decide` |
//! | When is the restart limit reached? | `checks/restart_limit.rs` | `detected` |
//! | Is a mirror protected? | `verdict/mirror.rs` | `weakness` |
//! | Which node of a farm serves a client? | `farm/buckets.rs` | `owner` |
//!
//! File operations, such as writes and renames, are handled in the separate crate `replication`.
//! That crate decides what each operation makes dirty and what is sent to the secondary (see
//! `replication/src/lib.rs`).
//!
//! # Where is it added?
//!
//! - **A kind of checker:** add a file with the checker's attributes to `config/checker/`. In
//!   `config/checker.rs`, add its `mod` line and a row at the end of the table. If the checker
//!   needs new information from the operating system, add the request to `probe.rs`, and handle the
//!   request in `runtime-linux/src/process/probe.rs` and `runtime-windows/src/process/probe.rs`.
//! - **An attribute of `userconfig.xml`:** add a row to `config/schema/module.rs` and a field to
//!   `config/module.rs`, and parse the attribute in `config/module/ELEMENT.rs`. If the attribute
//!   may change while the module runs, add `.live()` to the row, and give the field a constant
//!   value in the function `fixed` of `config/difference.rs`. Nodes of two releases work together
//!   only if they compute the same signature for the same file. `config/signature.rs` explains how
//!   to add a field without changing the signature.
//! - **A command of the `havre` program:** commands are in the crate `cli`. Each group of commands
//!   has a file in `cli/src/`; add a function to that file. Add a variant to
//!   `cli/src/arguments.rs`, and a match arm to `execute_on` in `cli/src/lib.rs`. List the command
//!   in the overview in `cli/src/help.rs`. `not_remote` in `cli/src/hosts.rs` decides whether `-H`
//!   may send the command to other nodes.
//! - **A command to a module:** define the command in `effect/command.rs`, and handle it in
//!   `module/mirror/command.rs` and `module/farm/command.rs`. Add the command's API name to
//!   `runtime/src/api/command.rs`.
//! - **An operating system:** add a crate like `runtime-linux`. See
//!   `docs/internals/other-systems.md`.
//!
//! After any of these changes, run `cargo xtask docs` to regenerate the reference documentation.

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
pub mod reconfiguration;
pub mod replication;
pub mod resource;
pub mod restoration;
pub mod rng;
pub mod rules;
pub mod status;
pub mod storage;
#[cfg(feature = "testkit")]
pub mod testkit;
pub mod time;
pub mod verdict;
pub mod wire;
