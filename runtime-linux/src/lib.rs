//! Havre on Linux: how mounts, virtual addresses, scripts, checkers and packet filters are made
//! with the kernel's means. What to do and when is decided in `havre_core`.

pub mod daemon;
pub mod fuse;
pub mod network;
pub mod process;
pub mod storage;

#[cfg(test)]
havre_harness::install!();
