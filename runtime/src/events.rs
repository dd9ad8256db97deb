//! Logging: turns the events of a node into module logs and tracing output.
//!
//! - [`log`] writes and reads the log files of the modules and of the node.
//! - `queue` lets threads continue to log while the output is blocked.
//! - [`report`] passes events and script output to the logs on a separate thread.
//! - [`text`] formats each event as a log message.
//! - [`time`] formats and parses timestamps.
//! - [`trace`] sets up the daemon's tracing output.

pub mod log;
mod queue;
pub mod report;
pub mod text;
pub mod time;
pub mod trace;
