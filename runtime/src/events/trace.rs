//! Sets up the daemon's tracing output, which is meant for developers and for the service manager's
//! journal.
//!
//! Traces reach standard error through a [`LineQueue`], so that a hung reader cannot block the
//! node's event loop or a data path.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{IsTerminal, Write},
    panic::PanicHookInfo,
    sync::OnceLock,
    time::Duration,
};

use tracing::warn;
use tracing_subscriber::{
    Layer as _,
    filter::{LevelFilter, Targets},
    fmt,
    layer::SubscriberExt as _,
    registry,
    util::SubscriberInitExt as _,
};

use super::queue::LineQueue;

/// The environment variable that selects what is traced, for example `HAVRE_LOG=havre_core=debug`.
const FILTER_VARIABLE: &str = "HAVRE_LOG";
/// When the process exits, it waits at most this long for the reader of standard error. The wait
/// adds to the time that a daemon restart takes.
const FLUSH_LIMIT: Duration = Duration::from_millis(250);

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// The format of the tracing output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum TraceFormat {
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts sending traces to standard error. Does nothing if tracing was already started. Call
/// [`flush`] before the process exits.
pub fn start(format: TraceFormat) {
    if QUEUE.get().is_some() {
        return;
    }
    let report = |dropped| {
        warn!(dropped, "trace lines were dropped because standard error was not being read")
    };
    let queue = match LineQueue::start(std::io::stderr(), report) {
        Ok(queue) => QUEUE.get_or_init(|| queue),
        Err(error) => return eprintln!("havre: cannot start tracing: {error}"),
    };
    std::panic::set_hook(Box::new(report_panic));
    let configured = std::env::var(FILTER_VARIABLE).ok().and_then(|text| text.parse().ok());
    let filter: Targets =
        configured.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let lines = fmt::layer().with_writer(|| queue.clone());
    let lines = match format {
        TraceFormat::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        TraceFormat::Json => lines.json().boxed(),
    };
    let started = registry().with(filter).with(lines).try_init();
    // This fails only if tracing is initialised twice in one process, which only tests do.
    drop(started);
}

/// Waits briefly until the queued traces have been written.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_LIMIT);
    }
}

/// Prints a message to standard error. If tracing was started, the message goes through the trace
/// queue, so that it appears after earlier traces and a hung reader cannot block the caller.
pub fn print_error(message: &str) {
    match QUEUE.get() {
        Some(queue) => queue.push(format!("{message}\n").as_bytes()),
        // The terminal may be gone, and a panic would change the exit code.
        None => drop(writeln!(std::io::stderr(), "{message}")),
    }
    flush();
}

/// Reports a panic. This function replaces the standard panic hook, which could block while writing
/// to standard error. The broken daemon would then never exit.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut message = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        message += &format!("\nstack backtrace:\n{backtrace}");
    }
    print_error(&message);
}
