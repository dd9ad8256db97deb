//! Runs a server on a separate thread with its own event loop, so that the server's clients cannot
//! stall the agent (the node's main event loop).

use std::{io, thread::JoinHandle};

use tokio::{runtime::Runtime, sync::oneshot};

/// The maximum number of threads for one service's blocking work. Further work is queued.
const BLOCKING_THREADS_MAX: usize = 32;

/// A running service, which stops when this value is dropped.
#[derive(Debug)]
pub struct ServiceThread {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ServiceThread {
    pub fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<Self> {
        Self::start_on(Self::runtime()?, name, work)
    }

    /// Builds a runtime for [`start_on`](Self::start_on), so that the caller can open sockets in it
    /// before the thread starts.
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
                    // Dropping the sender also stops the service.
                    _ = stopped => {}
                    () = work => {}
                }
            });
            // Blocking work, such as a hung DNS lookup, must not delay the daemon's shutdown.
            runtime.shutdown_background();
        })?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // If the service panicked, the panic message has already been printed.
            drop(thread.join());
        }
    }
}
