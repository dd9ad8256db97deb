//! The packet filter of a farm: decides what happens to each frame that arrives on a node.
//!
//! In a farm, all nodes share a virtual IP address. The filter hashes each client into one of 256
//! *buckets*. Only a bucket's owner accepts new connections from the clients in that bucket.
//!
//! The same code runs in three places: in the kernel as an XDP program (`src/main.rs`), in the
//! daemon, which fills the tables, and in ordinary tests. The kernel refuses to load code that
//! allocates or can panic. For that reason every array index is masked to a power of two.
//!
//! ```text
//! frame ─ verdict::judge(frame, table, kernel) ─> verdict ─ rewrite::apply(frame, action)
//!            │ which VIP, rule, bucket              │ pass, drop, forward, answer
//!            └ packet: headers                      └ counters: one number per group and verdict
//! ```
//!
//! **For each frame**
//! - [`packet`] reads headers from untrusted bytes.
//! - [`hash`] maps a client to its bucket.
//! - [`verdict`] decides what to do with the frame.
//! - [`rewrite`] changes the frame's bytes to carry out that decision.
//! - [`counters`] defines the statistics, by group of rules and verdict.
//!
//! **Shared with the daemon**
//! - [`layout`] defines the tables and maps that the daemon writes and the kernel reads.
//! - [`builder`] fills a table.
//!
//! **For tests and benchmarks** (feature `frames`)
//! - `frames` builds Ethernet frames.
//! - `memory` imitates the kernel's maps and sockets.
//!
//! `core` decides which node owns which bucket. `runtime-linux` loads the program and fills its
//! maps.
//!
//! # Where is it decided?
//!
//! | question | file | function |
//! |---|---|---|
//! | Is a frame meant for this node? | `verdict.rs` | `arrive` |
//! | Which rule and bucket apply? | `verdict.rs` | `decide` |
//! | Does a bucket's owner accept or relay a packet? | `verdict.rs` | `own_bucket` |
//! | What do the other nodes do with the packet? | `verdict.rs` | `foreign_bucket` |
//! | Where does a later fragment go? | `verdict.rs` | `later_fragment` |
//! | Which node answers an ARP request? | `verdict/neighbour.rs` | `answers` |
//!
//! After a change, `cargo xtask bpf --write` rebuilds the program. If the layout changed, raise
//! [`layout::LAYOUT_VERSION`] too.
#![no_std]

#[cfg(any(test, feature = "frames"))]
extern crate std;

pub mod builder;
pub mod counters;
#[cfg(any(test, feature = "frames"))]
pub mod frames;
pub mod hash;
pub mod layout;
#[cfg(any(test, feature = "frames"))]
pub mod memory;
pub mod packet;
pub mod rewrite;
pub mod verdict;
