//! Serves a measured directory from inside the benchmark's process.
//!
//! The directory is served either by a mount that replicates nothing, or by two data paths (source
//! and target). Each data path has its own network namespace, and a virtual Ethernet link connects
//! the two namespaces.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use havre_core::{
    config::module::{ReplicatedConfig, RfsConfig, WriteMode},
    effect::{Outcome, OverwriteRight, VolumeEvent, VolumeRequest},
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId},
};
use havre_linux::{
    daemon::clock,
    fuse::{FuseSession, MountOptions, PassThrough, TurnOutcome, unmount},
    storage::volume::{ConnectionSecurity, SyncTrust, VolumeHandle, VolumeSettings, start},
};
use havre_runtime::{
    network::{
        cluster::{self, ClusterMembership},
        transport::tls::StreamSecurity,
    },
    node::net::PeerAddresses,
    volume::idle::IdlePolling,
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{BenchmarkPlan, daemons::MeasuredSettings};
use crate::machines::cable::Cable;

/// The cluster configuration of the two data paths. It is needed only to create their TLS
/// certificates.
const CLUSTER: &str = "<cluster><lans><lan name=\"default\">\
    <node name=\"source\" addr=\"10.77.77.1\"/><node name=\"target\" addr=\"10.77.77.2\"/>\
    </lan></lans></cluster>";
/// How long the source and the target may take to get in sync.
const SYNC_LIMIT: Duration = Duration::from_secs(60);
const FIRST: Generation =
    Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };
/// The port on which the source listens.
pub(super) const PORT: u16 = 7000;

/// A source and a target that are in sync.
pub(super) struct DataPathPair {
    /// The source and the target. Dropping the source first is harmless: the target merely tries to
    /// reconnect.
    volumes: [Arc<VolumeHandle>; 2],
    /// The reason why the source lost its target and became standalone, if that has happened.
    lost: Arc<OnceLock<String>>,
    _cable: Cable,
}

impl DataPathPair {
    /// Starts both data paths. Each of `bases` must contain the directories `data` and `state`.
    pub(super) fn new(
        plan: &BenchmarkPlan,
        bases: &[PathBuf; 2],
        measured: MeasuredSettings,
    ) -> Result<Self> {
        let cable = Cable::new().context("cannot connect two network namespaces")?;
        let [here, there] =
            [(0, &plan.security.0), (1, &plan.security.1)].map(|(end, security)| VolumeSettings {
                detection: Default::default(),
                module: ModuleId(1),
                signature: 1,
                rfs: rfs(&bases[end].join("data"), measured),
                state_dir: bases[end].join("state"),
                listen: SocketAddr::new(Cable::address(end), PORT),
                peer: SocketAddr::new(Cable::address(1 - end), PORT),
                security: security.clone(),
                descriptor_store: None,
                descriptor_store_program: None,
                trust: SyncTrust::noted_in(bases[end].join("unsynced")),
                seed: 1,
            });
        let (source, mut events) = cable.at(0, || start(here))?;
        let (target, _) = cable.at(1, || start(there))?;
        let pair =
            Self { volumes: [source, target].map(Arc::new), lost: Arc::default(), _cable: cable };
        get_in_sync(|end, request| ask(&pair.volumes[end], request), &mut events)?;
        let (source, lost) = (Arc::downgrade(&pair.volumes[0]), Arc::clone(&pair.lost));
        std::thread::Builder::new()
            .spawn(move || go_standalone_on_peer_loss(&source, events, &lost))?;
        Ok(pair)
    }

    pub(super) fn lost(&self) -> Option<&str> {
        self.lost.get().map(String::as_str)
    }

    pub(super) fn close(&self) -> Result<()> {
        self.volumes.iter().try_for_each(|volume| ask(volume, VolumeRequest::Close { clean: true }))
    }
}

/// Makes the source standalone when it loses its target, as the daemon's control loop would.
/// Otherwise barriers would wait for ever for a failed target.
fn go_standalone_on_peer_loss(
    source: &Weak<VolumeHandle>,
    mut events: UnboundedReceiver<VolumeEvent>,
    lost: &OnceLock<String>,
) {
    while let Some(event) = events.blocking_recv() {
        if let (VolumeEvent::PeerLost { reason }, Some(source)) = (event, source.upgrade()) {
            lost.get_or_init(|| reason);
            // The request fails only if the source has stopped too.
            let _ = ask(
                &source,
                VolumeRequest::Standalone { generation: Generation { number: 2, ..FIRST } },
            );
        }
    }
}

/// Makes end 0 the source and end 1 the target, and waits until they are in sync. `events` receives
/// the events of end 0.
pub(super) fn get_in_sync(
    ask: impl Fn(usize, VolumeRequest) -> Result<()>,
    events: &mut UnboundedReceiver<VolumeEvent>,
) -> Result<()> {
    let generation = FIRST;
    ask(0, VolumeRequest::Prepare)?;
    ask(0, VolumeRequest::Serve { generation, held: false })?;
    ask(0, VolumeRequest::Admit { peer: NodeId(1), full: false })?;
    ask(1, VolumeRequest::Prepare)?;
    ask(
        1,
        VolumeRequest::Follow {
            source: NodeId(0),
            generation,
            quarantine_as: None,
            full: false,
            overwrites: OverwriteRight::Always,
        },
    )?;
    let end = Instant::now() + SYNC_LIMIT;
    while !matches!(events.try_recv(), Ok(VolumeEvent::CaughtUp { .. })) {
        if Instant::now() > end {
            bail!("the source and the target did not get in sync in time");
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn rfs(
    directory: &Path,
    MeasuredSettings { contract, write, direct }: MeasuredSettings,
) -> RfsConfig {
    let directories =
        vec![ReplicatedConfig { dir: directory.to_owned(), direct, ..ReplicatedConfig::default() }];
    RfsConfig { contract, write, directories, ..RfsConfig::default() }
}

fn ask(volume: &VolumeHandle, request: VolumeRequest) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    match runtime.block_on(volume.request(request)) {
        Outcome::Done => Ok(()),
        other => bail!("{other:?}"),
    }
}

/// A thread that serves a mount and replicates nothing.
pub(super) struct PlainMount {
    directory: PathBuf,
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl PlainMount {
    pub(super) fn new(directory: &Path, write: WriteMode) -> Result<Self> {
        let session =
            FuseSession::mount(directory, MountOptions::new(0, write)).context("mount")?;
        let ended = Arc::new(AtomicBool::new(false));
        let ended_for_thread = Arc::clone(&ended);
        let thread = std::thread::Builder::new()
            .name("mount".into())
            .spawn(move || serve(session, &ended_for_thread))?;
        Ok(Self { directory: directory.to_owned(), ended, thread: Some(thread) })
    }
}

fn serve(mut session: FuseSession, ended: &AtomicBool) {
    const SECOND: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
    let (mut settled, mut idle) = (Instant::now(), IdlePolling::default());
    while !ended.load(Ordering::Relaxed) {
        match session.turn(&mut PassThrough) {
            TurnOutcome::Ended => return,
            TurnOutcome::Handled(_) | TurnOutcome::Full => idle.active(clock::now()),
            TurnOutcome::Idle if !idle.rests(clock::now()) => std::thread::yield_now(),
            TurnOutcome::Idle => {
                let fd = session.fd();
                // An interrupted wait is harmless, because the loop tries again.
                let _ = poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&SECOND));
            }
        }
        if settled.elapsed().as_secs() >= 1 {
            session.settle(&mut PassThrough);
            settled = Instant::now();
        }
    }
}

impl Drop for PlainMount {
    fn drop(&mut self) {
        let synced = fs::File::open(&self.directory)
            .and_then(|directory| rustix::fs::syncfs(directory).map_err(io::Error::from));
        if let Err(error) = synced.and_then(|()| unmount(&self.directory).map_err(io::Error::from))
        {
            tracing::warn!(directory = %self.directory.display(), %error, "not unmounted");
        }
        self.ended.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic of the thread.
            let _ = thread.join();
        }
    }
}

/// Creates the certificates of a cluster that exists only for this run.
pub(super) fn secured() -> Result<(ConnectionSecurity, ConnectionSecurity)> {
    let made = cluster::create(Path::new("cluster.xml"), CLUSTER, "source", now_ms())?;
    let other = made.others.into_iter().next().context("no second node")?;
    let (source, target) = (made.own, ClusterMembership::of(other)?);
    let (to_target, to_source) = (target.node(), source.node());
    Ok((
        security(&source.stream_security()?, to_target)?,
        security(&target.stream_security()?, to_source)?,
    ))
}

fn security(streams: &StreamSecurity, peer: NodeId) -> Result<ConnectionSecurity> {
    let peer = streams.name_of(peer).context("the peer has no name")?;
    Ok(ConnectionSecurity::Tls {
        certificates: tokio::sync::watch::channel(streams.clone()).1,
        peer,
        whereabouts: PeerAddresses::default(),
        renewal: Default::default(),
        meter: None,
    })
}

fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
