//! The console: is my application safe right now? Every node serves all of it, on a thread of its
//! own. It decides nothing: the verdict and the reasons for refusals come from `havre_core`, and
//! orders go through the same interface as those of the command line.
//!
//! **Frame**
//! - `service`: what all parts share, and the thread. `commands`: what they add to `havre`.
//! - `routes`: who may ask what; the OpenAPI description. `visit`: who asks.
//! - `picture`: what every node says, and the verdicts. `shared`: settings that all nodes keep.
//! - `page`: the frame of each page, its parts, and what forms answer. `live`: keeps pages current.
//! - `words`: texts in four languages.
//!
//! **Parts**: each has its routes, its pages and its `words.rs`
//! - `overview`, `application` (with `orders`), `choice` (which data are right), `history`.
//! - `setup`, `settings`, `servers`.
//! - `access`: listener, certificates, accounts, sessions.
//! - `alarms`, `metrics`.
//!
//! `assets/console.js` begins with the attributes by which pages ask for its help.

pub mod access;
pub mod alarms;
mod application;
pub(crate) mod card;
pub mod choice;
mod cluster_status;
mod commands;
mod context;
pub(crate) mod exchange;
mod history;
mod live;
pub(crate) mod machine;
mod metrics;
mod overview;
pub mod page;
mod quarantine;
mod routes;
mod servers;
mod service;
mod settings;
pub mod setup;
mod shared;
mod verification;
pub mod visit;
pub(crate) mod watcher;
pub mod words;

pub use self::{
    machine::{AddressUse, ServiceFacts, SetupMachine},
    service::{openapi, start},
    setup::joining::await_cluster,
};
