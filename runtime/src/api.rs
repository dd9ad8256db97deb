//! The daemon's HTTP API, through which a node is administered. The daemon serves it locally on a
//! Unix socket (a named pipe on Windows), and to the other nodes over TLS.
//!
//! **Server**
//! - [`routes`] defines the requests and their handlers.
//! - [`configuration`] has the routes that stage and apply a module's configuration.
//! - [`owed_starts`] remembers the modules that a change has stopped.
//! - `local` is the local socket or pipe, and [`remote`] is the API between nodes.
//! - [`health`] is the health check that load balancers poll.
//! - [`port`] opens the daemon's TCP ports, and [`thread`] runs a server on its own thread.
//!
//! **Client**
//! - [`client`] sends requests to a daemon.
//! - [`distribution`] applies a configuration on all nodes of a module, or on none.
//! - [`sequence`] decides the order in which several nodes receive a command.
//! - [`snapshot`] builds support snapshots, without secrets.
//!
//! **Shared types**
//! - `model` has the JSON replies, and `about` describes a node's host and version.
//! - [`command`] converts module commands to and from their names in paths.
//! - `samples` has sample states for tests.

mod about;
pub mod client;
pub mod command;
pub mod configuration;
pub mod distribution;
pub mod health;
pub(crate) mod local;
mod model;
pub mod owed_starts;
pub mod port;
pub mod remote;
pub mod routes;
#[cfg(any(test, feature = "testkit"))]
pub mod samples;
pub mod sequence;
pub mod snapshot;
pub mod thread;

#[cfg(windows)]
pub use self::local::PipeMaker;
pub use self::{
    about::NodeDescription,
    local::socket,
    model::{
        CommandReceipt, ErrorReply, ExplainReply, InstalledEntry, LogReply, ModuleVerdict,
        NodeNames, NodeSnapshot, RemovedModule, StagedConfiguration, VerdictSentences,
    },
};
