//! The web console, which shows whether each application is protected and lets operators act on it.
//!
//! Every node serves the whole console, on a separate thread. The console makes no decisions: the
//! *verdict* of a module (whether it would survive a failure now, and why) and the reasons for
//! refusing a command come from `havre_core`. Commands go through the same API as those of the
//! command line. The subcommands of `havre` that manage the console are in the crate `cli`.
//!
//! # Map
//!
//! This crate's Rust modules form layers, listed lowest first. A module uses only modules of lower
//! layers, which `cargo xtask tidy` checks.
//!
//! | layer | module | purpose |
//! |---|---|---|
//! | 1 | `words` | texts in English, French, German and Spanish |
//! | | `shared` | settings that all nodes share: accounts, alarm receivers, the CA |
//! | | `machine` | what the set-up needs from the operating system |
//! | | `outgoing_tls` | which certificates of other servers are trusted |
//! | 2 | `cluster_status` | the last report of every node, and the verdicts in words |
//! | 3 | `context` | the `Console` value that every handler and task receives |
//! | 4 | `visit` | the signed-in user of a request, and the roles |
//! | 5 | `routes` | the route table with the role of each route; OpenAPI |
//! | 6 | `page` | the page frame, common elements, replies to forms, and the manual |
//! | | `exchange` | replicates the shared settings between nodes |
//! | | `watcher` | keeps the cluster status up to date |
//! | | `commands` | sends one command to several nodes in a safe order |
//! | 7 | `access` | TLS, certificates, accounts and sessions |
//! | | `backup` | restore points: repositories, schedules and jobs |
//! | | `card` | the servers of one application side by side |
//! | | `history` | incidents and logs |
//! | | `quarantine` | quarantined files, and the confirmation of a paused resync |
//! | | `servers` | connections, recovery steps and the support archive |
//! | | `verification` | the comparison of the two copies |
//! | | `whatif` | the predicted effect of faults |
//! | 8 | `alarms` | alarms by mail, webhook and SNMP trap |
//! | | `graphs` | samples of availability, replication and free space, and their graphs |
//! | | `application` | the actions, checks and maintenance mode of one application |
//! | | `live` | the event stream that keeps open pages up to date |
//! | | `settings` | the editor for a module's configuration and scripts |
//! | 9 | `choice` | the choice of which server's data to keep |
//! | | `metrics` | metrics for Prometheus |
//! | | `drill` | drills, which prove an installed mirror |
//! | 10 | `overview` | the start page |
//! | | `setup` | the wizard that creates a cluster and protects an application |
//! | 11 | `members` | adds, replaces and removes nodes, networks and the witness |
//! | 12 | `service` | collects all routes, and starts the thread and its tasks |
//!
//! A module with pages has a function `routes`, and keeps its texts in its own `words.rs`. Pages
//! enable JavaScript features through HTML attributes, which are listed at the top of
//! `assets/console.js`.

pub mod access;
pub mod alarms;
mod application;
pub mod backup;
pub(crate) mod card;
pub mod choice;
mod cluster_status;
mod commands;
mod context;
pub mod drill;
pub(crate) mod exchange;
mod graphs;
mod history;
mod live;
pub(crate) mod machine;
pub mod members;
mod metrics;
mod outgoing_tls;
mod overview;
pub mod page;
mod postponement;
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
mod whatif;
pub mod words;

pub use self::{
    machine::{AddressUse, ServiceFacts, SetupMachine},
    service::{openapi, start},
    setup::joining::await_cluster,
};

pub use shared::carry_over;
