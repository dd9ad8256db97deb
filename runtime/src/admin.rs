//! Administration of a running daemon: one HTTP interface on a Unix socket and, over TLS, for the
//! other nodes; its client; and the health check that load balancers ask.

mod about;
pub mod api;
pub mod client;
pub mod configuration;
pub mod distribution;
pub mod health;
pub(crate) mod local;
mod model;
pub mod order;
pub mod port;
pub mod remote;
pub mod sequence;
pub mod thread;

pub use self::about::NodeDescription;
#[cfg(windows)]
pub use self::local::PipeMaker;
pub use self::local::socket;
pub use self::model::{
    ErrorReply, ExplainReply, InstalledEntry, LogReply, ModuleVerdict, NodeNames, NodeSnapshot,
    RemovedModule, StagedConfiguration, VerdictSentences,
};
