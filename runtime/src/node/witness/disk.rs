//! The witness's storage on a real machine: the clusters that it serves, and its records.
//!
//! `STATE/witness/clusters/ID.json` is the installed bundle (keys and configuration) of each
//! cluster. `STATE/witness/records` contains one record for each module of each cluster.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use havre_core::{
    config::{cluster::ClusterConfig, layout::ClusterLayout},
    effect::WitnessRecord,
    ids::{ClusterId, ModuleId, NodeId},
    reconfiguration::LayoutRecord,
    time::Instant,
};
use tokio::sync::mpsc;
use tracing::error;

use super::{WitnessKey, WitnessOs};
use crate::{
    network::{
        cluster::{ClusterError, ClusterMembership, change, layout},
        seal::MemberIdentity,
        transport::{names::HostNames, udp::literal},
    },
    system::store::{Store, StoreError, create_private_dir, hand_over, write_private},
    system::tasks,
};

const TRIAL_PERIOD: Duration = Duration::from_secs(60);
/// If a write takes longer than this, the disk counts as hung.
const WRITE_LIMIT: Duration = Duration::from_secs(10);

/// The witness's records on disk, and the machine's boot clock.
pub struct DiskWitness<C> {
    store: Store,
    clock: C,
    can_record: Cell<bool>,
    state_dir: PathBuf,
    configs: RefCell<BTreeMap<ClusterId, ClusterConfig>>,
    names: HostNames,
    renewals: RefCell<mpsc::UnboundedReceiver<ClusterMembership>>,
}

impl<C: Fn() -> Instant + 'static> DiskWitness<C> {
    /// Opens the records of a state directory.
    ///
    /// # Errors
    /// The directory cannot be created or synced.
    pub fn open(state_dir: &Path, clock: C) -> Result<Self, StoreError> {
        let store = Store::open(state_dir.join("witness").join("records"))?;
        store.settle()?;
        // Errors are ignored here, because the code that starts the witness reports unreadable
        // bundles.
        let served = clusters(state_dir).unwrap_or_default();
        let configs = served.iter().map(|own| (own.cluster(), own.config().clone())).collect();
        let names = HostNames::default();
        let renewals = RefCell::new(change::renewals(bundles(state_dir).unwrap_or_default()));
        let (state_dir, configs) = (state_dir.to_owned(), RefCell::new(configs));
        Ok(Self { store, clock, can_record: Cell::new(true), state_dir, configs, names, renewals })
    }

    /// Writes a test record periodically, forever. Otherwise, a failed disk would be noticed only
    /// at the next failover.
    pub async fn keep_trying(&self) {
        loop {
            self.write("trial".to_owned(), Vec::new()).await;
            tokio::time::sleep(TRIAL_PERIOD).await;
        }
    }

    async fn write(&self, name: String, content: Vec<u8>) -> bool {
        let store = self.store.clone();
        let mut writing = tasks::spawn_blocking(move || store.write(&name, &content));
        let written = match tokio::time::timeout(WRITE_LIMIT, &mut writing).await {
            Ok(written) => written,
            Err(_) => {
                error!(
                    "the witness's disk does not respond, so no node can take over: repair the disk"
                );
                self.can_record.set(false);
                writing.await
            }
        };
        if let Ok(Err(reason)) = &written {
            error!(%reason, "the witness cannot write to its disk, so no node can take over: \
                repair the disk or free some space");
        }
        self.can_record.set(matches!(written, Ok(Ok(()))));
        self.can_record.get()
    }
}

impl<C: Fn() -> Instant + 'static> WitnessOs for DiskWitness<C> {
    fn now(&self) -> Instant {
        (self.clock)()
    }

    async fn load(&self) -> anyhow::Result<BTreeMap<WitnessKey, WitnessRecord>> {
        Ok(read_all(&self.store)?)
    }

    async fn persist(&self, key: WitnessKey, record: WitnessRecord) -> bool {
        let json = serde_json::to_vec_pretty(&record).expect("records are plain values");
        self.write(name_of(key), json).await
    }

    fn layout(&self, cluster: ClusterId) -> Option<ClusterConfig> {
        self.configs.borrow().get(&cluster).cloned()
    }

    async fn store_layout(&self, cluster: ClusterId, layout: ClusterLayout) {
        let (file, record) =
            (bundle_of(&self.state_dir, cluster), LayoutRecord::of(layout.clone()));
        match crate::node::server::on_a_thread(move || layout::store_in(&file, record)).await {
            Ok(()) => drop(self.configs.borrow_mut().insert(cluster, layout.0)),
            Err(error) => error!(%error, "the witness cannot store a membership change"),
        }
    }

    async fn next_keys(&self) -> MemberIdentity {
        match std::future::poll_fn(|context| self.renewals.borrow_mut().poll_recv(context)).await {
            Some(installed) => installed.identity(),
            None => std::future::pending().await,
        }
    }

    fn can_record(&self) -> bool {
        self.can_record.get()
    }

    fn is_configured(&self, cluster: ClusterId, node: NodeId, address: IpAddr) -> bool {
        let configs = self.configs.borrow();
        let lans = configs.get(&cluster).into_iter().flat_map(|config| &config.lans);
        let hosts = lans.flat_map(|lan| &lan.nodes).filter(|member| member.node == node);
        let hosts: Vec<&str> = hosts.map(|member| member.addr.as_str()).collect();
        let is_there = |host: &&str| match literal(host) {
            Some(configured) => configured == address,
            None => self.names.known(host).addresses.contains(&address),
        };
        let found = hosts.iter().any(is_there);
        if !found {
            // The lookups run on other threads, so their results apply only to later datagrams.
            let names = hosts.iter().filter(|host| literal(host).is_none());
            names.for_each(|name| self.names.start_lookup(name));
        }
        found
    }

    fn name_of(&self, cluster: ClusterId, node: NodeId) -> String {
        let configs = self.configs.borrow();
        let name = configs.get(&cluster).and_then(|c| c.nodes.get(usize::from(node.0)));
        name.cloned().unwrap_or_else(|| node.to_string())
    }
}

fn name_of((cluster, module): WitnessKey) -> String {
    format!("{:016x}-{}", cluster.0, module.0)
}

fn key_of(name: &str) -> Option<WitnessKey> {
    let (cluster, module) = name.split_once('-')?;
    let cluster = u64::from_str_radix(cluster, 16).ok()?;
    Some((ClusterId(cluster), ModuleId(module.parse().ok()?)))
}

fn read_all(store: &Store) -> Result<BTreeMap<WitnessKey, WitnessRecord>, StoreError> {
    let mut records = BTreeMap::new();
    for name in store.names()? {
        let Some(key) = key_of(&name) else { continue };
        let Some(bytes) = store.read(&name)? else { continue };
        let damaged = || StoreError::Damaged(PathBuf::from(format!("witness/records/{name}")));
        records.insert(key, serde_json::from_slice(&bytes).map_err(|_| damaged())?);
    }
    Ok(records)
}

/// Installs a bundle, which makes this machine the witness of one more cluster.
///
/// # Errors
/// The file cannot be written.
pub fn install(state_dir: &Path, membership: &ClusterMembership) -> Result<PathBuf, ClusterError> {
    let dir = clusters_in(state_dir);
    let path = bundle_of(state_dir, membership.cluster());
    let failed = |source| ClusterError::Io { path: path.clone(), source };
    create_private_dir(&dir).map_err(failed)?;
    if !path.exists() {
        // Records from an earlier time as this cluster's witness would name the wrong nodes as in
        // sync.
        let forget = |store: Store| {
            let is_own =
                |name: &String| key_of(name).is_some_and(|key| key.0 == membership.cluster());
            store.names()?.into_iter().filter(is_own).try_for_each(|name| store.remove(&name))
        };
        let records = state_dir.join("witness").join("records");
        if records.exists() {
            Store::open(records)
                .and_then(forget)
                .map_err(|error| failed(io::Error::other(error)))?;
        }
    }
    let text = membership.following(&path, false).text();
    write_private(&path, text.expose().as_bytes()).map_err(failed)?;
    Ok(path)
}

/// Finishes the key change of every cluster that this machine serves, so that the old keys are no
/// longer accepted. A running witness notices within seconds. Returns the number of clusters that
/// had a key change in progress.
///
/// # Errors
/// A bundle cannot be read or written.
pub fn finish_change(state_dir: &Path) -> Result<usize, ClusterError> {
    let mut changed = 0;
    for path in bundles(state_dir)? {
        if change::finish(&path)? {
            changed += 1;
            hand_over(state_dir, &path).map_err(|source| ClusterError::Io { path, source })?;
        }
    }
    Ok(changed)
}

/// Returns the clusters for which this machine is the witness.
///
/// # Errors
/// An installed bundle cannot be read.
pub fn clusters(state_dir: &Path) -> Result<Vec<ClusterMembership>, ClusterError> {
    bundles(state_dir)?.iter().map(|path| ClusterMembership::read(path)).collect()
}

/// Returns the clusters that this machine serves as witness. Returns `None` if it serves none, or
/// if it is also a node.
pub fn clusters_of_mere_witness(state_dir: &Path) -> Option<Vec<ClusterMembership>> {
    let clusters = clusters(state_dir).ok().filter(|clusters| !clusters.is_empty())?;
    matches!(ClusterMembership::load(state_dir), Err(ClusterError::NotMember(_)))
        .then_some(clusters)
}

fn bundles(state_dir: &Path) -> Result<Vec<PathBuf>, ClusterError> {
    let dir = clusters_in(state_dir);
    let entries = match fs::read_dir(&dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(ClusterError::Io { path: dir, source }),
    };
    let mut paths: Vec<PathBuf> = entries.filter_map(|e| e.ok().map(|e| e.path())).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    paths.sort();
    Ok(paths)
}

fn bundle_of(state_dir: &Path, cluster: ClusterId) -> PathBuf {
    clusters_in(state_dir).join(format!("{:016x}.json", cluster.0))
}

fn clusters_in(state_dir: &Path) -> PathBuf {
    state_dir.join("witness").join("clusters")
}
