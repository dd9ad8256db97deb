//! A thread with an event loop of its own, for a server whose clients must not hold up the agent.

use std::{io, thread::JoinHandle};

use tokio::{runtime::Runtime, sync::oneshot};

/// Threads for the blocking work of one service; further work waits.
const BLOCKING_THREADS_MAX: usize = 32;

/// A running service. Ends when dropped.
#[derive(Debug)]
pub struct ServiceThread {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ServiceThread {
    pub fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<Self> {
        Self::start_on(Self::runtime()?, name, work)
    }

    /// An event loop for [`start_on`](Self::start_on), in which sockets can be opened before.
    pub(crate) fn runtime() -> io::Result<Runtime> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).build()
    }

    pub(crate) fn start_on(
        runtime: Runtime,
        name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    // A dropped sender also means stop.
                    _ = stopped => {}
                    () = work => {}
                }
            });
            // Blocking work, as a name that does not resolve, must not delay the daemon's end.
            runtime.shutdown_background();
        })?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // A service that panicked has already said so.
            drop(thread.join());
        }
    }
}
