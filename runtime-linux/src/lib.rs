//! Havre on Linux: implements mounts, virtual IP addresses, scripts, checkers and packet filters
//! with the kernel's facilities. `havre_core` decides what to do and when.
//!
//! **The daemon**: uses everything below
//! - [`daemon`]: connects the portable daemon in `havre_runtime` to the Linux clock, signals and
//!   service manager, and to the other folders.
//!
//! **Replicated data**
//! - [`storage`]: the data path of replicated directories ([`volume`](storage::volume)), the image
//!   files of block volumes, and the [descriptor store](storage::descriptor_store) that keeps
//!   mounts alive while the daemon restarts.
//! - [`fuse`]: the file system that is mounted over a replicated directory. It passes each change
//!   to the data path.
//!
//! **The machine**
//! - [`network`]: [virtual IP addresses](network::vip), the [packet filter](network::xdp) of farms,
//!   and the protocols that they need: netlink, ARP, neighbour discovery and ICMP.
//! - [`process`]: scripts, the probes of checkers, the watchdog, systemd, and the daemon's own
//!   priority and limits.
//!
//! # Where is it done?
//!
//! Paths are relative to `src/`.
//!
//! | task | file | function |
//! |---|---|---|
//! | Mount over a replicated directory | `storage/volume/mounting.rs` | `open` |
//! | Receive a request from an application | `fuse.rs` | `turn` |
//! | Apply a change to the backing directory | `fuse/perform.rs` | `perform` |
//! | Send a change to the secondary | `storage/volume/source/shipping.rs` | `ship_operation` |
//! | Apply a change on the secondary | `storage/volume/target.rs` | `take_batch` |
//! | Flush the local disk for `fsync` | `storage/volume/source/flushing.rs` | `flush_barrier` |
//! | Resume a mount after a restart of the daemon | `fuse/resume.rs` | `resume` |
//! | Detect writes that bypass replication | `storage/volume/out_of_band_writers.rs` | `run` |
//! | Add a virtual IP | `network/vip.rs` | `carry_out` |
//! | Attach the packet filter of a farm | `network/filter.rs` | `attach` |
//! | Run a module's script | `process/script.rs` | `run` |
//! | Fence a module whose daemon hangs | `process/watchdog.rs` | `remove_addresses`, `end` |

pub mod daemon;
pub mod fuse;
pub mod network;
pub mod process;
pub mod storage;

// Many tests spend their time waiting for a disk, a process or a timeout.
#[cfg(test)]
havre_harness::install!(|_| havre_harness::TestLoad::Moderate);
