//! TODO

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
