//! A source and a target in one process, with real mounts and a real connection.

use std::{
    fs::File,
    io::Write as _,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use havre_core::{
    config::module::{BarrierAcknowledgement, ReplicatedConfig, RfsConfig, WriteMode},
    effect::{Outcome, OverwriteRight, VolumeEvent, VolumeRequest},
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId},
};
use tempfile::{TempDir, tempdir};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::storage::volume::{
    ConnectionSecurity, DetectionTiming, SyncTrust, VolumeHandle, VolumeSettings, start,
    testkit::{Tree, WAIT_LIMIT, assert_equal, until},
};

pub fn generation(number: u32) -> Generation {
    Generation { number, creator: NodeId(0), nonce: u64::from(number), origin: Origin::Standalone }
}

pub fn free_address() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.local_addr().expect("its address")
}

/// One node: its directory, its state and its data path. A crashed node has no data path.
pub struct TestVolume {
    pub dir: PathBuf,
    pub state: TempDir,
    pub settings: VolumeSettings,
    pub running: Option<(VolumeHandle, UnboundedReceiver<VolumeEvent>)>,
    pub _keep: Option<TempDir>,
}

impl TestVolume {
    pub fn new(
        dir: PathBuf,
        contract: BarrierAcknowledgement,
        write: WriteMode,
        listen: SocketAddr,
    ) -> Self {
        let state = tempdir().expect("tempdir");
        let rfs = RfsConfig {
            contract,
            write,
            acl: true,
            disk: Default::default(),
            verify_period: None,
            lacking: Default::default(),
            port: None,
            lock_timeout: Duration::from_secs(10),
            send_timeout: Duration::from_secs(5),
            resync_bytes_per_second_max: None,
            directories: vec![ReplicatedConfig {
                dir: dir.clone(),
                excluded_paths: vec![PathBuf::from("scratch")],
                excluded_names: vec![r"\.tmp$".into()],
                ..ReplicatedConfig::default()
            }],
        };
        let settings = VolumeSettings {
            detection: DetectionTiming {
                period: Duration::from_millis(50),
                scan_period: Duration::from_millis(500),
                quiet: Duration::from_millis(500),
                verify_period: Duration::from_secs(2),
                first_report_max: Duration::from_mins(10),
                delay_seconds_max: 2,
            },
            module: ModuleId(1),
            signature: 7,
            rfs,
            state_dir: state.path().to_owned(),
            listen,
            peer: listen,
            security: ConnectionSecurity::Plain,
            descriptor_store: None,
            descriptor_store_program: None,
            trust: SyncTrust::noted_in(state.path().join("unsynced")),
            seed: 1,
        };
        Self { dir, state, settings, running: None, _keep: None }
    }

    pub fn boot(&mut self) {
        assert!(self.state.path().exists());
        self.running = Some(start(self.settings.clone()).expect("a data path"));
        self.ask_ok(VolumeRequest::Prepare);
    }

    /// Simulates a crash of the daemon. The write-intent log stays on disk as it is.
    pub fn crash(&mut self) {
        self.running = None;
    }

    #[track_caller]
    pub fn ask(&mut self, request: VolumeRequest) -> Outcome {
        let (handle, _) = self.running.as_ref().expect("the node runs");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime
            .block_on(async { tokio::time::timeout(WAIT_LIMIT, handle.request(request)).await })
            .expect("every request finishes")
    }

    #[track_caller]
    pub fn ask_ok(&mut self, request: VolumeRequest) {
        let text = format!("{request:?}");
        assert_eq!(self.ask(request), Outcome::Done, "{text}");
    }

    /// Waits for an event that `wanted` accepts, and discards the events before it.
    #[track_caller]
    pub fn wait<T>(&mut self, mut wanted: impl FnMut(&VolumeEvent) -> Option<T>) -> T {
        let (_, events) = self.running.as_mut().expect("the node runs");
        let end = Instant::now() + WAIT_LIMIT;
        let mut seen = Vec::new();
        while Instant::now() < end {
            match events.try_recv() {
                Ok(one) => match wanted(&one) {
                    Some(found) => return found,
                    None => seen.push(one),
                },
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
        panic!("the expected event did not arrive; received {seen:?}");
    }

    #[track_caller]
    pub fn wait_caught_up(&mut self) -> u64 {
        self.wait(|event| match event {
            VolumeEvent::CaughtUp { bytes_copied, .. } => Some(*bytes_copied),
            _ => None,
        })
    }

    #[track_caller]
    pub fn wait_lost(&mut self) -> String {
        self.wait(|event| match event {
            VolumeEvent::PeerLost { reason } => Some(reason.clone()),
            _ => None,
        })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

pub struct Pair {
    pub source: TestVolume,
    pub target: TestVolume,
    pub generation: u32,
}

impl Pair {
    pub fn new(contract: BarrierAcknowledgement, write: WriteMode) -> Self {
        let listen = free_address();
        let node = || {
            let dir = tempdir().expect("tempdir");
            let mut node = TestVolume::new(dir.path().to_owned(), contract, write, listen);
            node._keep = Some(dir);
            node
        };
        Self { source: node(), target: node(), generation: 1 }
    }

    /// Returns a pair that is running and in sync.
    pub fn running(contract: BarrierAcknowledgement, write: WriteMode) -> Self {
        let mut pair = Self::new(contract, write);
        pair.source.boot();
        pair.serve();
        pair.admit(false);
        pair.follow();
        pair.in_sync();
        pair
    }

    #[track_caller]
    pub fn serve(&mut self) {
        let generation = generation(self.generation);
        self.source.ask_ok(VolumeRequest::Serve { generation, held: false });
    }

    #[track_caller]
    pub fn admit(&mut self, full: bool) {
        self.source.ask_ok(VolumeRequest::Admit { peer: NodeId(1), full });
    }

    #[track_caller]
    pub fn follow(&mut self) {
        if self.target.running.is_none() {
            self.target.boot();
        }
        let generation = generation(self.generation);
        self.target.ask_ok(VolumeRequest::Follow {
            overwrites: OverwriteRight::Always,
            full: false,
            source: NodeId(0),
            generation,
            quarantine_as: None,
        });
    }

    #[track_caller]
    pub fn standalone(&mut self) {
        self.generation += 1;
        let generation = generation(self.generation);
        self.source.ask_ok(VolumeRequest::Standalone { generation });
    }

    /// Waits until the copies are in sync. Returns the number of bytes that the resync copied.
    #[track_caller]
    pub fn in_sync(&mut self) -> u64 {
        let copied = self.source.wait_caught_up();
        self.target.wait_caught_up();
        copied
    }

    /// Exchanges the two nodes, so that the former target is the source.
    pub fn swap_roles(&mut self) {
        std::mem::swap(&mut self.source, &mut self.target);
    }

    /// Stops both nodes and compares their directories.
    #[track_caller]
    pub fn assert_equal_at_the_end(mut self) {
        self.source.ask_ok(VolumeRequest::Close { clean: true });
        self.target.ask_ok(VolumeRequest::Close { clean: false });
        assert_equal(&Tree::read(&self.source.dir), &Tree::read(&self.target.dir));
    }
}

pub fn pattern(len: usize, seed: u8) -> Vec<u8> {
    // Copy whole runs, because an unoptimised build is slow to compute each byte.
    let mut bytes = Vec::with_capacity(len.next_multiple_of(4096));
    for page in 0..len.div_ceil(4096) {
        let run: [u8; 256] =
            std::array::from_fn(|n| page as u8 ^ (n as u8).wrapping_mul(31) ^ seed);
        (0..4096 / run.len()).for_each(|_| bytes.extend_from_slice(&run));
    }
    bytes.truncate(len);
    bytes
}

/// Waits for an application thread and returns its result. The wait is limited, because a thread
/// that is blocked on a mount may hang.
#[track_caller]
pub fn ended<T>(application: JoinHandle<T>) -> T {
    until("the end of an application", || application.is_finished());
    application.join().expect("no operation failed")
}

#[track_caller]
pub fn write_synced(path: &Path, bytes: &[u8]) {
    let (path, bytes) = (path.to_owned(), bytes.to_owned());
    ended(std::thread::spawn(move || {
        let mut file = File::create(path).expect("create");
        file.write_all(&bytes).expect("write");
        file.sync_all().expect("fsync");
    }));
}
