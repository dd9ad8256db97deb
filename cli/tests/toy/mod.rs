//! A stub operating system for tests of whole daemons. Scripts, address changes and replication
//! succeed immediately. State files and logs are really written to disk.

use std::{
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant as Moment},
};

use anyhow::Result;
use havre_core::{
    effect::{AddressRequest, Outcome, Record, SavedState, ScriptCall, ScriptEnd, VolumeRequest},
    event::Event,
    filter::FilterRequest,
    ids::{CheckerId, ModuleId},
    probe::{Finding, Probe},
    time::Instant,
};
use havre_runtime::{
    api::{NodeSnapshot, client::AdminClient},
    events::report::Reporter,
    node::{
        daemon::{DaemonContext, Platform},
        os::Os,
    },
    system::store::ModuleRecords,
};
use tokio::sync::watch;

/// A signal that makes daemons exit.
#[derive(Debug, Clone)]
pub(crate) struct Stop(Arc<watch::Sender<bool>>);

impl Stop {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::channel(false).0))
    }

    pub(crate) fn stop(&self) {
        self.0.send_replace(true);
    }

    async fn wait(&self) {
        if self.0.subscribe().wait_for(|stop| *stop).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Runs `exchange` with a daemon's API client and blocks until it has finished.
pub(crate) fn ask<T>(client: &AdminClient, exchange: impl AsyncFnOnce(&AdminClient) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(exchange(client))
}

/// Returns the state of a node, or `None` if its daemon does not answer.
pub(crate) fn status(client: &AdminClient) -> Option<NodeSnapshot> {
    ask(client, async |client| client.status().await.ok())
}

/// Repeats `probe` until it returns a value, for at most 20 s.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let end = Moment::now() + Duration::from_secs(20);
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Moment::now() < end, "{what}: not within 20 s");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The clock that all nodes share.
pub(crate) fn clock() -> Instant {
    static START: std::sync::OnceLock<Moment> = std::sync::OnceLock::new();
    Instant::from_millis(3_600_000) + START.get_or_init(Moment::now).elapsed()
}

/// An operating system in which every operation succeeds immediately. It stores records and events
/// on disk.
pub(crate) struct ToyOs {
    records: ModuleRecords,
    reporter: std::sync::Arc<Reporter>,
}

impl Os for ToyOs {
    fn now(&self) -> Instant {
        clock()
    }
    async fn load(&self) -> anyhow::Result<SavedState> {
        Ok(self.records.load()?.0)
    }
    async fn persist(&self, record: Record) -> Outcome {
        match self.records.save(&record) {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Failed(error.to_string()),
        }
    }
    async fn run_script(&self, _module: ModuleId, _call: ScriptCall) -> ScriptEnd {
        ScriptEnd::Exited(0)
    }
    async fn kill_scripts(&self, _module: ModuleId) -> Outcome {
        Outcome::Done
    }
    async fn address(&self, _module: ModuleId, _request: AddressRequest) -> Outcome {
        Outcome::Done
    }
    async fn filter(&self, _module: ModuleId, _request: FilterRequest) -> Outcome {
        Outcome::Done
    }
    async fn ping(&self, _targets: Vec<IpAddr>, _limit: Duration) -> bool {
        false
    }
    async fn probe(
        &self,
        _module: ModuleId,
        _checker: CheckerId,
        _what: Probe,
        _limit: Option<Duration>,
    ) -> Finding {
        Finding::Up
    }
    fn watch(&self, _module: ModuleId, _checker: CheckerId, _what: Probe) {}
    fn unwatch(&self, _module: ModuleId, _checker: CheckerId) {}
    fn reboot(&self, _module: ModuleId) {}
    async fn volume(&self, _module: ModuleId, _request: VolumeRequest) -> Outcome {
        Outcome::Done
    }
    fn watchdog(&self, _changes: &[(ModuleId, Option<Instant>)]) {}
    fn notify(&self, event: &Event) {
        self.reporter.report(event);
    }
}

/// Creates toy operating systems.
pub(crate) struct ToyPlatform {
    /// The signal that makes the daemon exit.
    pub(crate) stop: Stop,
}

impl Platform for ToyPlatform {
    type Os = ToyOs;

    fn clock(&self) -> fn() -> Instant {
        clock
    }
    async fn os(&self, context: DaemonContext) -> Result<Rc<ToyOs>> {
        let DaemonContext { records, reporter, .. } = context;
        Ok(Rc::new(ToyOs { records, reporter }))
    }
    async fn stop_requested(&self) {
        self.stop.wait().await;
    }
}
