//! Havre on Windows: how service, scripts, checkers, virtual addresses and disks are made with its
//! means. What to do and when is decided in `havre_core`. Empty on other systems.
#![cfg(windows)]

pub mod daemon;
mod network;
mod process;
mod selftest;
pub mod storage;
#[cfg(test)]
mod testing;
mod win32;

#[cfg(test)]
havre_harness::install!();
