//! Runs a server on a separate thread with its own event loop, so that the server's clients cannot
//! stall the agent (the node's main event loop).

use std::{io, sync::mpsc, time::Duration};

use tokio::{runtime::Runtime, sync::oneshot};
use tracing::warn;

/// The maximum number of threads for one service's blocking work. Further work is queued.
const BLOCKING_THREADS_MAX: usize = 32;
/// A service that has not stopped within this time is left to stop by itself.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// A running service, which stops when this value is dropped.
#[derive(Debug)]
pub struct ServiceThread {
    stop: Option<oneshot::Sender<()>>,
    /// Is disconnected when the thread has closed its sockets, or has panicked.
    ended: mpsc::Receiver<()>,
    stop_limit: Duration,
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
        let (running, ended) = mpsc::channel();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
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
            drop(running);
        })?;
        Ok(Self { stop: Some(stop), ended, stop_limit: STOP_LIMIT })
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        self.stop = None;
        if self.ended.recv_timeout(self.stop_limit) == Err(mpsc::RecvTimeoutError::Timeout) {
            warn!("the thread of a service does not stop, perhaps because a disk hangs");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_hangs_does_not_block_its_owner() {
        let (entered, has_entered) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let hanging = async move {
            entered.send(()).expect("the test waits");
            let _ = released.recv_timeout(Duration::from_secs(20));
        };
        let mut service = ServiceThread::start("hanging", hanging).expect("starts");
        service.stop_limit = Duration::ZERO;
        has_entered.recv().expect("the service runs");
        drop(service);
        assert!(release.send(()).is_ok(), "the owner waited for the service");
    }
}
