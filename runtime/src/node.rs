//! The processes of a cluster: the daemon that runs a node, and the witness.
//!
//! - [`agent`] is the event loop that drives the node's state machine and executes its effects.
//! - [`daemon`] starts the agent, the networks and the API, and handles reloads and shutdown.
//! - [`journal`] records the state machine's inputs, so that a run can be replayed.
//! - [`net`] defines the agent's interface to the network, and the table of the members' addresses.
//! - [`os`] defines the agent's interface to the operating system.
//! - [`server`] implements that interface for real servers, on Linux and on Windows.
//! - [`witness`] is the event loop of the witness, the third machine that arbitrates failovers.

pub mod agent;
pub mod daemon;
pub mod journal;
pub mod net;
pub mod os;
pub mod server;
pub mod witness;
