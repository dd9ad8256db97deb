//! Administration of a running daemon: one HTTP interface on a Unix socket and, over TLS, for the
//! other nodes; its client; and the health check that load balancers ask.

mod about;
pub mod client;
pub mod command;
pub mod configuration;
pub mod distribution;
pub mod health;
pub(crate) mod local;
mod model;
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
        ErrorReply, ExplainReply, InstalledEntry, LogReply, ModuleVerdict, NodeNames, NodeSnapshot,
        RemovedModule, StagedConfiguration, VerdictSentences,
    },
};
