//! The runtime of Havre: it performs the I/O for the decisions that `havre_core` makes. It is built
//! on tokio, and runs on Linux, on Windows and in the simulator.
//!
//! Start with [`node::agent`], the event loop that drives a node's state machine. The agent is
//! generic over two traits: [`Net`](node::net::Net) sends and receives datagrams, and
//! [`Os`](node::os::Os) provides the clock, disk, scripts, addresses and data paths. Real servers
//! and the simulator differ in how they implement these traits.
//!
//! Invariant: the agent starts threads and reads the clock only through these traits, and it never
//! depends on the iteration order of a hash map. This lets the simulator run it unchanged.
//!
//! **Running a node**
//! - [`node`]: the daemon, its agent and input journal, and the witness process.
//! - [`api`]: the HTTP API and its client, the health check, and support snapshots.
//! - [`packages`]: the files of modules (protected applications), from package to active folder.
//!
//! **Replicating data**
//! - [`volume`]: the parts of a module's data path that all systems share, including block volumes.
//! - [`iscsi`]: the iSCSI target that presents a block volume as a disk.
//!
//! **Foundations**
//! - [`network`]: cluster keys and certificates, encrypted datagrams, UDP and TLS.
//! - [`system`]: durable records, scripts, probes, virtual IP addresses and the watchdog.
//! - [`events`]: module logs and tracing output.
//! - [`terminal`]: prints untrusted text safely.
//!
//! # Where is it done?
//!
//! | question | file | function |
//! |---|---|---|
//! | How does the daemon start? | `node/daemon.rs` | `serve` |
//! | What happens to the modules when it exits? | `node/daemon/end.rs` | `end` |
//! | How are the state machine's effects executed? | `node/agent.rs` | `perform` |
//! | Which requests does the API serve? | `api/routes.rs` | `node_routes` |
//! | How does a configuration reach all nodes? | `api/distribution.rs` | `run` |
//! | How is a datagram encrypted? | `network/seal.rs` | `seal` |
//! | How is a cloned machine rejected? | `network/seal/gate.rs` | `receive` |
//! | How is a record made durable? | `system/store.rs` | `write` |
//! | What fences a module if the daemon hangs? | `system/watchdog/process.rs` | `watch` |
//! | What does the log say for an event? | `events/text.rs` | `text` |

pub mod api;
pub mod events;
pub mod iscsi;
pub mod network;
pub mod node;
pub mod packages;
pub mod system;
pub mod terminal;
pub mod volume;

#[cfg(test)]
havre_harness::install!(|_| havre_harness::TestLoad::Moderate);
